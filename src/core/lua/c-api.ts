/** The exports of the Lua module: the C API of Lua 5.1 (https://www.lua.org/manual/5.1/manual.html#3.7) and its runtime. */
import type { WasmGlobal, WasmMemory, WasmTable } from '../../base/lib/webassembly.ts'

/** An address in the module's memory. */
export type Pointer = number

export const luaTypes = {
  none: -1,
  nil: 0,
  boolean: 1,
  lightUserdata: 2,
  number: 3,
  string: 4,
  table: 5,
  function: 6,
} as const

/** The results of `lua_resume`. Higher ones are errors that no handler sees. */
export const luaStatus = { ok: 0, yielded: 1, failed: 2 } as const

export const registryIndex = -10_000
export const globalsIndex = -10_002
export const firstUpvalueIndex = -10_003

export interface CApi {
  readonly memory: WasmMemory
  readonly __indirect_function_table: WasmTable
  /** The counters that instrument.ts adds. */
  readonly steps: WasmGlobal
  readonly depth: WasmGlobal
  __wasm_call_ctors(): void
  stackSave(): Pointer
  stackRestore(top: Pointer): void
  setThrew(threw: number, value: number): void
  malloc(bytes: number): Pointer
  free(block: Pointer): void

  luaL_newstate(): Pointer
  luaL_openlibs(state: Pointer): void
  luaL_loadbuffer(state: Pointer, source: Pointer, bytes: number, name: Pointer): number
  luaL_argerror(state: Pointer, index: number, message: Pointer): never
  luaL_where(state: Pointer, level: number): void
  luaL_checklstring(state: Pointer, index: number, length: Pointer): Pointer
  luaL_checknumber(state: Pointer, index: number): number
  lua_error(state: Pointer): never
  lua_call(state: Pointer, args: number, results: number): void
  lua_pcall(state: Pointer, args: number, results: number, handler: number): number
  lua_resume(state: Pointer, args: number): number
  lua_yield(state: Pointer, results: number): number
  lua_gc(state: Pointer, option: number, data: number): number
  lua_getstack(state: Pointer, level: number, record: Pointer): number
  lua_getinfo(state: Pointer, options: Pointer, record: Pointer): number

  lua_checkstack(state: Pointer, slots: number): number
  lua_settop(state: Pointer, index: number): void
  lua_insert(state: Pointer, index: number): void
  lua_replace(state: Pointer, index: number): void
  lua_concat(state: Pointer, count: number): void

  lua_type(state: Pointer, index: number): number
  lua_isnumber(state: Pointer, index: number): number
  lua_toboolean(state: Pointer, index: number): number
  lua_tonumber(state: Pointer, index: number): number
  lua_tocfunction(state: Pointer, index: number): number

  lua_pushnil(state: Pointer): void
  lua_pushvalue(state: Pointer, index: number): void
  lua_pushboolean(state: Pointer, value: number): void
  lua_pushnumber(state: Pointer, value: number): void
  lua_pushlstring(state: Pointer, bytes: Pointer, length: number): void
  lua_pushlightuserdata(state: Pointer, value: Pointer): void
  lua_pushcclosure(state: Pointer, functionIndex: number, upvalues: number): void
  lua_getupvalue(state: Pointer, index: number, position: number): Pointer

  lua_createtable(state: Pointer, items: number, fields: number): void
  lua_next(state: Pointer, index: number): number
  lua_rawget(state: Pointer, index: number): void
  lua_rawset(state: Pointer, index: number): void
  lua_rawgeti(state: Pointer, index: number, position: number): void
  lua_rawseti(state: Pointer, index: number, position: number): void
}
