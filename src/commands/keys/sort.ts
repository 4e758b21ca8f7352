import { write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { parseSort, sorted, sortReply, storedOf } from '../shared/sort.ts'

export const sort = write({
  name: 'SORT',
  isReplyLong: true,
  summary: 'Elements of a list, set or sorted set in order; STORE makes a list of them',
  usage:
    'key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern …]] [ASC | DESC] [ALPHA] [STORE destination]',
  keys: 'stored',
  destination: args => parseSort(args, true).destination,
  redis: {
    since: '1.0.0',
    group: 'generic',
    flags: 'denyoom',
    reply: args => (parseSort(args, true).destination === undefined ? 'array' : 'integer'),
  },
  since: 3,
  across: 'stored',
  check: args => void parseSort(args, true),
  run(keyspace, args) {
    const query = parseSort(args, true)
    const values = sorted(keyspace, args[0]!, query)
    if (query.destination === undefined) return sortReply(values)
    keyspace.deleteKey(query.destination)
    if (values.length > 0) keyspace.lists.push(query.destination, storedOf(values), 'tail')
    return count(values.length)
  },
})
