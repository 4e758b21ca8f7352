/**
 * Redis accepts most options more than once and uses the last, and some clients rely on that. The commands listed here accept
 * each option only once, so the earlier copies are removed from the call of a Redis client or a script. The log thus holds only
 * forms that every release can apply. The same goes for a LIMIT that limits nothing, which Redis tolerates on a range of ranks.
 */
import { type Bytes, toUpperName } from '../../../base/lib/bytes.ts'
import { parseSafeInteger } from '../shared/integer.ts'

interface Options {
  /** The index of the first option. With `counted`, it follows the keys, whose number is the first argument. */
  readonly start: number | 'counted'
  /** The number of values that follow each option. */
  readonly valueCounts: ReadonlyMap<string, number>
}

const optionsOf = (start: Options['start'], valueCounts: Record<string, number>): Options => ({
  start,
  valueCounts: new Map(Object.entries(valueCounts)),
})

const expiries = { EX: 1, PX: 1, EXAT: 1, PXAT: 1 }
const conditions = optionsOf(2, { NX: 0, XX: 0, GT: 0, LT: 0 })
const limit = optionsOf('counted', { LIMIT: 1 })
const area = { FROMMEMBER: 1, FROMLONLAT: 2, BYRADIUS: 2, BYBOX: 3 }
const search = { ...area, ASC: 0, DESC: 0, COUNT: 1, ANY: 0 }

const byCommand: ReadonlyMap<string, Options> = new Map([
  ['SET', optionsOf(2, { ...expiries, KEEPTTL: 0, NX: 0, XX: 0, GET: 0 })],
  ['GETEX', optionsOf(1, { ...expiries, PERSIST: 0 })],
  ['EXPIRE', conditions],
  ['PEXPIRE', conditions],
  ['EXPIREAT', conditions],
  ['PEXPIREAT', conditions],
  ['MEMORY', optionsOf(2, { SAMPLES: 1 })],
  ['SINTERCARD', limit],
  ['ZINTERCARD', limit],
  ['GEOSEARCH', optionsOf(1, { ...search, WITHCOORD: 0, WITHDIST: 0, WITHHASH: 0 })],
  ['GEOSEARCHSTORE', optionsOf(2, { ...search, STOREDIST: 0 })],
])

/** `name` is in uppercase. A call with an unknown or incomplete option is returned as it is, for the command to check. */
export function withoutRedundantOptions<Args extends readonly Bytes[]>(
  name: string,
  args: Args,
): Args | Args[number][] {
  if (name === 'ZRANGE' || name === 'ZREVRANGE') return withoutVoidLimit(args, 3)
  if (name === 'ZRANGESTORE') return withoutVoidLimit(args, 4)
  const options = args.length > 2 ? byCommand.get(name) : undefined
  if (options === undefined) return args
  const start = options.start === 'counted' ? 1 + (parseSafeInteger(args[0]!) ?? 0) : options.start
  if (start < 1) return args
  /** The last copy of each option, in the order of those copies: in `ASC DESC ASC`, ASC must remain the last. */
  const last = new Map<string, Args[number][]>()
  let isRepeated = false
  for (let at = start; at < args.length; ) {
    const option = toUpperName(args[at]!)
    const end = at + 1 + (options.valueCounts.get(option) ?? Number.POSITIVE_INFINITY)
    if (end > args.length) return args
    if (last.delete(option)) isRepeated = true
    last.set(option, args.slice(at, end))
    at = end
  }
  return isRepeated ? args.slice(0, start).concat(...last.values()) : args
}

/** Redis takes a count of -1 for the absence of LIMIT, and then ignores the offset, unless the range has BYSCORE or BYLEX. */
function withoutVoidLimit<Args extends readonly Bytes[]>(args: Args, start: number): Args | Args[number][] {
  if (args.length < start + 3) return args
  const kept = args.slice(0, start)
  let count: number | undefined
  for (let at = start; at < args.length; at++) {
    const option = toUpperName(args[at]!)
    if (option === 'REV' || option === 'WITHSCORES') kept.push(args[at]!)
    else if (option !== 'LIMIT' || at + 2 >= args.length || parseSafeInteger(args[++at]!) === undefined)
      return args
    else count = parseSafeInteger(args[++at]!)
  }
  return count === -1 ? kept : args
}
