/** Lua's stack as host functions use it. Strings are bytes, or latin1 strings with one character per byte. */
import { type Bytes, latin1Of, onHeapBytesMax, writeLatin1 } from '../../base/lib/bytes.ts'
import { costs, LimitExceeded } from './budget.ts'
import { luaTypes, type Pointer, registryIndex } from './c-api.ts'
import { fault, scratch, type Variant, Vm } from './vm.ts'

/** Takes its arguments from the stack, pushes its results and returns their number. */
export type HostFunction = (lua: Lua) => number
export type Library = Readonly<Record<string, HostFunction>>

/**
 * A Lua error that a host function raises. It leaves the function before Lua sees it, so an error handler never runs on
 * top of a library's recursion. `argument` is the position of a bad argument. Without a message, the error is the value
 * on top of the stack.
 */
export class LuaError {
  readonly message: string | null
  readonly argument: number | null

  constructor(message: string | null, argument: number | null = null) {
    this.message = message
    this.argument = argument
  }
}

/** Keys in Lua's registry. */
export const registry = { nan: 1, globals: 2 } as const

/**
 * The layout of Lua's structures in the build that vm.ts loads, in words. Reading the stack directly saves two calls into the
 * module for each argument of a command.
 */
const layout = {
  stateTop: 2,
  stateBase: 3,
  stateCalls: 13,
  value: 4,
  valueType: 2,
  stringLength: 3,
  string: 4,
} as const

const lengthPointer = scratch.start
const debugRecord = scratch.start + 8
const shortText = scratch.start + 128
const buffer = scratch.start + 512
const bufferBytes = scratch.bytes - 512
const typeNames = 'nil boolean userdata number string table function userdata thread'.split(' ')

export class Lua extends Vm {
  private readonly indexes: ReadonlyMap<HostFunction, number>

  constructor(functions: readonly HostFunction[], variant: Variant) {
    super(
      functions.map(each => (state: Pointer) => this.enter(each, state)),
      variant,
    )
    this.indexes = new Map(functions.map((each, i) => [each, this.firstHostFunction + i]))
  }

  private enter(run: HostFunction, state: Pointer): number {
    const outer = this.state
    this.state = state
    this.spend(costs.hostCall)
    try {
      const results = run(this)
      this.state = outer
      return results
    } catch (error) {
      if (!(error instanceof LuaError)) throw error
      return this.raise(error)
    }
  }

  private raise({ message, argument }: LuaError): never {
    const { c, state } = this
    this.spend(costs.unwind)
    if (message === null) return c.lua_error(state)
    this.top = 0
    if (argument !== null) return c.luaL_argerror(state, argument, this.cString(message))
    c.luaL_where(state, 1)
    this.pushText(message)
    c.lua_concat(state, 2)
    return c.lua_error(state)
  }

  /** Raises an error without a position, as the interpreter does inside a C function. */
  fail(message: string): never {
    this.pushText(message)
    throw new LuaError(null)
  }

  /** Whether the running host function can yield: no C function, such as `pcall`, lies between it and `lua_resume`. */
  get mayYield(): boolean {
    // The word holds `nCcalls` and `baseCcalls`.
    const calls = this.word(this.state, layout.stateCalls)
    return (calls & 0xffff) <= calls >>> 16
  }

  get top(): number {
    return (this.word(this.state, layout.stateTop) - this.word(this.state, layout.stateBase)) >> 4
  }

  set top(index: number) {
    this.c.lua_settop(this.state, index)
  }

  pop(count = 1): void {
    this.c.lua_settop(this.state, -count - 1)
  }

  /** Returns false if the stack cannot hold that many more values. */
  reserve(slots: number): boolean {
    return this.c.lua_checkstack(this.state, slots) !== 0
  }

  // --- Reading values -------------------------------------------------------------------------------------------------

  type(index: number): number {
    const value = this.valueAt(index)
    return value === 0 ? this.c.lua_type(this.state, index) : this.word(value, layout.valueType)
  }

