/**
 * Replacements for functions of Lua's standard library: those that Redis changes, and those in which the interpreter's
 * 32-bit integers would show. Most adjust their arguments and call the original, which is their second upvalue.
 */
import { costs } from './budget.ts'
import { firstUpvalueIndex, luaTypes, registryIndex } from './c-api.ts'
import { type HostFunction, type Library, type Lua, LuaError } from './lua.ts'
import { toInt64, toUint64 } from './numbers.ts'
import { Output } from './output.ts'
import { fault } from './vm.ts'

/** Calls the original in this function's frame, so that its errors have the right name and position. */
function original(lua: Lua): number {
  const index = lua.c.lua_tocfunction(lua.state, firstUpvalueIndex - 1)
  if (index <= 0 || index >= lua.firstHostFunction) fault()
  return lua.functionAt(index)(lua.state)
}

// --- Read-only tables: the registry maps each empty proxy to its contents (sandbox.ts) ---------------------------------

function pushContents(lua: Lua): boolean {
  if (lua.type(1) !== luaTypes.table) return false
  lua.pushCopy(1)
  lua.c.lua_rawget(lua.state, registryIndex)
  if (!lua.isAbsent(-1)) return true
  lua.pop()
  return false
}

const readOnlyMessage = 'Attempt to modify a readonly table'

export function rejectWrite(): never {
  throw new LuaError(readOnlyMessage)
}

function writing(lua: Lua): number {
  return pushContents(lua) ? lua.fail(readOnlyMessage) : original(lua)
}

function reading(lua: Lua): number {
  if (pushContents(lua)) lua.c.lua_replace(lua.state, 1)
  return original(lua)
}

// --- The base library --------------------------------------------------------------------------------------------------

/** As in Redis, the error of a failed command is caught as its message instead of as a table. */
function pcall(lua: Lua): number {
  const results = original(lua)
  if (lua.boolean(1) || lua.type(-1) !== luaTypes.table) return results
  lua.getField('err')
  if (lua.isText(-1)) lua.c.lua_replace(lua.state, -2)
  else lua.pop()
  return results
}

function tonumber(lua: Lua): number {
  const base = lua.integer(2, 10)
  if (base === 10 || base < 2 || base > 36) return original(lua)
  const text = lua.text(1)
  lua.spend(costs.number + text.length)
  const [, sign, number = ''] = /^[ \t-\r]*([+-]?)([\da-z]+)[ \t-\r]*(?:\0|$)/i.exec(text) ?? []
  const digits = base === 16 ? number.replace(/^0x/i, '') : number
  let value = 0n
  let isValid = digits !== ''
  for (let i = 0; i < digits.length && isValid; i++) {
    lua.spend(costs.value)
    const digit = Number.parseInt(digits[i]!, base)
    isValid = !Number.isNaN(digit)
    if (isValid && value < 2n ** 64n) value = value * BigInt(base) + BigInt(digit)
  }
  if (!isValid) lua.pushNil()
  else
    lua.pushNumber(value >= 2n ** 64n ? 2 ** 64 : Number(BigInt.asUintN(64, sign === '-' ? -value : value)))
  return 1
}

function loaded(lua: Lua, isCompiled: boolean): number {
  if (isCompiled) return 1
  lua.pushNil()
  lua.c.lua_insert(lua.state, -2)
  return 2
}

function loadstring(lua: Lua): number {
  return loaded(lua, lua.load(lua.string(1), lua.text(lua.isAbsent(2) ? 1 : 2)))
}

/** Collects all chunks first, so that `Lua.load` can reject bytecode. */
function load(lua: Lua): number {
  if (lua.type(1) !== luaTypes.function) throw new LuaError(`function expected, got ${lua.typeName(1)}`, 1)
  const name = lua.isAbsent(2) ? '=(load)' : lua.text(2)
  const source = new Output(lua)
  for (let length = -1; source.length > length; lua.pop()) {
    length = source.length
    lua.pushCopy(1)
    if (lua.c.lua_pcall(lua.state, 0, 1, 0) !== 0) return loaded(lua, false)
    if (lua.isText(-1)) source.raw(lua.string(-1))
    else if (!lua.isAbsent(-1)) {
      lua.pushText('reader function must return a string')
      return loaded(lua, false)
    }
  }
  source.finish()
  return loaded(lua, lua.load(lua.string(-1), name))
}

/** The original computes the number of results in 32 bits, and would overrun the stack. */
function unpack(lua: Lua): number {
  if (!lua.isAbsent(2) && lua.type(1) === luaTypes.table) {
    const [first, last] = [int32At(lua, 2), lua.isAbsent(3) ? 0 : int32At(lua, 3)]
    if (last - first > 2 ** 30) throw new LuaError('too many results to unpack')
  }
  return original(lua)
}

function int32At(lua: Lua, index: number): number {
  const value = Math.trunc(lua.number(index))
  return Math.abs(value) < 2 ** 31 ? value : -(2 ** 31)
}

