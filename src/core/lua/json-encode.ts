/** `cjson.encode`. The messages are those of Lua CJSON, including their spelling. */
import { costs, luaLimits } from './budget.ts'
import { luaTypes } from './c-api.ts'
import { type Lua, LuaError } from './lua.ts'
import { formatGeneral } from './numbers.ts'
import { Output } from './output.ts'

export interface EncodeSettings {
  /** Whether an excessively sparse array becomes an object instead of an error. */
  readonly sparseConvert: number
  readonly sparseRatio: number
  readonly sparseSafe: number
  readonly encodeDepthMax: number
  readonly precision: number
  /** NaN and infinities are errors (0), are written as they are (1) or become null (2). */
  readonly encodeInvalid: number
}

const shortEscapes: Readonly<Record<string, string>> = {
  '"': '"',
  '\\': '\\',
  '/': '/',
  '\b': 'b',
  '\f': 'f',
  '\n': 'n',
  '\r': 'r',
  '\t': 't',
}

const escapes = Array.from({ length: 256 }, (_, byte) => {
  const short = shortEscapes[String.fromCharCode(byte)]
  if (short !== undefined) return `\\${short}`
  return byte < 0x20 || byte === 0x7f ? `\\u${byte.toString(16).padStart(4, '0')}` : null
})

/** A table that is partly written. */
interface OpenTable {
  /** The number of items in an array, or 0 for an object. */
  readonly length: number
  written: number
}

export class JsonEncoder {
  private readonly lua: Lua
  private readonly settings: EncodeSettings
  readonly output: Output

  constructor(lua: Lua, settings: EncodeSettings) {
    this.lua = lua
    this.settings = settings
    this.output = new Output(lua)
  }

  /** Writes the value on top of the stack. It does not recurse, so that it needs little host stack (vm.ts). */
  encode(): void {
    const { lua } = this
    const open: OpenTable[] = []
    for (;;) {
      lua.spend(costs.value)
      const type = lua.type(-1)
      if (type === luaTypes.table) open.push(this.startTable(open.length + 1))
      else {
        this.scalar(type)
        if (open.length === 0) return
        lua.pop()
      }
      while (!this.startItem(open.at(-1)!)) {
        open.pop()
        if (open.length === 0) return
        lua.pop()
      }
    }
  }

  private scalar(type: number): void {
    const { lua, output } = this
    if (type === luaTypes.string) this.string(-1)
    else if (type === luaTypes.number) this.number(-1)
    else if (type === luaTypes.boolean) output.text(String(lua.boolean(-1)))
    else if (type === luaTypes.nil || type === luaTypes.lightUserdata) output.text('null')
    else this.reject(-1, 'type not supported')
  }

  private reject(index: number, reason: string): never {
    throw new LuaError(`Cannot serialise ${this.lua.typeName(index)}: ${reason}`)
  }

  private string(index: number): void {
    const { lua, output } = this
    const bytes = lua.string(index)
    lua.spend(bytes.length)
    output.text('"')
    for (let i = 0; i < bytes.length; i++) {
      const escaped = escapes[bytes[i]!]!
      if (escaped === null) output.byte(bytes[i]!)
      else output.text(escaped)
    }
    output.text('"')
  }

  private number(index: number): void {
    const { encodeInvalid, precision } = this.settings
    const value = this.lua.number(index)
    this.lua.spend(value === (value | 0) && precision >= 10 ? costs.value : 2 * costs.number)
    if (Number.isFinite(value) || encodeInvalid === 1) this.output.text(formatGeneral(value, precision))
    else if (encodeInvalid === 2) this.output.text('null')
    else this.reject(index, 'must not be NaN or Inf')
  }

  private startTable(depth: number): OpenTable {
    const { lua, output } = this
    if (depth > Math.min(this.settings.encodeDepthMax, luaLimits.nestingMax) || !lua.reserve(3))
      throw new LuaError(`Cannot serialise, excessive nesting (${depth})`)
    const length = this.arrayLength()
    output.text(length > 0 ? '[' : '{')
    if (length === 0) lua.pushNil()
    return { length, written: 0 }
  }

  /** Pushes the table's next value and writes what precedes it. At the end, closes the table and returns false. */
  private startItem(table: OpenTable): boolean {
    const { lua, output } = this
    const isArray = table.length > 0
    if (isArray ? table.written === table.length : !lua.next()) {
      output.text(isArray ? ']' : '}')
      return false
    }
    if (table.written++ > 0) output.text(',')
    if (isArray) lua.getItem(-1, table.written)
    else this.key()
    return true
  }

  private key(): void {
    const { lua, output } = this
    if (lua.type(-2) === luaTypes.string) this.string(-2)
    else if (lua.type(-2) === luaTypes.number) {
      output.text('"')
      this.number(-2)
      output.text('"')
    } else this.reject(-2, 'table key must be a number or string')
    output.text(':')
  }

  /** Returns 0 for a table that is written as an object. */
  private arrayLength(): number {
    const { lua } = this
    const { sparseConvert, sparseRatio, sparseSafe } = this.settings
    let count = 0
    let highest = 0
    for (lua.pushNil(); lua.next(); lua.pop()) {
      const key = lua.type(-2) === luaTypes.number ? lua.number(-2) : 0
      // As in Redis, an index beyond 32 bits makes the table an object.
      if (!Number.isInteger(key) || key < 1 || key >= 2 ** 31) {
        lua.pop(2)
        return 0
      }
      highest = Math.max(highest, key)
      count++
    }
    if (sparseRatio === 0 || highest <= count * sparseRatio || highest <= sparseSafe) return highest
    return sparseConvert === 1 ? 0 : this.reject(-1, 'excessively sparse array')
  }
}
