/** Commands for the expiry of hash fields. Each reply has one item per field argument, as in Redis. */

import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, emptyBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { checkChangedBytes } from '../../keyspace/rows/write-size.ts'
import { type Command, type Reply, read, write } from '../command.ts'
import { removal, removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { expiryUnits, readAbsoluteMs, type TimeUnit } from '../shared/expiry.ts'
import { integerBytes } from '../shared/integer.ts'
import { count, valueList, valuesFor } from '../shared/replies.ts'
import { expiringFields } from '../shared/work.ts'
import {
  checkConditionalFields,
  type FieldArguments,
  type FieldsForm,
  fieldExpiry,
  onlyFields,
  parseFields,
  withAbsoluteExpiry,
} from './field-arguments.ts'

const fieldsUsage = 'FIELDS numfields field [field …]'
const expiryUsage = 'EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds'
const hint = 'name fewer fields at once'

/** The per-field results of Redis. */
const result = { missing: -2, noExpiry: -1, unmet: 0, changed: 1, deleted: 2 } as const

const integers = (values: readonly number[]): Reply => valueList(values.map(integerBytes), hint)

/**
 * Gives each field that exists and satisfies `isMet` an expiry, or none. A time that has passed deletes the field.
 * Returns a `result` for each field. A field that is named twice sees the effect of its first mention.
 */
function setExpiries(
  keyspace: Keyspace,
  key: Bytes,
  fields: readonly Bytes[],
  wantedMs: number | null,
  isMet: (currentMs: number | null) => boolean,
): number[] {
  const { hashes } = keyspace
  const isOver = keyspace.keys.isExpired(wantedMs)
  const changed = new Map<string, readonly [field: Bytes, value: Bytes]>()
  const rowOf = hashes.rowsIn(key)
  let bytes = 0
  const results = fields.map(field => {
    const row = rowOf(field)
    const name = toLatin1(field)
    const isRepeated = changed.has(name)
    if (row === undefined || (isRepeated && isOver)) return result.missing
    if (!isMet(isRepeated ? wantedMs : row.expiresAtMs)) return result.unmet
    // The values are held here before they reach the write buffer and its limit.
    if (!isOver && !isRepeated) bytes += row.value.length
    checkChangedBytes(bytes, keyspace.keys)
    changed.set(name, [field, isOver ? emptyBytes : row.value])
    return isOver ? result.deleted : result.changed
  })
  const pairs = [...changed.values()]
  if (isOver)
    hashes.delete(
      key,
      pairs.map(([field]) => field),
    )
  else if (pairs.length > 0) hashes.put(key, pairs, wantedMs)
  return results
}

const hasExpiry = (currentMs: number | null): boolean => currentMs !== null

/** The events of giving fields the prepared expiry `ms`. */
const expiryEvents = (ms: number, isGone: boolean): string =>
  ms === 0 || isGone ? removal('hdel', isGone) : 'hexpire'

const expireForm: FieldsForm = {
  from: 2,
  groups: [[['NX', 'XX', 'GT', 'LT'], 'Multiple condition flags specified']],
  width: 1,
  invalidCount: 'Parameter `numFields` should be greater than 0',
}

const unitName = ({ ms }: TimeUnit): string => (ms === 1n ? 'milliseconds' : 'seconds')

function expireCommand(name: string, unit: TimeUnit): Command {
  const description = unit.isRelative ? 'time to live of fields' : 'expiry of fields as Unix time'
  return write({
    name,
    work: expiringFields,
    summary: `Sets the ${description} in ${unitName(unit)}; returns for each 1 (set), 0 (condition not met), 2 (deleted) or -2 (missing)`,
    usage: `key ${unit.isRelative ? '' : 'unix-time-'}${unitName(unit)} [NX | XX | GT | LT] ${fieldsUsage}`,
    returns: 'integers',
    rights: writeOnly,
    events: (args, isGone) => expiryEvents(readAbsoluteMs(args[1]!), isGone),
    redis: { since: '7.4.0', group: 'hash', flags: 'fast', reply: 'integers' },
    isReplyLong: true,
    frees: 'later',
    check(args, _database, level) {
      fieldExpiry(name, args[1]!, unit, 0)
      if (level >= featureLevels.redis74Forms) checkConditionalFields(args, expireForm)
      else parseFields(args, expireForm)
    },
    prepare: ([key, amount, ...rest], { wallMs }) => [
      key!,
      fieldExpiry(name, amount!, unit, wallMs),
      ...rest,
    ],
    run(keyspace, args) {
      const wantedMs = readAbsoluteMs(args[1]!)
      const { options, fields } = parseFields(args, expireForm)
      const isMet = (currentMs: number | null): boolean => {
        if (options.has('NX')) return currentMs === null
        if (options.has('XX')) return currentMs !== null
        // A field without an expiry is treated as expiring at infinity.
        if (options.has('GT')) return currentMs !== null && wantedMs > currentMs
        return !options.has('LT') || currentMs === null || wantedMs < currentMs
      }
      return integers(setExpiries(keyspace, args[0]!, fields, wantedMs, isMet))
    },
  })
}

function expiryQuery(name: string, unit: TimeUnit): Command {
  const description = unit.isRelative ? 'time to live of fields' : 'expiry of fields as Unix time'
  return read({
    name,
    summary: `Returns the ${description} in ${unitName(unit)}, with -1 for no expiry and -2 for a missing field`,
    usage: `key ${fieldsUsage}`,
    returns: 'integers',
    redis: { since: '7.4.0', group: 'hash', flags: 'fast', reply: 'integers' },
    check: args => void onlyFields(args),
    run(keyspace, args) {
      const fields = onlyFields(args)
      const rowOf = keyspace.hashes.rowsIn(args[0]!)
      const times = fields.map(field => {
        const row = rowOf(field)
        if (row === undefined) return result.missing
        if (row.expiresAtMs === null) return result.noExpiry
        const ms = unit.isRelative ? Math.max(0, row.expiresAtMs - keyspace.nowMs) : row.expiresAtMs
        // Redis rounds up here, although TTL rounds to the nearest second.
        return Math.ceil(ms / Number(unit.ms))
      })
      return integers(times)
    },
  })
}

const hpersist = write({
  name: 'HPERSIST',
  work: expiringFields,
  summary: 'Removes the expiry of fields; returns for each 1 (removed), -1 (no expiry) or -2 (missing)',
  usage: `key ${fieldsUsage}`,
  returns: 'integers',
  rights: writeOnly,
  redis: { since: '7.4.0', group: 'hash', flags: 'fast', reply: 'integers' },
  isReplyLong: true,
  check: args => void onlyFields(args),
  run(keyspace, args) {
    const results = setExpiries(keyspace, args[0]!, onlyFields(args), null, hasExpiry)
    return integers(results.map(each => (each === result.unmet ? result.noExpiry : each)))
  },
})

/** Returns the values of fields that are about to be deleted. Only the first mention of a field gets its value. */
function takenValues(keyspace: Keyspace, key: Bytes, fields: readonly Bytes[]): Reply {
  const seen = new Set<string>()
  const find = keyspace.hashes.valuesIn(key)
  const values = valuesFor(fields, field => {
    const value = find(field)
    const name = toLatin1(field)
    if (seen.has(name)) return undefined
    seen.add(name)
    return value
  })
  return valueList(values, hint)
}

const hgetdel = write({
  name: 'HGETDEL',
  summary: 'Deletes fields and returns their values, with nil for a missing field',
  usage: `key ${fieldsUsage}`,
  returns: 'values',
  events: removes('hdel'),
  redis: { since: '8.0.0', group: 'hash', flags: 'fast', reply: 'array' },
  frees: true,
  takes: true,
  check: args => void onlyFields(args),
  run(keyspace, args) {
    const fields = onlyFields(args)
    const reply = takenValues(keyspace, args[0]!, fields)
    keyspace.hashes.delete(args[0]!, fields)
    return reply
  },
})

function expiryForm(other: string, width: 1 | 2, ...groups: FieldsForm['groups']): FieldsForm {
  const conflict = `Only one of EX, PX, EXAT, PXAT or ${other} arguments can be specified`
  return {
    from: 1,
    groups: [[[...Object.keys(expiryUnits), other], conflict], ...groups],
    width,
    invalidCount: 'invalid number of fields',
  }
}

/** The expiry in prepared arguments, or null if they have none. */
const expiryIn = (args: readonly Bytes[], { expiry }: FieldArguments): number | null =>
  expiry === null ? null : readAbsoluteMs(args[expiry.at]!)

const getForm = expiryForm('PERSIST', 1)

const hgetex = write({
  name: 'HGETEX',
  work: expiringFields,
  summary: 'Returns the values of fields, and sets or removes their expiry',
  usage: `key [${expiryUsage} | PERSIST] ${fieldsUsage}`,
  returns: 'values',
  events(args, isGone) {
    const ms = expiryIn(args, parseFields(args, getForm))
    return ms === null ? 'hpersist' : expiryEvents(ms, isGone)
  },
  redis: { since: '8.0.0', group: 'hash', flags: 'fast', reply: 'array' },
  takes: true,
  check: args => void withAbsoluteExpiry('HGETEX', args, getForm, 0),
  prepare: (args, { wallMs }) => withAbsoluteExpiry('HGETEX', args, getForm, wallMs),
  run(keyspace, args) {
    const key = args[0]!
    const parsed = parseFields(args, getForm)
    const { options, fields } = parsed
    const wantedMs = expiryIn(args, parsed)
    const reply = keyspace.keys.isExpired(wantedMs)
      ? takenValues(keyspace, key, fields)
      : valueList(valuesFor(fields, keyspace.hashes.valuesIn(key)), hint)
    if (wantedMs !== null) setExpiries(keyspace, key, fields, wantedMs, () => true)
    else if (options.has('PERSIST')) setExpiries(keyspace, key, fields, null, hasExpiry)
    return reply
  },
})

const setForm = expiryForm('KEEPTTL', 2, [
  ['FNX', 'FXX'],
  'Only one of FXX or FNX arguments can be specified',
])

const hsetex = write({
  name: 'HSETEX',
  work: expiringFields,
  summary:
    'Sets fields with an expiry; with FNX only if none exists, with FXX only if all do; returns 1 if set',
  usage: `key [FNX | FXX] [${expiryUsage} | KEEPTTL] FIELDS numfields field value [field value …]`,
  returns: 'boolean',
  rights: writeOnly,
  events(args, isGone) {
    const ms = expiryIn(args, parseFields(args, setForm))
    return ms === null ? 'hset' : `hset ${expiryEvents(ms, isGone)}`
  },
  redis: { since: '8.0.0', group: 'hash', flags: 'denyoom fast', reply: 'integer' },
  check: args => void withAbsoluteExpiry('HSETEX', args, setForm, 0),
  prepare: (args, { wallMs }) => withAbsoluteExpiry('HSETEX', args, setForm, wallMs),
  run(keyspace, args) {
    const { hashes } = keyspace
    const key = args[0]!
    const parsed = parseFields(args, setForm)
    const { options } = parsed
    const fields = parsed.fields.filter((_, i) => i % 2 === 0)
    if (options.has('FNX') || options.has('FXX')) {
      const rowOf = hashes.rowsIn(key)
      const existing = fields.filter(field => rowOf(field) !== undefined).length
      if (existing !== (options.has('FNX') ? 0 : fields.length)) return count(0)
    }
    const wantedMs = expiryIn(args, parsed)
    const pairs = fields.map((field, i) => [field, parsed.fields[2 * i + 1]!] as const)
    if (keyspace.keys.isExpired(wantedMs)) hashes.delete(key, fields)
    else hashes.put(key, pairs, options.has('KEEPTTL') ? 'keep' : wantedMs)
    return count(1)
  },
})

export const fieldExpiryCommands: readonly Command[] = [
  expireCommand('HEXPIRE', expiryUnits.EX!),
  expireCommand('HPEXPIRE', expiryUnits.PX!),
  expireCommand('HEXPIREAT', expiryUnits.EXAT!),
  expireCommand('HPEXPIREAT', expiryUnits.PXAT!),
  expiryQuery('HTTL', expiryUnits.EX!),
  expiryQuery('HPTTL', expiryUnits.PX!),
  expiryQuery('HEXPIRETIME', expiryUnits.EXAT!),
  expiryQuery('HPEXPIRETIME', expiryUnits.PXAT!),
  hpersist,
  hgetdel,
  hgetex,
  hsetex,
]
