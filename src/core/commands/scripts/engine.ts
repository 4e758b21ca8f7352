/**
 * Compiles and runs Redis scripts. The result of a run depends only on the script, its arguments, its budget and what its
 * host returns, so a run can be repeated anywhere. The interpreter is loaded by `loadEngine`, or else by the first script.
 */
import { LRUCache } from 'lru-cache'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import { LimitExceeded, luaLimits, type Supervisor } from '../../lua/budget.ts'
import { luaStatus, luaTypes, registryIndex } from '../../lua/c-api.ts'
import { type Lua, registry } from '../../lua/lua.ts'
import { collectGarbage, createSandbox, type Sandbox } from '../../lua/sandbox.ts'
import { saveRandom, seedRandom } from '../../lua/standard.ts'
import type { SavedMemory, Variant } from '../../lua/vm.ts'
import type { RedisValue } from '../redis/value.ts'
import { lineOf, pushTagged, ReplyReader } from './conversions.ts'
import { type Run, redisLibrary, redisSetup, type ScriptHost, withRun } from './redis-library.ts'
import type { ScriptSource } from './source.ts'

export interface Program {
  readonly sha: string
  /** The script starts with `#!lua flags=no-writes`. */
  readonly isReadOnly: boolean
  /** Whether its `#!lua` line has the flag `allow-oom`. Null without such a line. */
  readonly allowsOom: boolean | null
  /** The memory with the error handler and the compiled script on the stack. */
  readonly saved: SavedMemory
  readonly variant: Variant
  readonly compileSteps: number
}

/** The work that is left for the scripts of one entry or read. */
export class Budget {
  steps: number
  /** Without a supervisor, the steps are limited. That applies to entries of feature level 4, stale reads and scripts across shards. */
  readonly supervisor: Supervisor | null
  readonly variant: Variant
  /** The programs that have been paid for. Holding them here means that none is compiled twice. */
  readonly programs = new Map<string, Program>()

  constructor(
    supervisor: Supervisor | null = null,
    variant: Variant = supervisor === null ? 'replayed' : 'supervised',
  ) {
    this.variant = variant
    this.supervisor = supervisor
    this.steps = supervisor === null ? luaLimits.stepsMax : Number.MAX_SAFE_INTEGER
  }
}

/** The fixed cost of a run, most of which is resetting the memory. */
const runStatements = 5_000
export const scriptStepsMax: number = luaLimits.stepsMax
const errorTextCharsMax = 64 * 1024

/** How the engine shares the memory of the process. No result depends on it. */
export interface EngineMemory {
  readonly programCacheBytes: number
  /** See `Vm.onGarbage`. */
  readonly onGarbage: (bytes: number) => void
}

let memory: EngineMemory = { programCacheBytes: 16 * 1024 * 1024, onGarbage: () => {} }
let ranSteps = 0
let sandboxes: Partial<Record<Variant, Sandbox>> = {}
let programs: LRUCache<string, Program> | null = null

/** The steps that scripts have run in this process, without compilation, which depends on a cache that simulated nodes share. */
export function scriptRunSteps(): number {
  return ranSteps
}

export function setEngineMemory(wanted: EngineMemory): void {
  memory = wanted
  unloadEngine()
}

/** Loads the variant of the interpreter that runs all scripts except those of old log entries. */
export function loadEngine(): void {
  loaded('supervised')
}

function loaded(variant: Variant): Sandbox {
  let sandbox = sandboxes[variant]
  if (sandbox !== undefined) return sandbox
  const additions = {
    libraries: { redis: redisLibrary },
    setup: redisSetup(variant),
    functions: [describeError],
  }
  sandbox = createSandbox(additions, variant)
  sandbox.lua.onGarbage = memory.onGarbage
  sandboxes[variant] = sandbox
  return sandbox
}

export function engineUsage(): { vmBytes: number; programs: number; programBytes: number } {
  return {
    // The Lua heap between runs.
    vmBytes: (sandboxes.supervised ?? sandboxes.replayed)?.saved.heap.length ?? 0,
    programs: programs?.size ?? 0,
    programBytes: programs?.calculatedSize ?? 0,
  }
}

export function forgetPrograms(): void {
  programs = null
}

/** Discards the interpreter and all compiled scripts. No result depends on them. */
export function unloadEngine(): void {
  sandboxes = {}
  programs = null
}

