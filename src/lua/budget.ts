/**
 * The limits of a Lua run. They count work instead of time, so every replica stops a script at the same point. They are
 * enforced while entries are applied: changing a limit or a cost needs a feature level.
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