  /** Returns the address of a value, or 0 if the index is not a position on the stack. */
  private valueAt(index: number): Pointer {
    const base = this.word(this.state, layout.stateBase)
    const top = this.word(this.state, layout.stateTop)
    const value = index > 0 ? base + 4 * layout.value * (index - 1) : top + 4 * layout.value * index
    return index > registryIndex && value >= base && value < top ? value : 0
  }

  private word(structure: Pointer, offset: number): number {
    return this.words[(structure >>> 2) + offset] ?? fault()
  }

  typeName(index: number): string {
    return typeNames[this.type(index)] ?? 'no value'
  }

  isAbsent(index: number): boolean {
    return this.type(index) <= luaTypes.nil
  }

  /** Whether the value is a string or a number, which Lua converts to a string. */
  isText(index: number): boolean {
    const type = this.type(index)
    return type === luaTypes.string || type === luaTypes.number
  }

  isNumeric(index: number): boolean {
    return this.c.lua_isnumber(this.state, index) !== 0
  }

  boolean(index: number): boolean {
    return this.c.lua_toboolean(this.state, index) !== 0
  }

  /** Like the readers below, raises Lua's error for an argument of the wrong type. */
  number(index: number): number {
    return this.c.luaL_checknumber(this.state, index)
  }

  integer(index: number, absent?: number): number {
    return absent !== undefined && this.isAbsent(index) ? absent : Math.trunc(this.number(index)) || 0
  }

  text(index: number): string {
    const from = this.locate(index)
    this.spendOnCopy(this.length)
    return latin1Of(this.bytes, from, from + this.length)
  }

  /** Returns a copy of a string. */
  string(index: number): Bytes {
    const from = this.locate(index)
    const { bytes, length } = this
    this.spendOnCopy(length)
    if (length > onHeapBytesMax) return bytes.slice(from, from + length)
    const copy = new Uint8Array(length)
    for (let i = 0; i < length; i++) copy[i] = bytes[from + i]!
    return copy
  }

  /** Gives access to a string that stays on the stack, without copying it. A view is valid until the next push. */
  view(index: number): () => Bytes {
    const from = this.locate(index)
    const { length } = this
    let view = this.bytes.subarray(from, from + length)
    return () => {
      // Growing the memory empties its views.
      if (view.length !== length) view = this.bytes.subarray(from, from + length)
      return view
    }
  }

  private locate(index: number): Pointer {
    const value = this.valueAt(index)
    let from: Pointer
    if (value !== 0 && this.word(value, layout.valueType) === luaTypes.string) {
      const string = this.word(value, 0)
      this.words[lengthPointer >> 2] = this.word(string, layout.stringLength)
      from = string + 4 * layout.string
    } else from = this.c.luaL_checklstring(this.state, index, lengthPointer) >>> 0
    if (from + this.length > this.bytes.length) fault()
    this.spend(costs.value)
    return from
  }

  /** The length of the string that was located last. */
  private get length(): number {
    return this.words[lengthPointer >> 2]!
  }

  // --- Pushing values -------------------------------------------------------------------------------------------------

  pushNil(): void {
    this.c.lua_pushnil(this.state)
  }

  pushCopy(index: number): void {
    this.c.lua_pushvalue(this.state, index)
  }

  pushBoolean(value: boolean): void {
    this.c.lua_pushboolean(this.state, value ? 1 : 0)
  }

  pushNumber(value: number): void {
    // The bits of a JavaScript NaN are unspecified.
    if (Number.isNaN(value)) this.getItem(registryIndex, registry.nan)
    else this.c.lua_pushnumber(this.state, value)
  }

  pushString(value: Bytes): void {
    const at = this.allocate(value.length)
    const { bytes } = this
    if (value.length > onHeapBytesMax) bytes.set(value, at)
    else for (let i = 0; i < value.length; i++) bytes[at + i] = value[i]!
    this.pushAllocated(at, value.length)
  }