/**
 * Returns the compiled script. The budget pays for compiling even if the script was cached, because replicas cache
 * different scripts. Throws SCRIPT_ERROR and SCRIPT_LIMIT.
 */
export function compile(source: ScriptSource, budget: Budget): Program {
  const paid = budget.programs.get(source.digest)
  if (paid !== undefined) return paid
  if (budget.steps === 0) throw limitError(new LimitExceeded('steps'))
  programs ??= new LRUCache({
    maxSize: Math.max(1, memory.programCacheBytes),
    sizeCalculation: ({ saved }) => saved.data.length + saved.heap.length,
  })
  let program = programs.get(source.digest)
  if (program?.variant !== budget.variant) {
    program = compileUncached(source, budget)
    programs.set(source.digest, program)
  }
  budget.steps = Math.max(0, budget.steps - program.compileSteps)
  budget.programs.set(source.digest, program)
  return program
}

/** Compiling has a full budget of its own, so that its result can be cached. A failure is never cached, and is charged here. */
function compileUncached({ sha, body }: ScriptSource, budget: Budget): Program {
  const { variant } = budget
  const { isReadOnly, allowsOom, code } = splitShebang(body())
  const { lua, saved: base, state } = loaded(variant)
  const own = new Budget()
  const spent = () => luaLimits.stepsMax - own.steps
  try {
    const saved = lua.run(base, own, () => {
      lua.state = state
      lua.pushFunction(describeError)
      if (!lua.load(code, '@user_script'))
        rejectScript(`Error compiling script (new function): ${lua.text(-1)}`)
      collectGarbage(lua)
      return lua.capture()
    })
    return { sha, isReadOnly, allowsOom, saved, variant, compileSteps: spent() + (saved.heap.length >> 1) }
  } catch (error) {
    budget.steps = Math.max(0, budget.steps - spent())
    throw error instanceof LimitExceeded ? limitError(error) : error
  }
}

const shebangFlags = ['no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys']

/** The line break stays in the code, so that line numbers are right. */
function splitShebang(body: Bytes): Pick<Program, 'isReadOnly' | 'allowsOom'> & { readonly code: Bytes } {
  if (toLatin1(body.subarray(0, 2)) !== '#!') return { isReadOnly: false, allowsOom: null, code: body }
  const end = body.indexOf(0x0a)
  if (end === -1) rejectScript('Invalid script shebang')
  const [engine, ...options] = toLatin1(body.subarray(0, end)).match(/[^ \t\r]+/g)!
  if (engine !== '#!lua') rejectScript(`Unexpected engine in script shebang: ${engine}`)
  const flags = options.flatMap(option => {
    if (!option.startsWith('flags=')) rejectScript(`Unknown lua shebang option: ${option}`)
    return option === 'flags=' ? [] : option.slice('flags='.length).split(',')
  })
  for (const flag of flags)
    if (!shebangFlags.includes(flag)) rejectScript(`Unexpected flag in script shebang: ${flag}`)
  return {
    isReadOnly: flags.includes('no-writes'),
    allowsOom: flags.includes('allow-oom'),
    code: body.subarray(end),
  }
}

function rejectScript(message: string): never {
  throw scriptError(`ERR ${lineOf(message)}`)
}

/** Converts the text of an error value to the error that a caller receives. */
export function scriptError(text: string): RoundhouseError {
  return new RoundhouseError('SCRIPT_ERROR', { text: toUtf8(fromLatin1(text.slice(0, errorTextCharsMax))) })
}

function limitError({ limit }: LimitExceeded): RoundhouseError {
  return new RoundhouseError('SCRIPT_LIMIT', { limit })
}

export interface ScriptInput {
  readonly keys: readonly Bytes[]
  readonly args: readonly Bytes[]
}

/**
 * Returns the script's reply. A script that fails returns a value of kind `error`, and its commands up to then stay in effect.
 * Throws SCRIPT_LIMIT and whatever the host throws; the caller must then undo the commands.
 */
export function runScript(
  program: Program,
  input: ScriptInput,
  host: ScriptHost,
  budget: Budget,
): RedisValue {
  const { lua, state } = loaded(program.variant)
  const run: Run = { host, protocol: 2 }
  return enter(lua, program.saved, run, budget, () => {
    start(lua, state, input, host)
    const hasFailed = lua.c.lua_pcall(state, 0, 1, 1) !== 0
    return hasFailed ? errorOnTop(lua, program.sha) : new ReplyReader(lua, run.protocol).read()
  })
}

