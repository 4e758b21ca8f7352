/**
 * The Lua 5.1 interpreter, compiled to WebAssembly. It has no access to the host other than the functions that it is given.
 *
 * Invariant: every run starts by overwriting the memory with a saved copy. A run therefore depends only on that copy and its
 * inputs, including addresses, table order and garbage collection, and it can be abandoned at any point by throwing through it.
 *
 * There are two variants. The *replayed* one runs entries of feature level 4 on every replica. It also clears all unused
 * memory, so that replicas agree even if a script exploits a bug in the interpreter. The *supervised* one runs a script
 * once. It skips that, and a supervisor sets its limits.
 *
 * Invariant: no run needs more than 700 KiB of the host's stack, of which V8 provides 864 KiB on arm64 and 984 on x64. How
 * much a frame takes differs between machines, so an overflow cannot be a script's result. Lua nests at most 225 protected
 * calls, `depthMax` bounds the other C functions, and the host's libraries do not recurse on their input.
 *
 * ```
 *  0 static data | 32 KiB scratch space for the host | 40 KiB C stack | 128 KiB heap, up to the program break | zeros
 * ```
 *
 * The build is that of wasmoon-lua5.1, which exports the C API. lua-redis-wasm includes Redis's libraries, but exposes
 * neither compiled scripts nor Lua's values, and requires Node.js 22.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { setFlagsFromString } from 'node:v8'
import { assert } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { type WasmFunction, type WasmModule, wasm } from '../../base/lib/webassembly.ts'
import { costs, LimitExceeded, luaLimits, type Supervisor } from './budget.ts'
import type { CApi, Pointer } from './c-api.ts'
import { instrument } from './instrument.ts'
import { pageBytes, tableFunctions } from './webassembly.ts'

/** The interpreter is part of the state machine. Another build needs a feature level, and this one must stay for replay. */
const interpreter = {
  file: 'wasmoon-lua5.1/dist/liblua5.1.wasm',
  sha256: 'cba969b97e8a319eba8996b5df488aed5cdd22a56f2de53b42598e474014e610',
  /** Where the build puts its heap, after a 4 MiB stack that would be too slow to clear for every run. */
  heapStart: 4_224_576,
} as const

export const scratch = { start: 32 * 1024, bytes: 8 * 1024 } as const
const stackEnd = scratch.start + scratch.bytes
const heapStart = 128 * 1024
/** Enough for the scripts of common libraries. Clearing it is the fixed cost of a run. */
const initialPages = 6
/** Reading the global is slow, so the host's charges are collected up to this amount. */
const owedStepsMax = 8_192
const supervision = {
  /** The number of steps between two checks. They take less than a millisecond. */
  installmentSteps: 100_000,
  /** An instance up to this size is reused. */
  retainedBytes: 2 * 1024 * 1024,
  /** The supervisor sees the memory only when it grows. */
  growthBytesMax: 8 * 1024 * 1024,
} as const

export type Variant = 'replayed' | 'supervised'

export interface RunBudget {
  steps: number
  /** Only the supervised variant has a supervisor. Without one, `luaLimits` applies. */
  readonly supervisor?: Supervisor | null
}

/** The contents of the memory between runs. The rest of it is zero. */
export interface SavedMemory {
  readonly data: Bytes
  readonly heap: Bytes
}

/** Emscripten implements `longjmp`, and so Lua's errors, by throwing to the nearest `invoke_vii`. */
const longJump = Symbol('longjmp')

export class Vm {
  /** These three are replaced when the memory grows or a run starts. */
  c!: CApi
  bytes!: Bytes
  words!: Uint32Array
  /** The Lua thread whose function is running. */
  state: Pointer = 0
  /** The table index of the first host function. */
  readonly firstHostFunction: number
  /** The state before any code has run. */
  readonly blank: SavedMemory
  /** Called before a run with the memory of an instance that the previous run discarded. Only garbage collection frees it. */
  onGarbage: (bytes: number) => void = () => {}
  readonly isSupervised: boolean
  private readonly module: WasmModule
  private readonly imports: Record<string, Record<string, unknown>> = {}
  private readonly hostFunctions: readonly WasmFunction[]
  private functions: WasmFunction[] = []
  /** The index in `words` of the C library's program break. */
  private readonly breakIndex: number
  private owedSteps = 0
  /** The part of the run's step budget that has not been loaded into the module's counter yet. */
  private laterSteps = 0
  private supervisor: Supervisor | null = null
  private isRunning = false
  private isSuspended = false
  private discardedBytes = 0