  /** Pushes part of a string that `view` returned. */
  pushPart(view: Bytes, from: number, length: number): void {
    this.spend(costs.value)
    this.c.lua_pushlstring(this.state, view.byteOffset + from, length)
  }

  pushText(value: string): void {
    const at = this.allocate(value.length)
    this.spend(value.length >> 1)
    writeLatin1(value, this.bytes, at)
    this.pushAllocated(at, value.length)
  }

  private allocate(length: number): Pointer {
    this.spend(costs.value)
    if (length <= bufferBytes) return buffer
    this.spendOnCopy(length)
    const at = this.c.malloc(length) >>> 0
    if (at === 0 || at + length > this.bytes.length) throw new LimitExceeded('memory')
    return at
  }

  private pushAllocated(at: Pointer, length: number): void {
    this.c.lua_pushlstring(this.state, at, length)
    if (at !== buffer) this.c.free(at)
  }

  /** Pops `upvalues` values into the closure. */
  pushFunction(run: HostFunction, upvalues = 0): void {
    this.c.lua_pushcclosure(this.state, this.indexes.get(run)!, upvalues)
  }

  // --- Tables, without metamethods ------------------------------------------------------------------------------------

  pushTable(items = 0, fields = 0): void {
    this.spend(costs.value)
    this.c.lua_createtable(this.state, items, fields)
  }

  /** Pushes a field of the table on top of the stack, and returns its type. */
  getField(name: string): number {
    this.pushText(name)
    this.c.lua_rawget(this.state, -2)
    return this.type(-1)
  }

  /** Pops a value into the table below it. */
  setField(name: string): void {
    this.pushText(name)
    this.c.lua_insert(this.state, -2)
    this.setPair()
  }

  /** Pops a key and a value into the table below them. */
  setPair(): void {
    const type = this.type(-2)
    if (type === luaTypes.nil) this.fail('table index is nil')
    if (type === luaTypes.number && Number.isNaN(this.number(-2))) this.fail('table index is NaN')
    this.c.lua_rawset(this.state, -3)
  }

  getItem(table: number, position: number): void {
    this.c.lua_rawgeti(this.state, table, position)
  }

  /** Pops a value into the table below it. */
  setItem(position: number): void {
    this.c.lua_rawseti(this.state, -2, position)
  }

  /** Replaces the key on top of the stack with the next key and value of the table below it, if there is one. */
  next(): boolean {
    this.spend(costs.value)
    return this.c.lua_next(this.state, -2) !== 0
  }

  // --- Code -----------------------------------------------------------------------------------------------------------

  /** Pushes the compiled source, or else an error message and returns false. */
  load(source: Bytes, name: string): boolean {
    const at = this.allocate(1 + source.length)
    // Lua trusts bytecode, which it recognizes by the first byte. After a space, it is a syntax error.
    this.bytes[at] = 0x20
    this.bytes.set(source, at + 1)
    const status = this.c.luaL_loadbuffer(this.state, at, 1 + source.length, this.cString(name))
    if (at !== buffer) this.c.free(at)
    return status === 0
  }

  /** Returns the source name and line of the function at a level of the call stack. A C function has line -1. */
  frameAt(level: number): { readonly source: string; readonly line: number } | null {
    const { c, state } = this
    if (c.lua_getstack(state, level, debugRecord) === 0) return null
    c.lua_getinfo(state, this.cString('Sl'), debugRecord)
    const [from = 0, line = 0] = this.words.subarray((debugRecord >> 2) + 4)
    const name = this.bytes.subarray(from, from + 256)
    const end = name.indexOf(0)
    return { source: latin1Of(name, 0, end === -1 ? name.length : end), line: line | 0 }
  }

  /** The result is valid until the next call. A long text is truncated. */
  private cString(text: string): Pointer {
    this.bytes[writeLatin1(text.slice(0, buffer - shortText - 1), this.bytes, shortText)] = 0
    return shortText
  }
}
