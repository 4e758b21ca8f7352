/**
 * The blocking pop commands. Each one is a wait followed by a plain pop; only the plain pop enters the Raft log. This file
 * splits a call into those two parts, for the node and for the client.
 */
import { type Bytes, equalBytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'

export type CollectionType = 'list' | 'zset'

export interface PlainPop {
  readonly command: string
  readonly args: readonly Bytes[]
}

export interface BlockingPop {
  readonly type: CollectionType
  /** The keys to wait for, in order of priority. Empty if `numkeys` is invalid, which the plain pop reports. */
  readonly keys: readonly Bytes[]
  /** 0 waits forever. */
  readonly waitMs: number
  readonly plain: PlainPop
  /** The plain pop restricted to one of `keys`. */
  plainFor(key: Bytes): PlainPop
  /**
   * The plain pop without the keys after `last`. If it finds an element, the whole pop would have taken the same one. The earlier
   * keys remain because they must be empty at that moment, which takes a transaction if they are in other shards.
   */
  plainThrough(last?: Bytes): PlainPop
}

/** Why a call is invalid. The text for a timeout is Redis's, without the `ERR` prefix. */
export type PopProblem =
  | { readonly problem: 'arity'; readonly usage: string }
  | { readonly problem: 'timeout'; readonly text: string }

interface Definition {
  readonly type: CollectionType
  readonly command: string
  readonly usage: string
  readonly argsMin: number
  /** `keys`: the arguments are keys. `counted`: they start with `numkeys`. `move`: the first one is the source. */
  readonly form: 'keys' | 'counted' | 'move'
  /** The end to pop from, for the form `keys`. */
  readonly side?: string
}

const ofKeys = { form: 'keys', usage: 'key [key …] timeout', argsMin: 2 } as const
const counted = (sides: string) =>
  ({ form: 'counted', usage: `timeout numkeys key [key …] ${sides} [COUNT count]`, argsMin: 4 }) as const
const move = (usage: string, argsMin: number) => ({ form: 'move', type: 'list', usage, argsMin }) as const

const definitions: ReadonlyMap<string, Definition> = new Map<string, Definition>([
  ['BLPOP', { ...ofKeys, type: 'list', command: 'LMPOP', side: 'LEFT' }],
  ['BRPOP', { ...ofKeys, type: 'list', command: 'LMPOP', side: 'RIGHT' }],
  ['BZPOPMIN', { ...ofKeys, type: 'zset', command: 'ZMPOP', side: 'MIN' }],
  ['BZPOPMAX', { ...ofKeys, type: 'zset', command: 'ZMPOP', side: 'MAX' }],
  ['BLMPOP', { ...counted('LEFT | RIGHT'), type: 'list', command: 'LMPOP' }],
  ['BZMPOP', { ...counted('MIN | MAX'), type: 'zset', command: 'ZMPOP' }],
  ['BLMOVE', { ...move('source destination LEFT | RIGHT LEFT | RIGHT timeout', 5), command: 'LMOVE' }],
  ['BRPOPLPUSH', { ...move('source destination timeout', 3), command: 'RPOPLPUSH' }],
])

/** The longest delay of a Node.js timer, about 24 days. */
export const waitMsMax = 2 ** 31 - 1

/** `name` is in upper case. */
export function isBlockingPop(name: string): boolean {
  return definitions.has(name)
}

/** `name` must be a blocking pop. Arguments other than the timeout are validated by the plain pop. */
export function parseBlockingPop(name: string, args: readonly Bytes[]): BlockingPop | PopProblem {
  const { type, command, usage, argsMin, form, side } = definitions.get(name)!
  if (args.length < argsMin || (form === 'move' && args.length > argsMin)) return { problem: 'arity', usage }
  const waitMs = parseTimeout(form === 'counted' ? args[0]! : args.at(-1)!)
  if (typeof waitMs === 'string') return { problem: 'timeout', text: waitMs }
  const given = form === 'counted' ? args.slice(1) : args.slice(0, -1)
  if (form === 'move') {
    const plain = { command, args: given }
    return { type, keys: given.slice(0, 1), waitMs, plain, plainFor: () => plain, plainThrough: () => plain }
  }
  const plainArgs = form === 'keys' ? [fromLatin1(String(given.length)), ...given, fromLatin1(side!)] : given
  const count = Number(toLatin1(plainArgs[0]!))
  const isCount = Number.isInteger(count) && count > 0 && count < plainArgs.length - 1
  const keys = isCount ? plainArgs.slice(1, 1 + count) : []
  const plain = { command, args: plainArgs }
  const plainOf = (some: readonly Bytes[]) => ({
    command,
    args: [fromLatin1(String(some.length)), ...some, ...plainArgs.slice(1 + count)],
  })
  const plainThrough = (last?: Bytes) =>
    last === undefined ? plain : plainOf(keys.slice(0, keys.findIndex(key => equalBytes(key, last)) + 1))
  return { type, keys, waitMs, plain, plainFor: key => plainOf([key]), plainThrough }
}

/** Converts seconds to milliseconds, or returns what is wrong. */
function parseTimeout(seconds: Bytes): number | string {
  const text = toLatin1(seconds)
  if (!/^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i.test(text)) return 'timeout is not a float or out of range'
  const ms = Number(text) * 1_000
  if (ms < 0) return 'timeout is negative'
  return ms > waitMsMax ? 'timeout is out of range' : Math.ceil(ms)
}