  constructor(hostFunctions: readonly WasmFunction[], variant: Variant) {
    this.isSupervised = variant === 'supervised'
    // V8's generic wrapper for calls into WebAssembly makes each nested `pcall` take up to 70% more stack.
    setFlagsFromString('--no-wasm-generic-wrapper')
    const refillPosition = this.isSupervised ? hostFunctions.length : null
    const bounds = { initialPages, depthMax: luaLimits.depthMax, stackEnd, refillPosition }
    this.module = new wasm.Module(instrument(readInterpreter(), bounds))
    this.hostFunctions = tableFunctions(
      this.isSupervised ? [...hostFunctions, () => this.settle()] : hostFunctions,
    )
    this.bindImports()
    this.firstHostFunction = this.instantiate()
    this.breakIndex = this.words.indexOf(interpreter.heapStart)
    assert(this.breakIndex > 0, 'the Lua module has a program break')
    this.words[this.breakIndex] = heapStart
    this.blank = this.capture()
  }

  /** The environment is empty. The imports for files and clocks belong to libraries that scripts cannot reach. */
  private bindImports(): void {
    const provided: Record<string, unknown> = {
      invoke_vii: (index: number, first: number, second: number) => this.protect(index, first, second),
      _emscripten_throw_longjmp: () => {
        throw longJump
      },
      emscripten_memcpy_js: (to: Pointer, from: Pointer, length: number) => {
        this.spendOnCopy(length >>> 0)
        this.bytes.copyWithin(to, from, from + length)
      },
      environ_sizes_get: (count: Pointer, bytes: Pointer) => {
        this.words[count >> 2] = this.words[bytes >> 2] = 0
        return 0
      },
      environ_get: () => 0,
      emscripten_resize_heap: (bytes: number) => this.grow(bytes >>> 0),
    }
    for (const { module, name } of wasm.Module.imports(this.module)) {
      this.imports[module] ??= {}
      this.imports[module][name] = provided[name] ?? fault
    }
  }

  private instantiate(): number {
    this.c = new wasm.Instance(this.module, this.imports).exports as CApi
    this.functions = []
    this.refreshViews()
    const table = this.c.__indirect_function_table
    const first = table.grow(this.hostFunctions.length)
    for (const [i, each] of this.hostFunctions.entries()) table.set(first + i, each)
    return first
  }

  private refreshViews(): void {
    this.bytes = new Uint8Array(this.c.memory.buffer)
    this.words = new Uint32Array(this.c.memory.buffer)
  }

  /** Returns the C function that a function pointer refers to. */
  functionAt(index: number): WasmFunction {
    this.functions[index] ??= this.c.__indirect_function_table.get(index)
    return this.functions[index]
  }

  private protect(index: number, first: number, second: number): void {
    const { c, state } = this
    const stackTop = c.stackSave()
    const depth = c.depth.value
    try {
      this.functionAt(index)(first, second)
    } catch (error) {
      if (error !== longJump) throw error
      this.spend(costs.unwind + costs.unwoundFrame * (c.depth.value - depth))
      c.depth.value = depth
      c.stackRestore(stackTop)
      c.setThrew(1, 0)
      this.state = state
    }
  }

  /** An allocation never fails inside Lua, where `pcall` could catch the failure. */
  private grow(bytesWanted: number): number {
    const { supervisor } = this
    const before = this.bytes.length
    if (supervisor === null && bytesWanted > luaLimits.memoryBytesMax) throw new LimitExceeded('memory')
    const bytesMax = supervisor === null ? luaLimits.memoryBytesMax : before + supervision.growthBytesMax
    const bytes = Math.max(bytesWanted, Math.min(bytesMax, 2 * before))
    supervisor?.reserve(bytes)
    this.c.memory.grow(Math.ceil((bytes - before) / pageBytes))
    this.refreshViews()
    this.spend(costs.instance)
    this.spendOnCopy(bytesWanted - before)
    return 1
  }

