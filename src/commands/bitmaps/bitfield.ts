import { write } from '../command.ts'
import { parseBitFields, runBitFields } from '../shared/bit-fields.ts'
import { stringAt, withRoomFor } from '../shared/bits.ts'

export const bitfield = write({
  name: 'BITFIELD',
  isReplyLong: true,
  summary: "Reads, sets and adds to integers of any width within the key's value",
  usage:
    'key [GET type offset | [OVERFLOW WRAP | SAT | FAIL] SET type offset value | INCRBY type offset increment] …',
  redis: { since: '3.2.0', group: 'bitmap', flags: 'denyoom', reply: 'integers' },
  since: 3,
  check: ([, ...fields]) => void parseBitFields(fields),
  run(keyspace, [key, ...args]) {
    const fields = parseBitFields(args)
    const written = fields.filter(({ kind }) => kind !== 'get')
    if (written.length === 0) return runBitFields(stringAt(keyspace, key!), fields)
    const bits = Math.max(...written.map(({ offset, width }) => offset + width))
    const value = withRoomFor(keyspace.getString(key!), bits)
    const reply = runBitFields(value, fields)
    keyspace.putString(key!, value, 'keep')
    return reply
  },
})