/**
 * Like `runScript`, but pauses after a command if `wantsPause` returns true and Lua can yield there. Other scripts may run
 * during a pause. It yields the size of the memory that it holds meanwhile.
 */
export function* runPausingScript(
  program: Program,
  input: ScriptInput,
  host: ScriptHost,
  budget: Budget,
  wantsPause: (stepsLeft: number) => boolean,
): Generator<number, RedisValue, void> {
  const { lua, state } = loaded(program.variant)
  let { saved } = program
  let isPaused = false
  const startsPause = () => {
    isPaused = lua.isSupervised && wantsPause(lua.stepsLeft) && lua.state === state && lua.mayYield
    return isPaused
  }
  const run: Run = { host, protocol: 2, startsPause }
  const resume = (): RedisValue | null => {
    const replyCount = isPaused ? 1 : 0
    if (!isPaused) start(lua, state, input, host)
    isPaused = false
    const status = lua.c.lua_resume(state, replyCount)
    lua.state = state
    if (status === luaStatus.ok) {
      // The first result follows the unused error handler.
      lua.top = 2
      return new ReplyReader(lua, run.protocol).read()
    }
    if (isPaused) {
      saved = lua.suspend()
      return null
    }
    if (status > luaStatus.failed || !lua.reserve(8)) throw new LimitExceeded('stack')
    if (status === luaStatus.yielded) lua.pushText('attempt to yield across metamethod/C-call boundary')
    // The frames of a failed coroutine are still there.
    describeError(lua, 0)
    return errorOnTop(lua, program.sha)
  }
  for (;;) {
    const value = enter(lua, saved, run, budget, resume)
    if (value !== null) return value
    const restoreRandom = saveRandom()
    yield saved.heap.length
    restoreRandom()
  }
}

function enter<Result>(lua: Lua, saved: SavedMemory, run: Run, budget: Budget, work: () => Result): Result {
  const { steps } = budget
  try {
    return withRun(run, () => lua.run(saved, budget, work))
  } catch (error) {
    throw error instanceof LimitExceeded ? limitError(error) : error
  } finally {
    ranSteps += steps - budget.steps
  }
}

function start(lua: Lua, state: Sandbox['state'], input: ScriptInput, host: ScriptHost): void {
  seedRandom(() => host.seed())
  lua.state = state
  lua.spend(runStatements)
  lua.getItem(registryIndex, registry.globals)
  setList(lua, 'KEYS', input.keys)
  setList(lua, 'ARGV', input.args)
  lua.pop()
}

function setList(lua: Lua, name: string, items: readonly Bytes[]): void {
  lua.pushTable(items.length)
  for (let i = 0; i < items.length; i++) {
    lua.pushString(items[i]!)
    lua.setItem(i + 1)
  }
  lua.setField(name)
}

/** The error handler of a run. It returns a table with the message in `err` and the failing line in `position`. */
function describeError(lua: Lua, level = 1): number {
  const { top } = lua
  const raising = lua.frameAt(level)
  const frame = raising?.source === '=[C]' ? lua.frameAt(level + 1) : raising
  let message = 'ERR unknown error'
  if (lua.type(top) === luaTypes.boolean) message = `ERR ${lua.boolean(top)}`
  else if (lua.type(top) !== luaTypes.table)
    message = `ERR ${lua.isText(top) ? lua.text(top) : lua.typeName(top)}`
  else {
    lua.getField('err')
    if (lua.isText(-1)) message = lua.text(-1)
  }
  pushTagged(lua, 'err', message)
  lua.pushText(frame === null ? '' : `, on ${frame.source}:${frame.line}`)
  lua.setField('position')
  return 1
}

function errorOnTop(lua: Lua, sha: string): RedisValue {
  const field = (name: string) => {
    const text =
      lua.getField(name) === luaTypes.string ? lineOf(lua.text(-1).slice(0, errorTextCharsMax)) : ''
    lua.pop()
    return text
  }
  // Lua does not call the handler if the error occurs while it handles another.
  if (lua.type(-1) !== luaTypes.table) throw new LimitExceeded('stack')
  return { kind: 'error', text: `${field('err')} script: ${sha}${field('position')}.` }
}
