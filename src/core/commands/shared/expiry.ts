import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, quote, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { readLevel } from '../../keyspace/limits.ts'
import { type Command, type PrepareContext, type Reply, write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { rejectOptions } from './errors.ts'
import { integerBytes, parseAmount, parseSafeInteger } from './integer.ts'
import { count } from './replies.ts'

/** The unit of a time argument. Clients may send relative times, but entries always store Unix milliseconds. */
export interface TimeUnit {
  readonly ms: bigint
  readonly isRelative: boolean
}

export const seconds: TimeUnit = { ms: 1000n, isRelative: true }
export const milliseconds: TimeUnit = { ms: 1n, isRelative: true }

/** The units by their option names in SET and GETEX. */
export const expiryUnits: Readonly<Record<string, TimeUnit>> = {
  EX: seconds,
  PX: milliseconds,
  EXAT: { ...seconds, isRelative: false },
  PXAT: { ...milliseconds, isRelative: false },
}

/** Throws NOT_INTEGER, and INVALID_EXPIRE if the amount is not positive. */
export function parseExpiry(command: string, text: Bytes): bigint {
  const amount = parseAmount(text)
  if (amount <= 0n) throw new RoundhouseError('INVALID_EXPIRE', { command, what: `${amount}` })
  return amount
}

/**
 * Converts `amount` of `unit` to Unix milliseconds, or to 0 for a time before 1970. A time beyond the safe integers, which
 * end in the year 287396, becomes the last of them. Throws INVALID_EXPIRE if it does not fit in 64 bits, as Redis does.
 */
export function absoluteMs(
  command: string,
  amount: bigint,
  unit: TimeUnit,
  { wallMs, level = readLevel }: Pick<PrepareContext, 'wallMs' | 'level'>,
): number {
  const ms = amount * unit.ms + (unit.isRelative ? BigInt(Math.floor(wallMs)) : 0n)
  if (ms <= Number.MAX_SAFE_INTEGER) return ms < 0n ? 0 : Number(ms)
  if (ms < 2n ** 63n && level >= featureLevels.redis74Forms) return Number.MAX_SAFE_INTEGER
  throw new RoundhouseError('INVALID_EXPIRE', { command, what: `${amount} is too far ahead` })
}

/** Whether `absoluteMs` accepts the amount in every unit and at every time. */
export const isAlwaysValid = (amount: bigint): boolean => amount < 2n ** 42n

/** Reads a time that `prepare` wrote. */
export function readAbsoluteMs(bytes: Bytes): number {
  const ms = parseSafeInteger(bytes)
  assert(ms !== undefined && ms >= 0, () => `an entry with the time ${quote(bytes)}`)
  return ms
}

/** Defines EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT, which differ only in their unit. */
export function expireCommand(name: string, unit: TimeUnit, unitName: string): Command {
  return write({
    name,
    summary: `Sets the ${unit.isRelative ? 'time to live of a key' : 'expiry of a key as Unix time'} in ${unitName}`,
    usage: `key ${unit.isRelative ? unitName : `unix-time-${unitName}`} [NX | XX | GT | LT]`,
    returns: 'boolean',
    events: 'expire',
    rights: writeOnly,
    arity: { min: 2, max: 4 },
    frees: 'later',
    redis: {
      // Redis added PEXPIRE and PEXPIREAT together.
      since: unit.ms === 1n ? '2.6.0' : unit.isRelative ? '1.0.0' : '1.2.0',
      group: 'generic',
      flags: 'fast',
      reply: 'integer',
      // Only the Redis protocol rejects this. The others accept any time in the past.
      check: ([, amount]) => {
        const ms = parseAmount(amount!) * unit.ms
        if (ms < -(2n ** 63n))
          throw new RoundhouseError('INVALID_EXPIRE', { command: name, what: `${ms} ms` })
      },
    },
    check(args) {
      parseAmount(args[1]!)
      parseConditions(args)
    },
    prepare(args, context) {
      const [key, amount, ...conditions] = args
      const expiresAtMs = absoluteMs(name, parseAmount(amount!), unit, context)
      return [key!, integerBytes(expiresAtMs), ...conditions]
    },
    run: (keyspace, args) => count(expire(keyspace, args) ? 1 : 0),
  })
}

const conditions = ['NX', 'XX', 'GT', 'LT'] as const
type Condition = (typeof conditions)[number]

/** Throws SYNTAX. */
function parseConditions(args: readonly Bytes[]): Set<Condition> {
  const found = new Set<Condition>()
  for (const arg of args.slice(2)) {
    const condition = conditions.find(name => name === toLatin1(arg).toUpperCase())
    if (condition === undefined) rejectOptions(`Unsupported option ${quote(arg).slice(1, -1)}`)
    found.add(condition)
  }
  if (found.has('NX') && found.size > 1)
    rejectOptions('NX and XX, GT or LT options at the same time are not compatible')
  if (found.has('GT') && found.has('LT'))
    rejectOptions('GT and LT options at the same time are not compatible')
  return found
}

function expire(keyspace: Keyspace, args: readonly Bytes[]): boolean {
  const wanted = readAbsoluteMs(args[1]!)
  const current = keyspace.expiryOf(args[0]!)
  if (current === undefined) return false
  const given = parseConditions(args)
  // A key without an expiry is treated as expiring at infinity.
  if (given.has('NX') && current !== null) return false
  if (given.has('XX') && current === null) return false
  if (given.has('GT') && wanted <= (current ?? Number.POSITIVE_INFINITY)) return false
  if (given.has('LT') && wanted >= (current ?? Number.POSITIVE_INFINITY)) return false
  return keyspace.setExpiry(args[0]!, wanted)
}

/**
 * The reply of TTL and related commands: -2 for a missing key, -1 for no expiry, otherwise the time. Seconds are
 * rounded.
 */
export function expiryReply(keyspace: Keyspace, key: Bytes, { ms, isRelative }: TimeUnit): Reply {
  const expiresAtMs = keyspace.expiryOf(key)
  if (expiresAtMs === undefined) return count(-2)
  if (expiresAtMs === null) return count(-1)
  const time = isRelative ? Math.max(0, expiresAtMs - keyspace.nowMs) : expiresAtMs
  return count(ms === 1n ? time : Math.floor((time + 500) / 1000))
}
