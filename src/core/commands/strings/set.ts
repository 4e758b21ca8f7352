import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, equalBytes, fromLatin1, quote, toUpperName } from '../../../base/lib/bytes.ts'
import { write } from '../command.ts'
import { hasWord, readWrite, writeOnly } from '../rights.ts'
import {
  absoluteMs,
  expiryUnits,
  isAlwaysValid,
  parseExpiry,
  readAbsoluteMs,
  type TimeUnit,
} from '../shared/expiry.ts'
import { integerBytes, revisionOf } from '../shared/integer.ts'
import { done, notDone, valueOrNil } from '../shared/replies.ts'

/**
 * SET replaces the key's value, its type and, without KEEPTTL, its expiry. The entry always stores an expiry as PXAT.
 */
export const set = write({
  name: 'SET',
  summary: "Sets a string; IFEQ requires the current value, IFREV the revision of the key's last change",
  usage:
    'key value [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL] [NX | XX | IFEQ value | IFREV revision] [GET]',
  returns: { default: 'boolean', GET: 'value' },
  rights: args => (args.length > 2 && hasWord(args, 2, ['GET', 'IFEQ']) ? readWrite : writeOnly),
  events: args => (args.length > 2 && expires(args) ? 'set expire' : 'set'),
  takes: true,
  isBlind(args) {
    const { expiry, condition, get } = optionsOf(args)
    return (
      condition === null && !get && (expiry === null || expiry === 'keep' || isAlwaysValid(expiry.amount))
    )
  },
  redis: {
    since: '1.0.0',
    group: 'string',
    flags: 'denyoom',
    keyFlags: 'RW access update variable_flags',
    reply: 'ok',
  },
  check(args) {
    optionsOf(args)
  },
  prepare(args, context) {
    const { expiry } = optionsOf(args)
    if (expiry === null || expiry === 'keep') return args
    const expiresAtMs = absoluteMs('set', expiry.amount, expiry.unit, context)
    const absolute = args.slice()
    absolute[expiry.position] = pxat
    absolute[expiry.position + 1] = integerBytes(expiresAtMs)
    return absolute
  },
  run(keyspace, args) {
    const [key, value] = args as [Bytes, Bytes]
    const { expiry, condition, ifEqual, ifRevision, get } = optionsOf(args)
    const old = get || condition === 'IFEQ' ? keyspace.getString(key) : undefined
    if (condition === null || isMet(condition)) {
      keyspace.putString(key, value, expiry === null || expiry === 'keep' ? expiry : expiryIn(args, expiry))
      return get ? valueOrNil(old) : done
    }
    return get ? valueOrNil(old) : notDone

    function isMet(wanted: Condition): boolean {
      if (wanted === 'IFREV') {
        const ofMissingKey = keyspace.level >= featureLevels.revisionZero ? 0 : null
        return (keyspace.revisionOf(key) ?? ofMissingKey) === ifRevision
      }
      if (wanted === 'IFEQ') return old !== undefined && equalBytes(old, ifEqual!)
      return keyspace.has(key) === (wanted === 'XX')
    }
  },
})

type Condition = 'NX' | 'XX' | 'IFEQ' | 'IFREV'

interface Expiry {
  readonly unit: TimeUnit
  readonly amount: bigint
  /** The index of the unit's name among the arguments. The amount follows it. */
  readonly position: number
}

interface Options {
  /** null means that the key does not expire. */
  expiry: Expiry | 'keep' | null
  condition: Condition | null
  ifEqual: Bytes | undefined
  ifRevision: number | undefined
  get: boolean
}

const none: Options = {
  expiry: null,
  condition: null,
  ifEqual: undefined,
  ifRevision: undefined,
  get: false,
}
const pxat = fromLatin1('PXAT')

/** Throws SYNTAX, NOT_INTEGER, INVALID_EXPIRE. */
function optionsOf(args: readonly Bytes[]): Options {
  return args.length <= 2 ? none : parseOptions(args)
}

function parseOptions(args: readonly Bytes[]): Options {
  const options = { ...none }
  for (let i = 2; i < args.length; i++) {
    const name = toUpperName(args[i]!)
    const unit = Object.hasOwn(expiryUnits, name) ? expiryUnits[name] : undefined
    if (name === 'GET' && !options.get) options.get = true
    else if (name === 'KEEPTTL' && options.expiry === null) options.expiry = 'keep'
    else if ((name === 'NX' || name === 'XX') && options.condition === null) options.condition = name
    else if (name === 'IFEQ' && options.condition === null && i + 1 < args.length) {
      options.condition = name
      options.ifEqual = args[++i]
    } else if (name === 'IFREV' && options.condition === null && i + 1 < args.length) {
      options.condition = name
      options.ifRevision = revisionOf(args[++i]!)
    } else if (unit !== undefined && options.expiry === null && i + 1 < args.length) {
      options.expiry = { unit, amount: parseExpiry('set', args[i + 1]!), position: i++ }
    } else throw new RoundhouseError('SYNTAX', { detail: `unexpected argument ${quote(args[i]!)}` })
  }
  return options
}

function expires(args: readonly Bytes[]): boolean {
  const { expiry } = optionsOf(args)
  return expiry !== null && expiry !== 'keep'
}

function expiryIn(args: readonly Bytes[], { unit, position }: Expiry): number {
  assert(unit === expiryUnits.PXAT, 'an entry with a relative expiry')
  return readAbsoluteMs(args[position + 1]!)
}
