import { read } from '../command.ts'
import { count } from '../shared/replies.ts'

export const strlen = read({
  name: 'STRLEN',
  summary: "Length of the key's value in bytes; 0 without the key",
  usage: 'key',
  redis: { since: '2.2.0', group: 'string', flags: 'fast', reply: 'integer' },
  run: (keyspace, [key]) => count(keyspace.getString(key!)?.length ?? 0),
})
