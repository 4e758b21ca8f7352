import { read } from '../command.ts'
import { count } from '../shared/replies.ts'

export const hstrlen = read({
  name: 'HSTRLEN',
  summary: "Length of a field's value in bytes; 0 without the field",
  usage: 'key field',
  redis: { since: '3.2.0', group: 'hash', flags: 'fast', reply: 'integer' },
  since: 3,
  run: (keyspace, [key, field]) => count(keyspace.hashes.get(key!, [field!])[0]?.length ?? 0),
})
