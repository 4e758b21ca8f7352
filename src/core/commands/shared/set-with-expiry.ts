import { type Command, write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { absoluteMs, isAlwaysValid, parseExpiry, readAbsoluteMs, type TimeUnit } from './expiry.ts'
import { integerBytes } from './integer.ts'
import { done } from './replies.ts'

/** Defines SETEX and PSETEX. The entry stores the expiry as an absolute time. */
export function setWithExpiry(name: string, unit: TimeUnit, unitName: string): Command {
  return write({
    name,
    summary: `Sets a key with a time to live in ${unitName}`,
    usage: `key ${unitName} value`,
    redis: {
      since: unit.ms === 1n ? '2.6.0' : '2.0.0',
      group: 'string',
      flags: 'denyoom',
      keyFlags: 'OW update',
      reply: 'ok',
    },
    events: 'set expire',
    rights: writeOnly,
    isBlind: args => isAlwaysValid(parseExpiry(name, args[1]!)),
    check: args => void parseExpiry(name, args[1]!),
    prepare: ([key, amount, value], context) => [
      key!,
      integerBytes(absoluteMs(name, parseExpiry(name, amount!), unit, context)),
      value!,
    ],
    run(keyspace, [key, expiresAtMs, value]) {
      keyspace.putString(key!, value!, readAbsoluteMs(expiresAtMs!))
      return done
    },
  })
}
