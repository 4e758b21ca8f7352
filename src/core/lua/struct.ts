/** The `struct` library (https://www.inf.puc-rio.br/~roberto/struct/), with the sizes of a 64-bit little-endian machine. */
import type { Bytes } from '../../base/lib/bytes.ts'
import { costs } from './budget.ts'
import { type Library, type Lua, LuaError } from './lua.ts'
import { toUint64 } from './numbers.ts'
import { Output } from './output.ts'

const fixedSizes: Readonly<Record<string, number>> = {
  b: 1,
  B: 1,
  h: 2,
  H: 2,
  l: 8,
  L: 8,
  T: 8,
  f: 4,
  d: 8,
  x: 1,
}
const integerBytesMax = 32

/** Reads the format string in argument 1, one option at a time. */
class Format {
  private readonly lua: Lua
  private readonly text: string
  private at = 0
  private alignment = 1
  isLittleEndian = true
  option = ''
  size = 0

  constructor(lua: Lua) {
    this.lua = lua
    this.text = lua.text(1).split('\0', 1)[0]!
  }

  /** `struct.size` skips letters and digits that are not options. */
  next(isLenient = false): boolean {
    if (this.at === this.text.length) return false
    const option = this.text[this.at++]!
    this.option = option
    this.size = fixedSizes[option] ?? 0
    if (option === 'c') this.size = this.count(1)
    else if (option === 'i' || option === 'I') {
      this.size = this.count(4)
      if (this.size > integerBytesMax)
        throw new LuaError(`integral size ${this.size} is larger than limit of ${integerBytesMax}`)
    } else if (option === '<' || option === '>') this.isLittleEndian = option === '<'
    else if (option === '!') {
      this.alignment = this.count(8)
      if (this.alignment === 0 || (this.alignment & (this.alignment - 1)) !== 0)
        throw new LuaError(`alignment ${this.alignment} is not a power of 2`)
    } else if (this.size === 0 && option !== 's' && option !== ' ' && !(isLenient && /[a-z\d]/i.test(option)))
      throw new LuaError(`invalid format option '${option}'`, 1)
    this.lua.spend(costs.value * (option === 'c' ? 2 : 2 + this.size))
    return true
  }

  get isInteger(): boolean {
    return 'bBhHlLTiI'.includes(this.option)
  }

  /** The number of padding bytes before this option, if it is at `offset`. */
  paddingAt(offset: number): number {
    if (this.size === 0 || this.option === 'c') return 0
    const size = Math.min(this.size, this.alignment)
    return (size - (offset & (size - 1))) & (size - 1)
  }

  private count(absent: number): number {
    const { text } = this
    const from = this.at
    while (text[this.at]! >= '0' && text[this.at]! <= '9') this.at++
    this.lua.spend(this.at - from)
    const count = this.at === from ? absent : Number(text.slice(from, this.at))
    if (count >= 2 ** 31) throw new LuaError('integral size overflow')
    return count
  }
}

function pack(lua: Lua): number {
  const format = new Format(lua)
  const output = new Output(lua)
  // Redis reports the first missing argument as nil.
  lua.pushNil()
  for (let index = 2; format.next(); ) {
    const { option, size, isLittleEndian } = format
    for (let left = format.paddingAt(output.length); left > 0; left--) output.byte(0)
    if (format.isInteger) output.integer(toUint64(lua.number(index++)), size, isLittleEndian)
    else if (option === 'f' || option === 'd') output.float(lua.number(index++), size, isLittleEndian)
    else if (option === 'c' || option === 's') {
      const text = lua.string(index++)
      if (text.length < size) throw new LuaError('string too short', index)
      output.raw(size === 0 ? text : text.subarray(0, size))
    }
    if (option === 'x' || option === 's') output.byte(0)
  }
  return output.finish()
}

function unpack(lua: Lua): number {
  const format = new Format(lua)
  const data = lua.view(2)
  let at = lua.integer(3, 1) - 1
  if (at === -1) throw new LuaError('offset must be 1 or greater', 3)
  const before = lua.top
  const take = (size: number) => {
    if (at < 0 || size < 0 || at + size > data().length) throw new LuaError('data string too short', 2)
    at += size
    return data().slice(at - size, at)
  }
  while (format.next()) {
    const { option, size, isLittleEndian } = format
    at += format.paddingAt(at)
    const bytes = take(size)
    if (!lua.reserve(2)) throw new LuaError('stack overflow (too many results)')
    if (format.isInteger) lua.pushNumber(integerOf(isLittleEndian ? bytes.reverse() : bytes, option >= 'a'))
    else if (option === 'f') lua.pushNumber(new DataView(bytes.buffer).getFloat32(0, isLittleEndian))
    else if (option === 'd') lua.pushNumber(new DataView(bytes.buffer).getFloat64(0, isLittleEndian))
    else if (option === 'c' && size > 0) lua.pushString(bytes)
    else if (option === 'c') {
      if (lua.top === before || !lua.isNumeric(-1)) throw new LuaError("format 'c0' needs a previous size")
      const length = lua.integer(-1)
      lua.pop()
      lua.pushString(take(length))
    } else if (option === 's') {
      const end = data().indexOf(0, at)
      lua.spendOnCopy((end === -1 ? data().length : end) - at)
      if (end === -1) throw new LuaError('unfinished string in data')
      lua.pushString(take(end - at))
      at++
    }
  }
  lua.pushNumber(at + 1)
  return lua.top - before
}

/** `bytes` are big-endian. Only the low 64 bits count. */
function integerOf(bytes: Bytes, isSigned: boolean): number {
  const value = bytes.reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n)
  const bits = Math.min(64, 8 * bytes.length)
  return Number(isSigned ? BigInt.asIntN(bits, value) : BigInt.asUintN(bits, value))
}

function size(lua: Lua): number {
  const format = new Format(lua)
  let total = 0
  while (format.next(true)) {
    const { option } = format
    if (option === 's' || (option === 'c' && format.size === 0))
      throw new LuaError(`option '${option === 's' ? 's' : 'c0'}' has no fixed size`, 1)
    total += format.paddingAt(total) + format.size
  }
  lua.pushNumber(total)
  return 1
}

export const struct: Library = { pack, unpack, size }
