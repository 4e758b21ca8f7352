import { RoundhouseError } from '../../errors.ts'
import { write } from '../command.ts'
import { count } from '../shared/replies.ts'

export const append = write({
  name: 'APPEND',
  summary: "Appends to the key's value; answers its new length in bytes",
  usage: 'key value',
  redis: { since: '2.0.0', group: 'string', flags: 'denyoom fast', reply: 'integer' },
  run(keyspace, [key, tail]) {
    const old = keyspace.getString(key!)
    const length = old?.length ?? 0
    const bytes = length + tail!.length
    const max = keyspace.limits.valueBytesMax
    if (bytes > max) throw new RoundhouseError('TOO_LARGE', { what: 'value', bytes, max })
    const value = new Uint8Array(bytes)
    if (old !== undefined) value.set(old)
    value.set(tail!, length)
    keyspace.putString(key!, value, 'keep')
    return count(bytes)
  },
})
