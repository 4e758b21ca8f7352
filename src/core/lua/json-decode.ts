/** `cjson.decode`. Like Lua CJSON, it accepts any bytes in strings, stops at a zero byte, and reads numbers as C does. */
import { fromUtf8, toLatin1 } from '../../base/lib/bytes.ts'
import { costs, luaLimits } from './budget.ts'
import { type Lua, LuaError } from './lua.ts'

export interface DecodeSettings {
  readonly decodeDepthMax: number
  /** Whether to accept hexadecimal numbers, leading zeros, a plus sign, NaN and infinities. */
  readonly decodeInvalid: number
}

const punctuation: Readonly<Record<string, string>> = {
  '{': 'T_OBJ_BEGIN',
  '}': 'T_OBJ_END',
  '[': 'T_ARR_BEGIN',
  ']': 'T_ARR_END',
  ',': 'T_COMMA',
  ':': 'T_COLON',
}
const unescaped: Readonly<Record<string, string>> = {
  '"': '"',
  '\\': '\\',
  '/': '/',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
}

const space = /[ \t\n\r]*/y
const plainText = /[^"\\\0]*/y
const literal = /true|false|null/y
const unicodeEscape =
  /\\u(?:[dD][89abAB][\da-fA-F]{2}\\u[dD][c-fC-F][\da-fA-F]{2}|(?![dD][89a-fA-F])[\da-fA-F]{4})/y
const invalidNumber = /\+|-?(?:0[x\d]|inf|nan)/iy
const hexadecimal = /[+-]?0x(?:[\da-f]+\.?[\da-f]*|\.[\da-f]+)(?:p[+-]?\d+)?/iy
const decimal = /[+-]?(?:(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?|inf(?:inity)?|nan)/iy

export class JsonDecoder {
  private readonly lua: Lua
  private readonly settings: DecodeSettings
  private readonly text: string
  private at = 0
  /** The current token: its name or a description of its error, its position and its value. */
  private token = ''
  private tokenAt = 0
  private scalar: string | number | boolean | null = null

  constructor(lua: Lua, settings: DecodeSettings, text: string) {
    this.lua = lua
    this.settings = settings
    this.text = text
  }

  /** Pushes the value of the whole text. */
  decode(): void {
    if (this.text.length >= 2 && this.text.slice(0, 2).includes('\0'))
      throw new LuaError('JSON parser does not support UTF-16 or UTF-32')
    this.lua.spend(this.text.length)
    this.advance()
    this.value()
    if (this.advance() !== 'T_END') this.reject('the end')
  }

  private reject(expected: string): never {
    throw new LuaError(`Expected ${expected} but found ${this.token} at character ${this.tokenAt + 1}`)
  }

  /** Pushes the value that starts at the current token. It does not recurse, so that it needs little host stack (vm.ts). */
  private value(): void {
    // For each unfinished table: the position of the current item in an array, or 0 in an object.
    const open: number[] = []
    for (;;) {
      if (open.at(-1) === 0) this.key()
      const isArray = this.token === 'T_ARR_BEGIN'
      if (!isArray && this.token !== 'T_OBJ_BEGIN') this.pushScalar()
      else if (this.startTable(isArray, open.length + 1)) {
        open.push(isArray ? 1 : 0)
        continue
      }
      while (open.length > 0 && !this.finishItem(open.at(-1)!)) open.pop()
      if (open.length === 0) return
      if (open.at(-1) !== 0) open.push(open.pop()! + 1)
    }
  }

  private pushScalar(): void {
    const { lua, token, scalar } = this
    if (token === 'T_STRING') lua.pushText(scalar as string)
    else if (token === 'T_NUMBER') lua.pushNumber(scalar as number)
    else if (token === 'T_BOOLEAN') lua.pushBoolean(scalar as boolean)
    else if (token === 'T_NULL') lua.c.lua_pushlightuserdata(lua.state, 0)
    else this.reject('value')
  }

  /** Pushes an empty table, and returns whether an item follows. */
  private startTable(isArray: boolean, depth: number): boolean {
    const { lua } = this
    if (depth > Math.min(this.settings.decodeDepthMax, luaLimits.nestingMax) || !lua.reserve(3))
      throw new LuaError(`Found too many nested data structures (${depth}) at character ${this.at}`)
    lua.pushTable()
    return this.advance() !== (isArray ? 'T_ARR_END' : 'T_OBJ_END')
  }

  /** Pops an item into its table, and returns whether another follows. */
  private finishItem(position: number): boolean {
    const isArray = position > 0
    if (isArray) this.lua.setItem(position)
    else this.lua.setPair()
    if (this.advance() === (isArray ? 'T_ARR_END' : 'T_OBJ_END')) return false
    if (this.token !== 'T_COMMA') this.reject(`comma or ${isArray ? 'array' : 'object'} end`)
    this.advance()
    return true
  }

  private key(): void {
    if (this.token !== 'T_STRING') this.reject('object key string')
    this.lua.pushText(this.scalar as string)
    if (this.advance() !== 'T_COLON') this.reject('colon')
    this.advance()
  }

  /** Consumes and returns the text that the pattern matches here. */
  private take(pattern: RegExp): string | null {
    const from = this.at
    pattern.lastIndex = from
    if (!pattern.test(this.text)) return null
    this.at = pattern.lastIndex
    return this.text.slice(from, this.at)
  }

  private advance(): string {
    this.lua.spend(costs.value)
    if (this.text.charCodeAt(this.at) <= 0x20) this.take(space)
    this.tokenAt = this.at
    this.token = this.scan()
    return this.token
  }

  private scan(): string {
    const char = this.text[this.at] ?? '\0'
    if (char === '\0') return 'T_END'
    if (char === '"') return this.string()
    const name = punctuation[char]
    if (name !== undefined) {
      this.at++
      return name
    }
    const word = this.take(literal)
    if (word === null) return this.number(char === '-' || (char >= '0' && char <= '9'))
    this.scalar = word === 'true'
    return word === 'null' ? 'T_NULL' : 'T_BOOLEAN'
  }

  private number(startsAsJson: boolean): string {
    this.lua.spend(costs.value)
    invalidNumber.lastIndex = this.at
    const isInvalid = invalidNumber.test(this.text)
    const isAccepted = isInvalid ? this.settings.decodeInvalid === 1 : startsAsJson
    if (!isAccepted) return startsAsJson ? 'invalid number' : 'invalid token'
    const text = (isInvalid ? this.take(hexadecimal) : null) ?? this.take(decimal)
    if (text === null) return 'invalid number'
    if (isInvalid) {
      // The interpreter's `strtod` knows these forms.
      this.lua.pushText(text)
      this.scalar = this.lua.c.lua_tonumber(this.lua.state, -1)
      this.lua.pop()
    } else this.scalar = Number(text)
    return 'T_NUMBER'
  }

  private string(): string {
    let value = ''
    for (this.at++; ; ) {
      value += this.take(plainText)
      const char = this.text[this.at]
      if (char === '"') break
      this.lua.spend(costs.value)
      const escaped = char === '\\' ? this.escape() : null
      if (escaped === null) {
        this.tokenAt = this.at
        if (char !== '\\') return 'unexpected end of string'
        return this.text[this.at + 1] === 'u' ? 'invalid unicode escape code' : 'invalid escape code'
      }
      value += escaped
    }
    this.at++
    this.scalar = value
    return 'T_STRING'
  }

  private escape(): string | null {
    const short = unescaped[this.text[this.at + 1] ?? '']
    if (short !== undefined) {
      this.at += 2
      return short
    }
    this.lua.spend(costs.number)
    const units = this.take(unicodeEscape)
    return units === null ? null : toLatin1(fromUtf8(JSON.parse(`"${units}"`) as string))
  }
}
