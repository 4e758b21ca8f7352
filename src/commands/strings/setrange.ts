import { write } from '../command.ts'
import { parseAmount } from '../shared/integer.ts'
import { refuseOptions } from '../shared/refusals.ts'
import { count } from '../shared/replies.ts'

export const setrange = write({
  name: 'SETRANGE',
  summary: "Overwrites the key's value from an offset on, padded with zeros; answers its length",
  usage: 'key offset value',
  redis: { since: '2.2.0', group: 'string', flags: 'denyoom', reply: 'integer' },
  since: 3,
  check([, offset]) {
    if (parseAmount(offset!) < 0n) refuseOptions('offset is out of range')
  },
  run(keyspace, [key, offsetText, part]) {
    const old = keyspace.getString(key!)
    const length = old?.length ?? 0
    if (part!.length === 0) return count(length)
    const offset = parseAmount(offsetText!)
    if (offset + BigInt(part!.length) > BigInt(keyspace.limits.valueBytesMax))
      refuseOptions('string exceeds maximum allowed size (proto-max-bulk-len)')
    const value = new Uint8Array(Math.max(length, Number(offset) + part!.length))
    if (old !== undefined) value.set(old)
    value.set(part!, Number(offset))
    keyspace.putString(key!, value, 'keep')
    return count(value.length)
  },
})
