import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { rejectOptions, rejectSyntax } from './errors.ts'
import { parseSafeInteger } from './integer.ts'

/** The arguments of a command that starts with its number of keys: `numkeys key [key …] …`. */
export interface CountedKeys {
  readonly keys: readonly Bytes[]
  readonly rest: readonly Bytes[]
}

/** Parses the keys of LMPOP, ZMPOP and SINTERCARD. Throws SYNTAX. */
export function readCountedKeys(args: readonly Bytes[], tooMany?: string): CountedKeys {
  const count = parseSafeInteger(args[0]!) ?? 0
  if (count <= 0) rejectOptions('numkeys should be greater than 0')
  if (count >= args.length) {
    if (tooMany !== undefined) rejectOptions(tooMany)
    rejectSyntax('numkeys is greater than the number of keys')
  }
  return { keys: args.slice(1, 1 + count), rest: args.slice(1 + count) }
}

/** Parses the arguments of LMPOP and ZMPOP: the keys, a side and an optional count. Throws SYNTAX. */
export function readPop<Side extends string>(args: readonly Bytes[], sides: readonly [Side, Side]) {
  const { keys, rest } = readCountedKeys(args)
  const words = rest.map(word => toLatin1(word).toUpperCase())
  const side = sides.find(side => side === words[0])
  const isWhole = words.length === 1 || (words.length === 3 && words[1] === 'COUNT')
  if (side === undefined || !isWhole)
    rejectSyntax(`expected the keys, ${sides.join(' or ')}, and an optional COUNT`)
  const count = rest[2] === undefined ? 1 : (parseSafeInteger(rest[2]) ?? 0)
  if (count <= 0) rejectOptions('count should be greater than 0')
  return { keys, side, count }
}

/** Parses the LIMIT of SINTERCARD and ZINTERCARD, where 0 means no limit. Throws SYNTAX. */
export function readLimit(rest: readonly Bytes[]): number {
  if (rest.length === 0) return 0
  if (rest.length !== 2 || toLatin1(rest[0]!).toUpperCase() !== 'LIMIT')
    rejectSyntax('expected LIMIT and a number')
  const limit = parseSafeInteger(rest[1]!) ?? -1
  return limit < 0 ? rejectOptions("LIMIT can't be negative") : limit
}
