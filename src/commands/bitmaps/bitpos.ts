import { read } from '../command.ts'
import { bitAt, bitsOf, parseBitRange, stringAt } from '../shared/bits.ts'
import { parseAmount } from '../shared/integer.ts'
import { refuseOptions } from '../shared/refusals.ts'
import { count } from '../shared/replies.ts'

export const bitpos = read({
  name: 'BITPOS',
  summary: 'The first bit that is 0, or 1; -1 where there is none',
  usage: 'key 0 | 1 [start [end [BYTE | BIT]]]',
  arity: { min: 2, max: 5 },
  redis: { since: '2.8.7', group: 'bitmap', reply: 'integer' },
  since: 3,
  check([, bit, ...range]) {
    const wanted = parseAmount(bit!)
    if (wanted !== 0n && wanted !== 1n) refuseOptions('The bit argument must be 1 or 0.')
    parseBitRange(range)
  },
  run(keyspace, [key, bit, ...rangeArgs]) {
    const wanted = Number(parseAmount(bit!))
    const value = stringAt(keyspace, key!)
    if (!keyspace.has(key!)) return count(wanted === 1 ? -1 : 0)
    const range = parseBitRange(rangeArgs)
    const [from, to] = bitsOf(value, range)
    if (from === to) return count(-1)
    const dull = wanted === 1 ? 0 : 0xff
    for (let at = from; at < to; ) {
      if (at % 8 === 0 && value[at / 8] === dull) at += 8
      else if (bitAt(value, at) === wanted) return count(at < to ? at : -1)
      else at++
    }
    // Zeros follow for ever where no end was given.
    return count(wanted === 0 && range.end === null ? value.length * 8 : -1)
  },
})
