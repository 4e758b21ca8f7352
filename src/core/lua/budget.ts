/**
 * The limits of a Lua run. They count work instead of time, so every replica stops a script at the same point. Entries of
 * feature level 4 are replayed with them, so no limit or cost may change. A run that no replica repeats has a supervisor instead.
 */

export const luaLimits = {
  /** A step is a call or a loop iteration in the interpreter's C code. A Lua instruction takes one to five. */
  stepsMax: 50_000_000,
  memoryBytesMax: 64 * 1024 * 1024,
  /** Nested calls of C functions. Lua's own limit of 200 nested `pcall`s stays below it. */
  depthMax: 2_200,
  /** Nested tables in cjson and cmsgpack. */
  nestingMax: 1_000,
} as const

/** The steps that are charged for work outside the interpreter, in rough proportion to its time. */
export const costs = {
  hostCall: 20,
  /** Converting one value between Lua and JavaScript. */
  value: 30,
  /** Formatting or parsing a number that is not a small integer. */
  number: 200,
  /** Raising an error or yielding, and each C function that it unwinds. */
  unwind: 2_000,
  unwoundFrame: 300,
  /** Replacing an instance whose memory has grown. */
  instance: 100_000,
  copiedBytesPerStep: 16,
} as const

/** Limits the time and memory of a run. An error that a method throws aborts the run. */
export interface Supervisor {
  /** Called at short intervals, with the steps since the previous call. */
  check(steps: number): void
  /** Called before the interpreter's memory grows to this size. */
  reserve(bytes: number): void
}

export type LuaLimit = 'steps' | 'memory' | 'stack' | 'reply'

/** Ends a run. It is a JavaScript exception, which no Lua code can catch. */
export class LimitExceeded extends Error {
  override readonly name = 'LimitExceeded'
  readonly limit: LuaLimit

  constructor(limit: LuaLimit) {
    super(`a script exceeded its limit on ${limit}`)
    this.limit = limit
  }
}
