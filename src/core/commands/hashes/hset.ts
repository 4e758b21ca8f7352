import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { fieldsAndValues } from '../shared/element-slices.ts'
import { absoluteMs, readAbsoluteMs, seconds } from '../shared/expiry.ts'
import { integerBytes, parseAmount } from '../shared/integer.ts'

const usage = 'key field value [field value …]'

/**
 * For GOKV's clients, an extra argument after one field and value is that field's time to live in seconds, or 0 for none.
 * The entry stores it as Unix milliseconds. A field that is set without it loses its expiry; the key keeps its own.
 */
export const hset = write({
  name: 'HSET',
  summary: 'Sets fields of a hash',
  usage,
  returns: 'custom',
  rights: writeOnly,
  redis: { since: '2.0.0', group: 'hash', flags: 'denyoom fast', reply: 'integer', check: rejectOdd },
  check(args) {
    if (args.length === 4) parseTtl(args[3]!)
    else rejectOdd(args)
  },
  prepare(args, context) {
    if (args.length !== 4) return args
    const ttl = parseTtl(args[3]!)
    if (ttl === 0n) return args.slice(0, 3)
    return [...args.slice(0, 3), integerBytes(absoluteMs('hset', ttl, seconds, context))]
  },
  slices: fieldsAndValues,
  run(keyspace, args) {
    const pairs: [Bytes, Bytes][] = []
    for (let i = 1; i + 1 < args.length; i += 2) pairs.push([args[i]!, args[i + 1]!])
    const expiresAtMs = args.length === 4 ? readAbsoluteMs(args[3]!) : null
    return { kind: 'success', success: true, integer: keyspace.hashes.put(args[0]!, pairs, expiresAtMs) }
  },
})

/** Throws WRONG_ARITY. */
function rejectOdd(args: readonly Bytes[]): void {
  if (args.length % 2 === 0) throw new RoundhouseError('WRONG_ARITY', { command: 'HSET', usage })
}

/** Throws NOT_INTEGER, INVALID_EXPIRE. */
function parseTtl(text: Bytes): bigint {
  const ttl = parseAmount(text)
  if (ttl < 0n) throw new RoundhouseError('INVALID_EXPIRE', { command: 'hset', what: `${ttl}` })
  return ttl
}
