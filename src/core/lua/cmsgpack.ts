/** The `cmsgpack` library as Redis has it: MessagePack without the binary and extension types. */
import type { Bytes } from '../../base/lib/bytes.ts'
import { costs, luaLimits } from './budget.ts'
import { luaTypes } from './c-api.ts'
import { type Library, type Lua, LuaError } from './lua.ts'
import { Output } from './output.ts'

/** Tables nested deeper than this are packed as nil, which also ends cycles. */
const packedDepthMax = 16

function pack(lua: Lua): number {
  const count = lua.top
  if (count === 0) throw new LuaError('MessagePack pack needs input.', 0)
  if (!lua.reserve(count + 4 * packedDepthMax))
    throw new LuaError('Too many arguments for MessagePack pack.', 0)
  const output = new Output(lua)
  for (let index = 1; index <= count; index++) {
    lua.pushCopy(index)
    packTop(lua, output, 0)
  }
  return output.finish()
}

/** Pops a value and writes it. */
function packTop(lua: Lua, output: Output, depth: number): void {
  lua.spend(costs.value)
  const type = lua.type(-1)
  if (type === luaTypes.string) {
    const text = lua.string(-1)
    if (text.length < 32) output.byte(0xa0 | text.length)
    else packSized(output, text.length, text.length < 2 ** 8 ? 0 : text.length < 2 ** 16 ? 1 : 2, 0xd9)
    output.raw(text)
  } else if (type === luaTypes.number) packNumber(lua, output, lua.number(-1))
  else if (type === luaTypes.boolean) output.byte(lua.boolean(-1) ? 0xc3 : 0xc2)
  else if (type === luaTypes.table && depth < packedDepthMax) packTable(lua, output, depth + 1)
  else output.byte(0xc0)
  lua.pop()
}

/** Writes the tag `firstTag + width`, followed by an integer of 2^width bytes. */
function packSized(output: Output, value: number, width: number, firstTag: number): void {
  output.byte(firstTag + width)
  output.integer(BigInt(value), 1 << width)
}

function packNumber(lua: Lua, output: Output, value: number): void {
  const isInteger = Number.isInteger(value) && value >= -(2 ** 63) && value < 2 ** 63
  if (isInteger && value >= -32 && value < 128) {
    output.byte(value & 0xff)
    return
  }
  lua.spend(costs.number)
  if (isInteger) {
    const range = value < 0 ? -2 * value - 1 : value
    const width = range < 2 ** 8 ? 0 : range < 2 ** 16 ? 1 : range < 2 ** 32 ? 2 : 3
    packSized(output, value, width, value < 0 ? 0xd0 : 0xcc)
  } else {
    const isSingle = Math.fround(value) === value
    output.byte(isSingle ? 0xca : 0xcb)
    output.float(value, isSingle ? 4 : 8)
  }
}

function packTable(lua: Lua, output: Output, depth: number): void {
  let count = 0
  let highest = 0
  for (lua.pushNil(); lua.next(); lua.pop()) {
    const key = lua.type(-2) === luaTypes.number ? lua.number(-2) : 0
    highest = Math.max(highest, Number.isInteger(key) && key > 0 ? key : Number.POSITIVE_INFINITY)
    count++
  }
  const isArray = highest === count
  if (count < 16) output.byte((isArray ? 0x90 : 0x80) | count)
  else packSized(output, count, count < 2 ** 16 ? 1 : 2, isArray ? 0xdb : 0xdd)
  if (isArray)
    for (let position = 1; position <= count; position++) {
      lua.getItem(-1, position)
      packTop(lua, output, depth)
    }
  else
    for (lua.pushNil(); lua.next(); ) {
      lua.pushCopy(-2)
      packTop(lua, output, depth)
      packTop(lua, output, depth)
    }
}

const float = new DataView(new ArrayBuffer(8))

/** A table that is partly read. A map's keys count as items. */
interface OpenTable {
  readonly isMap: boolean
  readonly items: number
  stored: number
}

/** Reads values from the string in argument 1 and pushes them. */
class Unpacker {
  private readonly lua: Lua
  private readonly data: () => Bytes
  readonly length: number
  at = 0

  constructor(lua: Lua) {
    this.lua = lua
    this.data = lua.view(1)
    this.length = this.data().length
  }

