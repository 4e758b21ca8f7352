import { type Bytes, writeLatin1 } from '../../base/lib/bytes.ts'
import { LimitExceeded, luaLimits } from './budget.ts'
import type { Lua } from './lua.ts'

/** A longer result would not fit in Lua's memory, where it is copied twice. */
const outputBytesMax = luaLimits.memoryBytesMax / 2
const float = new DataView(new ArrayBuffer(8))

/** The string that a library function builds. Its growth is charged to the script. */
export class Output {
  private readonly lua: Lua
  private bytes = Buffer.allocUnsafe(256)
  length = 0

  constructor(lua: Lua) {
    this.lua = lua
  }

  private reserve(more: number): void {
    if (this.length + more <= this.bytes.length) return
    if (this.length + more > outputBytesMax) throw new LimitExceeded('memory')
    const size = Math.min(outputBytesMax, Math.max(2 * this.bytes.length, this.length + more))
    this.lua.spendOnCopy(size)
    const grown = Buffer.allocUnsafe(size)
    this.bytes.copy(grown, 0, 0, this.length)
    this.bytes = grown
  }

  byte(value: number): void {
    this.reserve(1)
    this.bytes[this.length++] = value
  }

  raw(value: Bytes): void {
    this.reserve(value.length)
    this.bytes.set(value, this.length)
    this.length += value.length
  }

  text(value: string): void {
    this.reserve(value.length)
    this.length = writeLatin1(value, this.bytes, this.length)
  }

  /** Writes the low `size` bytes of the value. */
  integer(value: bigint, size: number, isLittleEndian = false): void {
    for (let i = 0; i < size; i++)
      this.byte(Number(BigInt.asUintN(8, value >> BigInt(8 * (isLittleEndian ? i : size - 1 - i)))))
  }

  float(value: number, size: number, isLittleEndian = false): void {
    // The bits of a JavaScript NaN are unspecified.
    if (Number.isNaN(value)) float.setBigUint64(0, size === 4 ? 0xffc0n << 48n : 0xfff8n << 48n)
    else if (size === 4) float.setFloat32(0, value)
    else float.setFloat64(0, value)
    for (let i = 0; i < size; i++) this.byte(float.getUint8(isLittleEndian ? size - 1 - i : i))
  }

  /** Pushes the string as the function's only result. */
  finish(): 1 {
    this.lua.pushString(this.bytes.subarray(0, this.length))
    return 1
  }
}
