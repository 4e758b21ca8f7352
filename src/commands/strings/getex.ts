import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { write } from '../command.ts'
import { absoluteMs, expiryUnits, parseExpiry, readAbsoluteMs } from '../shared/expiry.ts'
import { integerBytes } from '../shared/integer.ts'
import { refuseSyntax } from '../shared/refusals.ts'
import { nil, valueOrNil } from '../shared/replies.ts'

/** In an entry an expiry is PXAT, whichever way it was given. */
export const getex = write({
  name: 'GETEX',
  isReplyLong: true,
  summary: "The key's value; sets or removes its expiry",
  usage: 'key [EX seconds | PX milliseconds | EXAT seconds | PXAT milliseconds | PERSIST]',
  arity: { min: 1, max: 3 },
  redis: { since: '6.2.0', group: 'string', flags: 'fast', reply: 'bulk' },
  since: 3,
  check(args) {
    const option = optionOf(args)
    if (option !== null && option !== 'PERSIST') parseExpiry('getex', args[2]!)
  },
  prepare(args, { wallMs }) {
    const option = optionOf(args)
    if (option === null || option === 'PERSIST') return args
    const expiresAtMs = absoluteMs('getex', parseExpiry('getex', args[2]!), expiryUnits[option]!, wallMs)
    return [args[0]!, fromLatin1('PXAT'), integerBytes(expiresAtMs)]
  },
  run(keyspace, args) {
    const [key] = args as [Bytes]
    const value = keyspace.getString(key)
    if (value === undefined) return nil
    const option = optionOf(args)
    if (option === 'PERSIST') {
      if (keyspace.expiryOf(key) !== null) keyspace.setExpiry(key, null)
    } else if (option !== null) keyspace.setExpiry(key, readAbsoluteMs(args[2]!))
    return valueOrNil(value)
  },
})

/** Throws SYNTAX. */
function optionOf(args: readonly Bytes[]): string | null {
  if (args.length === 1) return null
  const option = toLatin1(args[1]!).toUpperCase()
  const isKnown = args.length === 2 ? option === 'PERSIST' : Object.hasOwn(expiryUnits, option)
  return isKnown ? option : refuseSyntax('one expiry with its time, or PERSIST')
}