// --- Strings -----------------------------------------------------------------------------------------------------------

const conversion = /%(?:%|([-+ #0]{0,5})(\d{0,2})(?:\.(\d{0,2}))?(.?))/gs

/** Formats the integers that do not fit in 32 bits here, and passes them to the original as strings. */
function format(lua: Lua): number {
  const { top } = lua
  const isWide = (index: number) =>
    lua.isNumeric(index) && !(lua.number(index) >= 0 && lua.number(index) < 2 ** 31)
  let index = 2
  while (index <= top && !isWide(index)) index++
  lua.spend(costs.value * index)
  if (index > top) return original(lua)
  index = 1
  const text = lua.text(1)
  lua.spend(text.length)
  const rewritten = text.replace(
    conversion,
    (all, flags = '', width = '', precision?: string, kind = '%') => {
      lua.spend(costs.number)
      if (all === '%%' || ++index > top || !/[diouxX]/.test(kind) || !isWide(index)) return all
      lua.pushText(formatInteger(lua.number(index), kind, flags, Number(width), precision))
      lua.c.lua_replace(lua.state, index)
      return '%s'
    },
  )
  lua.pushText(rewritten)
  lua.c.lua_replace(lua.state, 1)
  return original(lua)
}

function formatInteger(
  number: number,
  kind: string,
  flags: string,
  width: number,
  precision?: string,
): string {
  const isSigned = kind === 'd' || kind === 'i'
  const value = isSigned ? toInt64(number) : toUint64(number)
  const radix = kind === 'o' ? 8 : kind === 'x' || kind === 'X' ? 16 : 10
  const magnitude = value === 0n ? '' : (value < 0n ? -value : value).toString(radix)
  let digits = magnitude.padStart(precision === undefined ? 1 : Number(precision), '0')
  let prefix = ''
  if (isSigned) prefix = value < 0n ? '-' : flags.includes('+') ? '+' : flags.includes(' ') ? ' ' : ''
  else if (flags.includes('#') && radix === 16 && value !== 0n) prefix = '0x'
  else if (flags.includes('#') && radix === 8 && !digits.startsWith('0')) prefix = '0'
  if (flags.includes('0') && !flags.includes('-') && precision === undefined)
    digits = digits.padStart(width - prefix.length, '0')
  const text = kind === 'X' ? (prefix + digits).toUpperCase() : prefix + digits
  return flags.includes('-') ? text.padEnd(width) : text.padStart(width)
}

/** Defines a function whose arguments `first` to `last` are positions. Larger ones are beyond any string anyway. */
const withPositions =
  (first: number, last: number): HostFunction =>
  lua => {
    for (let index = first; index <= last; index++) {
      const position = lua.c.lua_tonumber(lua.state, index)
      if (!(Math.abs(position) > 2 ** 30 && Math.abs(position) < 2 ** 63)) continue
      lua.pushNumber(Math.sign(position) * 2 ** 30)
      lua.c.lua_replace(lua.state, index)
    }
    return original(lua)
  }

// --- Random numbers: POSIX `lrand48`, so that a seed gives the same sequence as in Redis --------------------------------

/** The generator's state, or the source of its seed until the first number is drawn. */
let randomState: bigint | (() => number) = 0n

/** Must be called before each run. */
export function seedRandom(seed: () => number): void {
  randomState = seed
}

/** Returns a function that restores the generator after other runs have used it. */
export function saveRandom(): () => void {
  const saved = randomState
  return () => {
    randomState = saved
  }
}

function random(lua: Lua): number {
  const { top } = lua
  lua.spend(costs.value)
  if (typeof randomState === 'function') randomState = (BigInt(randomState() >>> 0) << 16n) | 0x330en
  randomState = BigInt.asUintN(48, randomState * 0x5deece66dn + 0xbn)
  const fraction = (Number(randomState >> 17n) % (2 ** 31 - 1)) / (2 ** 31 - 1)
  if (top > 2) throw new LuaError('wrong number of arguments')
  const [low, high] = top === 0 ? [0, 0] : [top === 2 ? lua.integer(1) : 1, lua.integer(top)]
  if (low > high) throw new LuaError('interval is empty', top)
  lua.pushNumber(top === 0 ? fraction : Math.floor(fraction * (high - low + 1)) + low)
  return 1
}

function randomseed(lua: Lua): number {
  const seed = lua.integer(1)
  seedRandom(() => seed)
  return 0
}

/** By the name of the library. */
export const replacements: Readonly<Record<string, Library>> = {
  _G: {
    pcall,
    tonumber,
    load,
    loadstring,
    unpack,
    pairs: reading,
    rawget: reading,
    rawset: writing,
    setmetatable: writing,
  },
  string: { format, sub: withPositions(2, 3), byte: withPositions(2, 3) },
  math: { random, randomseed },
}