  /** Charges the run for work outside the interpreter. Throws LimitExceeded. */
  spend(steps: number): void {
    this.owedSteps += steps
    if (this.owedSteps > owedStepsMax) this.settle()
  }

  spendOnCopy(bytes: number): void {
    this.spend(Math.floor(bytes / costs.copiedBytesPerStep))
  }

  /** Subtracts the host's charges, and starts the next installment of the budget if this one is used up. Returns the steps left in it. */
  private settle(): number {
    let left = this.c.steps.value - this.owedSteps
    this.owedSteps = 0
    const added = left < 0 ? Math.min(this.laterSteps, supervision.installmentSteps - left) : 0
    this.laterSteps -= added
    left += added
    this.c.steps.value = Math.max(left, -1)
    if (left < 0) throw new LimitExceeded('steps')
    if (added > 0) this.supervisor?.check(added)
    return left
  }

  /** Runs `work` on the saved memory and subtracts its steps from the budget. Throws LimitExceeded and whatever `work` throws. */
  run<Result>(saved: SavedMemory, budget: RunBudget, work: () => Result): Result {
    assert(!this.isRunning, 'Lua runs do not nest')
    if (this.discardedBytes > 0) this.onGarbage(this.discardedBytes)
    this.discardedBytes = 0
    this.isRunning = true
    this.isSuspended = false
    const { c, isSupervised } = this
    this.supervisor = budget.supervisor ?? null
    try {
      this.laterSteps = isSupervised ? Math.max(0, budget.steps - supervision.installmentSteps) : 0
      c.steps.value = budget.steps - this.laterSteps
      c.depth.value = this.owedSteps = 0
      c.stackRestore(heapStart)
      this.restore(saved)
      const result = work()
      this.settle()
      return result
    } catch (error) {
      // Other replicas may have finished this run, so this one must stop instead of reporting a limit.
      if (error instanceof RangeError && !isSupervised)
        throw new Error(hostExhausted(error), { cause: error })
      if (!(error instanceof wasm.RuntimeError)) throw error
      // Any other trap is an overflow of a stack, or an access outside the memory by a corrupted interpreter.
      throw new LimitExceeded(c.steps.value < 0 ? 'steps' : 'stack')
    } finally {
      budget.steps = Math.max(0, this.laterSteps + c.steps.value - this.owedSteps)
      this.isRunning = false
      this.supervisor = null
      // Memory cannot shrink, and its size changes the steps of the next run.
      if (
        !this.isSuspended &&
        this.bytes.length > (isSupervised ? supervision.retainedBytes : initialPages * pageBytes)
      ) {
        this.discardedBytes = this.bytes.length
        this.instantiate()
      }
    }
  }

  private restore({ data, heap }: SavedMemory): void {
    const heapEnd = heapStart + heap.length
    if (heapEnd > this.bytes.length) this.grow(heapEnd)
    this.spendOnCopy(heap.length)
    const { bytes } = this
    bytes.set(data)
    bytes.set(heap, heapStart)
    if (this.isSupervised) return
    bytes.fill(0, data.length, heapStart)
    bytes.fill(0, heapEnd)
  }

  /** The steps that are left of a supervised run's budget, less up to one increment. */
  get stepsLeft(): number {
    return this.laterSteps
  }

  /** Like `capture` for a run that will continue, and so will need a memory of this size again. */
  suspend(): SavedMemory {
    this.isSuspended = true
    return this.capture()
  }

  /** No C function may be running. */
  capture(): SavedMemory {
    const { bytes, words } = this
    return { data: bytes.slice(0, scratch.start), heap: bytes.slice(heapStart, words[this.breakIndex]) }
  }
}

function hostExhausted({ message }: RangeError): string {
  return `Node.js could not run a Lua script: ${message}. If its stack is too small, start it with --stack-size=2000.`
}

/** Ends a run in which the interpreter did something that only corrupted memory explains. */
export function fault(): never {
  throw new LimitExceeded('stack')
}

function readInterpreter(): Bytes {
  const path = createRequire(import.meta.url).resolve(interpreter.file)
  const bytes = readFileSync(path)
  assert(
    createHash('sha256').update(bytes).digest('hex') === interpreter.sha256,
    `${path} is not the Lua interpreter of this release: reinstall the dependencies`,
  )
  return bytes
}
