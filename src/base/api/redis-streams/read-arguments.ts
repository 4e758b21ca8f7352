/** The positions of the arguments of XREAD and XREADGROUP, for the node and for the client. */
import { toLatin1 } from '../../lib/bytes.ts'

/** The number of values that follow each option. */
const optionValues: ReadonlyMap<string, number> = new Map([
  ['COUNT', 1],
  ['BLOCK', 1],
  ['GROUP', 2],
  ['NOACK', 0],
])

export interface ReadArguments<Arg> {
  /** Each option's uppercase name and its values, in the order given. */
  readonly options: readonly (readonly [name: string, ...values: Arg[]])[]
  /** The arguments before the first key, including STREAMS. */
  readonly head: readonly Arg[]
  readonly keys: readonly Arg[]
  /** One for each key. */
  readonly ids: readonly Arg[]
}

/** Routing, access rules and the commands all find the keys with this function, so they cannot disagree. */
export function splitRead<Arg extends Uint8Array>(
  args: readonly Arg[],
): ReadArguments<Arg> | 'syntax' | 'unbalanced' {
  const options: [string, ...Arg[]][] = []
  for (let at = 0; at < args.length - 1; ) {
    const name = toLatin1(args[at++]!.subarray(0, 8)).toUpperCase()
    if (name === 'STREAMS') {
      const middle = (at + args.length) / 2
      if (!Number.isInteger(middle)) return 'unbalanced'
      return { options, head: args.slice(0, at), keys: args.slice(at, middle), ids: args.slice(middle) }
    }
    const count = optionValues.get(name)
    if (count === undefined) break
    options.push([name, ...args.slice(at, at + count)])
    at += count
  }
  return 'syntax'
}

/** Whether the ID is `+`, with which XREAD returns the last entry. A wait for it ends with any entry. */
export const isLastEntry = (id: Uint8Array): boolean => id.length === 1 && id[0] === 0x2b

/** Whether a call is an XREAD or XREADGROUP that may wait. `name` is in upper case. */
export function isBlockingRead(name: string, args: readonly Uint8Array[]): boolean {
  if (name !== 'XREAD' && name !== 'XREADGROUP') return false
  const split = splitRead(args)
  return typeof split !== 'string' && split.options.some(([option]) => option === 'BLOCK')
}

/** Returns the arguments of the same call without BLOCK, and with other IDs. */
export function withoutBlock<Arg>(
  { options, keys }: ReadArguments<Arg>,
  ids: readonly Arg[],
): (Arg | Buffer)[] {
  const retained = options.filter(([name]) => name !== 'BLOCK')
  return [
    ...retained.flatMap(([name, ...values]) => [Buffer.from(name), ...values]),
    Buffer.from('STREAMS'),
    ...keys,
    ...ids,
  ]
}