  /** Pushes the next value. It does not recurse, so that it needs little host stack (vm.ts). */
  value(): void {
    const open: OpenTable[] = []
    do {
      const table = this.startValue(open.length)
      if (table !== null && table.items > 0) open.push(table)
      else while (open.length > 0 && !this.finishItem(open.at(-1)!)) open.pop()
    } while (open.length > 0)
  }

  /** Pushes a scalar and returns null, or pushes a table whose items are still to be read. */
  private startValue(depth: number): OpenTable | null {
    const { lua } = this
    lua.spend(costs.value)
    const tag = this.unsigned(1)
    if (depth > luaLimits.nestingMax || !lua.reserve(3))
      throw new LuaError(
        'stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)',
      )
    if (tag >= 0x80 && tag < 0xa0) return this.startTable(tag < 0x90, tag & 0x0f)
    if (tag >= 0xdc && tag <= 0xdf) return this.startTable(tag >= 0xde, this.unsigned(2 << (tag & 1)))
    if (tag < 0x80 || tag >= 0xe0) lua.pushNumber((tag << 24) >> 24)
    else if (tag < 0xc0) this.string(tag & 0x1f)
    else if (tag === 0xc0) lua.pushNil()
    else if (tag === 0xc2 || tag === 0xc3) lua.pushBoolean(tag === 0xc3)
    else if (tag >= 0xca && tag <= 0xd3) lua.pushNumber(this.number(tag))
    else if (tag >= 0xd9 && tag <= 0xdb) this.string(this.unsigned(1 << (tag - 0xd9)))
    else throw new LuaError('Bad data format in input.')
    return null
  }

  /** Advances by `size` bytes and returns the previous position. */
  private take(size: number): number {
    if (size > this.length - this.at) throw new LuaError('Missing bytes in input.')
    this.at += size
    return this.at - size
  }

  private unsigned(size: number): number {
    const data = this.data()
    let value = 0
    for (let at = this.take(size); at < this.at; at++) value = value * 256 + data[at]!
    return value
  }

  private number(tag: number): number {
    if (tag >= 0xcc && tag <= 0xce) return this.unsigned(1 << (tag - 0xcc))
    if (tag >= 0xd0 && tag <= 0xd2) {
      const unused = 32 - (8 << (tag - 0xd0))
      return (this.unsigned(1 << (tag - 0xd0)) << unused) >> unused
    }
    float.setUint32(0, this.unsigned(4))
    if (tag === 0xca) return float.getFloat32(0)
    float.setUint32(4, this.unsigned(4))
    // As in Redis, an unsigned integer of 2^63 or more becomes negative.
    return tag === 0xcb ? float.getFloat64(0) : float.getInt32(0) * 2 ** 32 + float.getUint32(4)
  }

  private string(length: number): void {
    this.lua.pushPart(this.data(), this.take(length), length)
  }

  private startTable(isMap: boolean, count: number): OpenTable {
    this.lua.pushTable()
    return { isMap, items: isMap ? 2 * count : count, stored: 0 }
  }

  /** Pops an item into its table, unless it is a key, and returns whether another follows. */
  private finishItem(table: OpenTable): boolean {
    table.stored++
    if (!table.isMap) this.lua.setItem(table.stored)
    else if (table.stored % 2 === 0) this.lua.setPair()
    return table.stored < table.items
  }
}

/** With a limit or an offset, the first result is the next offset, or -1 at the end. */
function unpack(lua: Lua, limit: number, offset: number): number {
  const input = new Unpacker(lua)
  const { length } = input
  if (offset < 0 || limit < 0)
    throw new LuaError(`Invalid request to unpack with offset of ${offset} and limit of ${length}.`)
  if (offset > length) throw new LuaError(`Start offset ${offset} greater than input length ${length}.`)
  const isAll = limit === 0 && offset === 0
  lua.top = 1
  input.at = offset
  for (let count = 0; input.at < length && (isAll || count < limit); count++) input.value()
  if (!isAll) {
    lua.pushNumber(input.at === length ? -1 : input.at)
    lua.c.lua_insert(lua.state, 2)
  }
  return lua.top - 1
}

export const cmsgpack: Library = {
  pack,
  unpack: lua => unpack(lua, 0, 0),
  unpack_one: lua => unpack(lua, 1, lua.integer(2, 0)),
  unpack_limit: lua => unpack(lua, lua.integer(2), lua.integer(3, 0)),
}
