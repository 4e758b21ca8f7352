import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { StringParts } from '../../keyspace/types/strings.ts'
import type { Reply } from '../command.ts'
import { bitAt, bytesAround, parseBitOffset } from './bits.ts'
import { rejectOptions, rejectSyntax } from './errors.ts'
import { integerBytes, parseAmount } from './integer.ts'

/** One BITFIELD operation on an integer of any width at any offset in a string. */
export interface BitField {
  readonly kind: 'get' | 'set' | 'add'
  readonly isSigned: boolean
  readonly width: number
  readonly offset: number
  readonly amount: bigint
  readonly overflow: Overflow
}

type Overflow = 'WRAP' | 'SAT' | 'FAIL'

const kinds: Readonly<Record<string, BitField['kind']>> = { GET: 'get', SET: 'set', INCRBY: 'add' }

/** Throws SYNTAX, NOT_INTEGER. */
export function parseBitFields(args: readonly Bytes[], level: number): BitField[] {
  const fields: BitField[] = []
  let overflow: Overflow = 'WRAP'
  for (let i = 0; i < args.length; ) {
    const name = toLatin1(args[i]!).toUpperCase()
    if (name === 'OVERFLOW' && i + 1 < args.length) {
      const word = toLatin1(args[i + 1]!).toUpperCase()
      if (word !== 'WRAP' && word !== 'SAT' && word !== 'FAIL')
        rejectOptions('Invalid OVERFLOW type specified')
      overflow = word
      i += 2
      continue
    }
    const kind = Object.hasOwn(kinds, name)
      ? kinds[name]!
      : rejectSyntax('expected GET, SET, INCRBY or OVERFLOW')
    const words = kind === 'get' ? 3 : 4
    if (i + words > args.length) rejectSyntax(`${name} needs ${words - 1} arguments`)
    const { isSigned, width } = typeOf(args[i + 1]!)
    const offset = parseBitOffset(args[i + 2]!, kind === 'get' ? 'read' : 'write', level, width)
    const amount = kind === 'get' ? 0n : parseAmount(args[i + 3]!)
    fields.push({ kind, isSigned, width, offset, amount, overflow })
    i += words
  }
  return fields
}

function typeOf(text: Bytes): Pick<BitField, 'isSigned' | 'width'> {
  const [, sign, digits] = /^([ui])([1-9][0-9]?)$/.exec(toLatin1(text)) ?? []
  const width = Number(digits)
  const isSigned = sign === 'i'
  if (sign === undefined || width > (isSigned ? 64 : 63))
    rejectOptions(
      'Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.',
    )
  return { isSigned, width }
}

/** Runs the operations in order. Writes modify `string`. OVERFLOW FAIL yields a nil item. */
export function runBitFields(string: StringParts, fields: readonly BitField[]): Reply {
  const items = fields.map(given => {
    const value = bytesAround(string, given.offset, given.width)
    const field = { ...given, offset: given.offset & 7 }
    const old = read(value, field)
    if (field.kind === 'get') return { value: integerBytes(old) }
    const wanted =
      field.kind === 'add'
        ? old + field.amount
        : field.isSigned
          ? field.amount
          : BigInt.asUintN(64, field.amount)
    const fitting = fitted(wanted, field)
    if (fitting === null) return {}
    write(value, field, fitting)
    string.write(given.offset >>> 3, value)
    return { value: integerBytes(field.kind === 'add' ? fitting : old) }
  })
  return { kind: 'list', items }
}

/** Wraps or saturates a value that does not fit. Returns null for OVERFLOW FAIL. */
function fitted(wanted: bigint, { isSigned, width, overflow }: BitField): bigint | null {
  const min = isSigned ? -(1n << BigInt(width - 1)) : 0n
  const max = (1n << BigInt(isSigned ? width - 1 : width)) - 1n
  if (wanted >= min && wanted <= max) return wanted
  if (overflow === 'FAIL') return null
  if (overflow === 'SAT') return wanted > max ? max : min
  return isSigned ? BigInt.asIntN(width, wanted) : BigInt.asUintN(width, wanted)
}

function read(value: Bytes, { isSigned, width, offset }: BitField): bigint {
  let bits = 0n
  for (let i = 0; i < width; i++) bits = (bits << 1n) | BigInt(bitAt(value, offset + i))
  return isSigned ? BigInt.asIntN(width, bits) : bits
}

function write(value: Uint8Array, { width, offset }: BitField, number: bigint): void {
  for (let i = 0; i < width; i++) {
    const at = offset + i
    const mask = 1 << (7 - (at & 7))
    const isOne = ((number >> BigInt(width - 1 - i)) & 1n) === 1n
    value[at >>> 3] = isOne ? value[at >>> 3]! | mask : value[at >>> 3]! & ~mask
  }
}
