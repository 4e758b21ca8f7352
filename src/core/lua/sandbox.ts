/**
 * Builds the environment of scripts: the libraries that Redis offers, read-only, and nothing that reaches the host.
 *
 * The read-only tables exist for compatibility, because Redis rejects such writes. Isolation does not depend on them:
 * whatever a run changes is overwritten before the next one (vm.ts).
 */
import { assert } from '../../base/lib/assert.ts'
import { fromLatin1 } from '../../base/lib/bytes.ts'
import { bit } from './bit.ts'
import { luaLimits } from './budget.ts'
import { globalsIndex, type Pointer, registryIndex } from './c-api.ts'
import { cjson, pushCjson } from './cjson.ts'
import { cmsgpack } from './cmsgpack.ts'
import { type HostFunction, type Library, Lua, LuaError, registry } from './lua.ts'
import { rejectWrite, replacements } from './standard.ts'
import { struct } from './struct.ts'
import type { SavedMemory, Variant } from './vm.ts'

/**
 * `newproxy` is removed because it is the only source of finalizers. Without them, no Lua code runs inside an allocation,
 * and so none runs on top of a host function's recursion.
 */
const removed = 'io os debug package require module dofile loadfile print newproxy'

const prelude = `
local registry, rejectWrite, rejectRead = ...
local globals, setmetatable, pairs, type = _G, setmetatable, pairs, type
for name in ('${removed}'):gmatch('%S+') do globals[name] = nil end
registry._LOADED = nil
registry[${registry.nan}] = 0 / 0
local hidden = setmetatable({}, { __newindex = rejectWrite })
local function readOnly(contents)
  local proxy = setmetatable({}, { __index = contents, __newindex = rejectWrite, __metatable = hidden })
  registry[proxy] = contents
  return proxy
end
for name, value in pairs(globals) do
  if type(value) == 'table' then globals[name] = readOnly(value) end
end
setmetatable(globals, { __index = rejectRead })
registry[${registry.globals}] = globals
return globals._G
`

function rejectRead(lua: Lua): never {
  if (!lua.isText(2))
    throw new LuaError('Second argument to luaProtectedTableError must be a string or number')
  throw new LuaError(`Script attempted to access nonexistent global variable '${lua.text(2)}'`)
}

export interface Additions {
  readonly libraries: Readonly<Record<string, Library>>
  /** Lua code that runs before the tables become read-only. */
  readonly setup: string
  /** Other functions that the caller will push. */
  readonly functions: readonly HostFunction[]
}

export interface Sandbox {
  readonly lua: Lua
  readonly saved: SavedMemory
  /** The main thread in that memory. */
  readonly state: Pointer
}

export function createSandbox(additions: Additions, variant: Variant): Sandbox {
  const libraries = { bit, cmsgpack, struct, ...additions.libraries }
  const all = [cjson, ...Object.values(libraries), ...Object.values(replacements)].flatMap(Object.values)
  const lua = new Lua(
    [...new Set<HostFunction>([...all, rejectWrite, rejectRead, ...additions.functions])],
    variant,
  )
  return lua.run(lua.blank, { steps: luaLimits.stepsMax }, () => {
    const { c } = lua
    c.__wasm_call_ctors()
    const state = c.luaL_newstate()
    lua.state = state
    c.luaL_openlibs(state)
    lua.pushCopy(globalsIndex)
    for (const [name, library] of Object.entries(replacements)) replace(lua, name, library)
    for (const [name, library] of Object.entries(libraries)) add(lua, name, library)
    pushCjson(lua)
    c.lua_replace(state, -2)
    lua.setField('cjson')
    lua.pop()
    const source = `${additions.setup}\n${prelude}`
    assert(lua.load(fromLatin1(source), '=prelude'), 'the prelude compiles')
    lua.pushCopy(registryIndex)
    lua.pushFunction(rejectWrite)
    lua.pushFunction(rejectRead)
    c.lua_call(state, 3, 1)
    c.lua_replace(state, globalsIndex)
    collectGarbage(lua)
    return { lua, saved: lua.capture(), state }
  })
}

export function collectGarbage(lua: Lua): void {
  lua.c.lua_gc(lua.state, 2, 0)
}

/** A replacement has the original's upvalue first, where the original looks for it, and then the original. */
function replace(lua: Lua, libraryName: string, library: Library): void {
  lua.getField(libraryName)
  for (const [name, run] of Object.entries(library)) {
    lua.getField(name)
    if (lua.c.lua_getupvalue(lua.state, -1, 1) === 0) lua.pushNil()
    lua.c.lua_insert(lua.state, -2)
    lua.pushFunction(run, 2)
    lua.setField(name)
  }
  lua.pop()
}

function add(lua: Lua, libraryName: string, library: Library): void {
  lua.pushTable()
  for (const [name, run] of Object.entries(library)) {
    lua.pushFunction(run)
    lua.setField(name)
  }
  lua.setField(libraryName)
}
