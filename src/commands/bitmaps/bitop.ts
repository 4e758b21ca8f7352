import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import { write } from '../command.ts'
import { stringAt } from '../shared/bits.ts'
import { refuseOptions, refuseSyntax } from '../shared/refusals.ts'
import { count } from '../shared/replies.ts'

const operations: Readonly<Record<string, (a: number, b: number) => number>> = {
  AND: (a, b) => a & b,
  OR: (a, b) => a | b,
  XOR: (a, b) => a ^ b,
  NOT: a => ~a,
}

export const bitop = write({
  name: 'BITOP',
  summary: 'Stores the bitwise AND, OR, XOR or NOT of values in the same slot; answers its length in bytes',
  usage: 'AND | OR | XOR | NOT destination key [key …]',
  keys: 'behind-first',
  redis: { since: '2.6.0', group: 'bitmap', flags: 'denyoom', reply: 'integer' },
  since: 3,
  across: 'stored',
  check(args) {
    const name = nameOf(args)
    if (!Object.hasOwn(operations, name)) refuseSyntax('AND, OR, XOR or NOT')
    if (name === 'NOT' && args.length > 3) refuseOptions('BITOP NOT must be called with a single source key.')
  },
  run(keyspace, args) {
    const name = nameOf(args)
    const combine = operations[name]!
    const [first, ...others] = args.slice(2).map(key => stringAt(keyspace, key))
    const length = Math.max(first!.length, ...others.map(({ length }) => length))
    const result = new Uint8Array(length)
    for (let i = 0; i < length; i++) {
      const byte = first![i] ?? 0
      result[i] =
        name === 'NOT' ? combine(byte, 0) : others.reduce((sum, other) => combine(sum, other[i] ?? 0), byte)
    }
    if (length === 0) keyspace.deleteKey(args[1]!)
    else keyspace.putString(args[1]!, result, null)
    return count(length)
  },
})

const nameOf = ([name]: readonly Bytes[]) => toLatin1(name!).toUpperCase()
