/** Bitmap commands, which address the bits of a string. */

import { type Bytes, emptyBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { read, write } from '../command.ts'
import { parseBitFields, runBitFields } from '../shared/bit-fields.ts'
import { bitAt, bitsOf, bytesAround, parseBitOffset, parseBitRange, stringAt } from '../shared/bits.ts'
import { rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { parseAmount, parseSafeInteger } from '../shared/integer.ts'
import { count } from '../shared/replies.ts'
import { announceLoop } from '../shared/work.ts'

const setbit = write({
  name: 'SETBIT',
  summary: 'Sets a bit, padding the string with zeros if needed, and returns the previous bit',
  usage: 'key offset 0 | 1',
  redis: { since: '2.2.0', group: 'bitmap', flags: 'denyoom', reply: 'integer' },
  check([, offset, bit], _database, level) {
    parseBitOffset(offset!, 'write', level)
    if (![0, 1].includes(parseSafeInteger(bit!) ?? -1)) rejectOptions('bit is not an integer or out of range')
  },
  run(keyspace, [key, offsetText, bit]) {
    const offset = parseBitOffset(offsetText!, 'write', keyspace.level)
    const string = keyspace.getParts(key!)
    const byte = bytesAround(string, offset, 1)
    const old = bitAt(byte, offset & 7)
    const mask = 1 << (7 - (offset & 7))
    byte[0] = parseSafeInteger(bit!) === 1 ? byte[0]! | mask : byte[0]! & ~mask
    string.write(offset >>> 3, byte)
    keyspace.putParts(key!, string)
    return count(old)
  },
})

const getbit = read({
  name: 'GETBIT',
  summary: 'Returns a bit of a string, or 0 past its end',
  usage: 'key offset',
  redis: { since: '2.2.0', group: 'bitmap', flags: 'fast', reply: 'integer' },
  check: ([, offset], _database, level) => void parseBitOffset(offset!, 'read', level),
  run(keyspace, [key, offsetText]) {
    const string = keyspace.getParts(key!)
    const offset = parseBitOffset(offsetText!, 'read', keyspace.level)
    return count(bitAt(bytesAround(string, offset, 1), offset & 7))
  },
})

const onesIn = Uint8Array.from({ length: 256 }, (_, byte) => byte.toString(2).replaceAll('0', '').length)

const bitcount = read({
  name: 'BITCOUNT',
  summary: 'Returns the number of 1 bits in a string',
  usage: 'key [start end [BYTE | BIT]]',
  arity: { min: 1, max: 4 },
  redis: { since: '2.6.0', group: 'bitmap', reply: 'integer' },
  check([, ...range]) {
    if (range.length === 1) rejectSyntax('a start needs an end')
    parseBitRange(range)
  },
  run(keyspace, [key, ...range]) {
    const string = keyspace.getParts(key!)
    const { start, end } = parseBitRange(range)
    // Offsets before the string are clamped to its first byte, but a reversed negative range is empty.
    if (start < 0 && end !== null && end < 0 && start > end) return count(0)
    const [from, last] = bitsOf(string, parseBitRange(range))
    const value = string.read(from >>> 3, Math.ceil(last / 8))
    announceLoop(keyspace, 3 * value.length)
    let at = from & 7
    const to = at + last - from
    let ones = 0
    while (at < to) {
      if (at % 8 === 0 && at + 8 <= to) {
        ones += onesIn[value[at / 8]!]!
        at += 8
      } else ones += bitAt(value, at++)
    }
    return count(ones)
  },
})

const searchedBits = 8 * 4_096

const bitpos = read({
  name: 'BITPOS',
  summary: 'Returns the position of the first 0 or 1 bit, or -1 if there is none',
  usage: 'key 0 | 1 [start [end [BYTE | BIT]]]',
  arity: { min: 2, max: 5 },
  redis: { since: '2.8.7', group: 'bitmap', reply: 'integer' },
  check([, bit, ...range]) {
    const wanted = parseAmount(bit!)
    if (wanted !== 0n && wanted !== 1n) rejectOptions('The bit argument must be 1 or 0.')
    parseBitRange(range)
  },
  run(keyspace, [key, bit, ...rangeArgs]) {
    const wanted = Number(parseAmount(bit!))
    const string = keyspace.getParts(key!)
    if (!keyspace.has(key!)) return count(wanted === 1 ? -1 : 0)
    const range = parseBitRange(rangeArgs)
    const [from, to] = bitsOf(string, range)
    if (from === to) return count(-1)
    const dull = wanted === 1 ? 0 : 0xff
    for (let at = from; at < to; ) {
      // The first match is often near, so the string is read in parts.
      const start = at - (at & 7)
      const end = Math.min(to, start + searchedBits)
      const part = string.read(start / 8, Math.ceil(end / 8))
      while (at < end) {
        if (at % 8 === 0 && part[(at - start) / 8] === dull) at += 8
        else if (bitAt(part, at - start) === wanted) return count(at)
        else at++
      }
    }
    // Without an explicit end, the string counts as followed by zeros.
    return count(wanted === 0 && range.end === null ? string.length * 8 : -1)
  },
})

const operations: Readonly<Record<string, (a: number, b: number) => number>> = {
  AND: (a, b) => a & b,
  OR: (a, b) => a | b,
  XOR: (a, b) => a ^ b,
  NOT: a => ~a,
}

const bitop = write({
  name: 'BITOP',
  summary: 'Stores the bitwise AND, OR, XOR or NOT of strings and returns its length in bytes',
  usage: 'AND | OR | XOR | NOT destination key [key …]',
  events: 'set',
  keys: 'behind-first',
  redis: { since: '2.6.0', group: 'bitmap', flags: 'denyoom', reply: 'integer' },
  across: 'stored',
  work: () => Number.POSITIVE_INFINITY,
  check(args) {
    const name = nameOf(args)
    if (!Object.hasOwn(operations, name)) rejectSyntax('expected AND, OR, XOR or NOT')
    if (name === 'NOT' && args.length > 3) rejectOptions('BITOP NOT must be called with a single source key.')
  },
  run(keyspace, args) {
    const name = nameOf(args)
    const combine = operations[name]!
    let result = new Uint8Array(stringAt(keyspace, args[2]!))
    announceLoop(keyspace, 8 * result.length)
    if (name === 'NOT') for (let i = 0; i < result.length; i++) result[i] = combine(result[i]!, 0)
    // Only one source is in memory at a time.
    for (const key of args.slice(3)) {
      const source = stringAt(keyspace, key)
      announceLoop(keyspace, 8 * source.length)
      if (source.length > result.length) {
        const longer = new Uint8Array(source.length)
        longer.set(result)
        result = longer
      }
      for (let i = 0; i < source.length; i++) result[i] = combine(result[i]!, source[i]!)
      if (name === 'AND') result.fill(0, source.length)
    }
    const { length } = result
    if (length === 0) keyspace.deleteKey(args[1]!)
    else keyspace.putString(args[1]!, result, null)
    return count(length)
  },
})

const nameOf = ([name]: readonly Bytes[]) => toLatin1(name!).toUpperCase()

const bitfield = write({
  name: 'BITFIELD',
  isReplyLong: true,
  summary: 'Reads, sets and increments integers of any width in a string',
  usage:
    'key [GET type offset | [OVERFLOW WRAP | SAT | FAIL] SET type offset value | INCRBY type offset increment] …',
  returns: 'custom',
  events: 'setbit',
  redis: {
    since: '3.2.0',
    group: 'bitmap',
    flags: 'denyoom',
    keyFlags: 'RW access update variable_flags',
    reply: 'integers',
  },
  check: ([, ...fields], _database, level) => void parseBitFields(fields, level),
  run(keyspace, [key, ...args]) {
    const fields = parseBitFields(args, keyspace.level)
    const written = fields.filter(({ kind }) => kind !== 'get')
    const string = keyspace.getParts(key!)
    if (written.length === 0) return runBitFields(string, fields)
    // The string grows even if a write fails by its overflow rule.
    const bits = Math.max(...written.map(({ offset, width }) => offset + width))
    string.write(Math.ceil(bits / 8), emptyBytes)
    const reply = runBitFields(string, fields)
    keyspace.putParts(key!, string)
    return reply
  },
})

const bitfieldRo = read({
  name: 'BITFIELD_RO',
  summary: 'Reads integers of any width in a string',
  usage: 'key [GET type offset …]',
  returns: 'custom',
  redis: { since: '6.0.0', group: 'bitmap', flags: 'fast', reply: 'integers' },
  check([, ...fields], _database, level) {
    if (parseBitFields(fields, level).some(({ kind }) => kind !== 'get'))
      rejectOptions('BITFIELD_RO only supports the GET subcommand')
  },
  run: (keyspace, [key, ...fields]) =>
    runBitFields(keyspace.getParts(key!), parseBitFields(fields, keyspace.level)),
})

export const bitmapCommands = [setbit, getbit, bitcount, bitpos, bitop, bitfield, bitfieldRo]
