/**
 * The `cjson` library (Lua CJSON 2.1, as Redis has it). Each instance keeps its settings in a Lua table, the upvalue of
 * its functions, so they last for one run.
 */
import { firstUpvalueIndex, luaTypes } from './c-api.ts'
import { JsonDecoder } from './json-decode.ts'
import { JsonEncoder } from './json-encode.ts'
import { type HostFunction, type Library, type Lua, LuaError } from './lua.ts'

const defaults = {
  sparseConvert: 0,
  sparseRatio: 2,
  sparseSafe: 10,
  encodeDepthMax: 1_000,
  decodeDepthMax: 1_000,
  precision: 14,
  keepBuffer: 1,
  encodeInvalid: 0,
  decodeInvalid: 1,
}
type Settings = typeof defaults
type Setting = keyof Settings
const names = Object.keys(defaults) as Setting[]

/** The table is empty until a setting is changed, and then lists all of them in the order of `names`. */
function settingsOf(lua: Lua): Settings {
  let settings = defaults
  for (const [i, name] of names.entries()) {
    lua.getItem(firstUpvalueIndex, i + 1)
    const value = lua.isAbsent(-1) ? null : lua.number(-1)
    lua.pop()
    if (value === null) break
    settings = { ...settings, [name]: value }
  }
  if (settings !== defaults) lua.spend(500)
  return settings
}

/** An option is one of some words, or an integer in a range. */
type Option =
  | readonly [name: Setting, words: readonly string[]]
  | readonly [name: Setting, min: number, max: number]

const onOff = ['off', 'on']
const intMax = 2 ** 31 - 1

/** Defines a function that sets the options that it is given, and returns all of them. */
const configuring =
  (...options: readonly Option[]): HostFunction =>
  lua => {
    if (lua.top > options.length) throw new LuaError('found too many arguments', options.length + 1)
    lua.top = options.length
    const settings = { ...settingsOf(lua) }
    for (const [i, option] of options.entries()) {
      if (!lua.isAbsent(i + 1)) settings[option[0]] = optionAt(lua, i + 1, option)
      const value = settings[option[0]]
      if (option.length === 3) lua.pushNumber(value)
      else if (value < 2) lua.pushBoolean(value === 1)
      else lua.pushText(option[1][value] ?? '')
    }
    lua.pushCopy(firstUpvalueIndex)
    for (const [i, name] of names.entries()) {
      lua.pushNumber(settings[name])
      lua.setItem(i + 1)
    }
    lua.pop()
    return options.length
  }

function optionAt(lua: Lua, index: number, option: Option): number {
  if (option.length === 3) {
    const [, min, max] = option
    const value = lua.integer(index)
    if (value < min || value > max) throw new LuaError(`expected integer between ${min} and ${max}`, 1)
    return value
  }
  if (lua.type(index) === luaTypes.boolean) return lua.boolean(index) ? 1 : 0
  const word = lua.text(index)
  if (!option[1].includes(word)) throw new LuaError(`invalid option '${word}'`, index)
  return option[1].indexOf(word)
}

function checkOneArgument(lua: Lua): void {
  if (lua.top !== 1) throw new LuaError('expected 1 argument', 1)
}

export const cjson: Library = {
  encode(lua) {
    checkOneArgument(lua)
    const encoder = new JsonEncoder(lua, settingsOf(lua))
    encoder.encode()
    return encoder.output.finish()
  },
  decode(lua) {
    checkOneArgument(lua)
    new JsonDecoder(lua, settingsOf(lua), lua.text(1)).decode()
    return 1
  },
  encode_sparse_array: configuring(
    ['sparseConvert', onOff],
    ['sparseRatio', 0, intMax],
    ['sparseSafe', 0, intMax],
  ),
  encode_max_depth: configuring(['encodeDepthMax', 1, intMax]),
  decode_max_depth: configuring(['decodeDepthMax', 1, intMax]),
  encode_number_precision: configuring(['precision', 1, 14]),
  encode_keep_buffer: configuring(['keepBuffer', onOff]),
  encode_invalid_numbers: configuring(['encodeInvalid', [...onOff, 'null']]),
  decode_invalid_numbers: configuring(['decodeInvalid', onOff]),
  new: pushCjson,
}

/** Pushes a new instance of the library. */
export function pushCjson(lua: Lua): number {
  lua.pushTable()
  const settings = lua.top
  lua.pushTable()
  for (const [name, run] of Object.entries(cjson)) {
    lua.pushCopy(settings)
    lua.pushFunction(run, 1)
    lua.setField(name)
  }
  lua.c.lua_pushlightuserdata(lua.state, 0)
  lua.setField('null')
  lua.pushText('cjson')
  lua.setField('_NAME')
  lua.pushText('2.1.0')
  lua.setField('_VERSION')
  return 1
}
