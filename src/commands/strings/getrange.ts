import { emptyBytes } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { parseIndex } from '../shared/lists.ts'

export const getrange = read({
  name: 'GETRANGE',
  summary: "Bytes start to end of the key's value, both included; -1 is the last",
  usage: 'key start end',
  redis: { since: '2.4.0', group: 'string', reply: 'bulk' },
  since: 3,
  check(args) {
    parseIndex(args[1]!)
    parseIndex(args[2]!)
  },
  run(keyspace, [key, startText, endText]) {
    const value = keyspace.getString(key!) ?? emptyBytes
    const [start, end] = [parseIndex(startText!), parseIndex(endText!)]
    const length = value.length
    const from = Math.max(0, start < 0 ? length + start : start)
    // An end before the beginning is the first byte, as in Redis, but where both are counted from the end.
    const to = start < 0 && end < 0 && start > end ? 0 : Math.max(0, end < 0 ? length + end : end) + 1
    return { kind: 'value', value: value.subarray(from, Math.max(from, to)) }
  },
})
