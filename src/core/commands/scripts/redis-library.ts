/** The `redis` table of scripts. The error texts are those of Redis. */
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, emptyBytes } from '../../../base/lib/bytes.ts'
import { sha1Hex } from '../../../base/lib/digest.ts'
import { costs, LimitExceeded } from '../../lua/budget.ts'
import { luaTypes } from '../../lua/c-api.ts'
import { type Library, type Lua, LuaError } from '../../lua/lua.ts'
import type { Variant } from '../../lua/vm.ts'
import type { RedisValue } from '../redis/value.ts'
import { argumentAt, pushReply, pushTagged, type ScriptProtocol } from './conversions.ts'

export interface Meter {
  /** Charges steps to the script's budget. Throws LimitExceeded. */
  spend(steps: number): void
}

/** What a script can do outside of Lua. Whatever a method throws ends the run, and `pcall` cannot catch it. */
export interface ScriptHost {
  /** Runs a command, whose name is the first word. A failure is a value of kind `error`. */
  call(words: readonly Bytes[], meter: Meter): RedisValue
  /** Whether the access rules allow the command, or null if there is no such command. */
  isAllowed(words: readonly Bytes[]): boolean | null
  /** A 32-bit seed for `math.random`. It is requested on first use. */
  seed(): number
}

export interface Run {
  readonly host: ScriptHost
  protocol: ScriptProtocol
  /** Called after each command. If it returns true, the script yields with the reply. */
  readonly startsPause?: () => boolean
}

let current: Run | null = null

/** Lends the library to one run. Runs are synchronous and do not nest. */
export function withRun<Result>(run: Run, work: () => Result): Result {
  current = run
  try {
    return work()
  } finally {
    current = null
  }
}

function running(): Run {
  assert(current !== null, 'the redis library is called during a run')
  return current
}

/** Errors of this library are tables. */
function raise(lua: Lua, message: string): never {
  pushTagged(lua, 'err', `ERR ${message}`)
  throw new LuaError(null)
}

/** Pops all arguments. Returns an error message if they do not form a command. */
function wordsOf(lua: Lua): Bytes[] | string {
  const count = lua.top
  if (count === 0) return 'Please specify at least one argument for this redis lib call'
  const words = new Array<Bytes>(count)
  let bytes = 0
  for (let i = 0; i < count; i++) {
    const word = argumentAt(lua, i + 1)
    if (word === null) return 'Lua redis lib command arguments must be strings or integers'
    words[i] = word
    // Each argument is a copy, and all of them may be the same long string.
    bytes += word.length
    if (bytes > wordBytesMax) throw new LimitExceeded('memory')
  }
  lua.top = 0
  return words
}

const wordBytesMax = 32 * 1024 * 1024

function call(lua: Lua, isProtected: boolean): number {
  const run = running()
  const words = wordsOf(lua)
  const reply: RedisValue =
    typeof words === 'string' ? { kind: 'error', text: `ERR ${words}` } : run.host.call(words, lua)
  pushReply(lua, reply, run.protocol)
  if (reply.kind === 'error' && !isProtected) throw new LuaError(null)
  return run.startsPause?.() === true ? lua.c.lua_yield(lua.state, 1) : 1
}

function tagged(lua: Lua, tag: string, convert: (text: string) => string): number {
  if (lua.top === 1 && lua.type(1) === luaTypes.string) pushTagged(lua, tag, convert(lua.text(1)))
  else pushTagged(lua, 'err', 'ERR wrong number or type of arguments')
  return 1
}

/** An error starts with a code. A message of one word gets the code ERR. */
function withErrorCode(given: string): string {
  const text = given.split('\0', 1)[0]!.replace(/^-/, '')
  const space = text.indexOf(' ')
  let [from, to] = [space + 1, text.length]
  while (from < to && '\r\n'.includes(text[from]!)) from++
  while (from < to && '\r\n'.includes(text[to - 1]!)) to--
  return `${space === -1 ? 'ERR' : text.slice(0, space)} ${text.slice(from, to)}`
}

const numberOrZero = (lua: Lua, index: number) => (lua.isNumeric(index) ? lua.integer(index) : 0)

export const redisLibrary: Library = {
  call: lua => call(lua, false),
  pcall: lua => call(lua, true),
  error_reply: lua => tagged(lua, 'err', withErrorCode),
  status_reply: lua => tagged(lua, 'ok', text => text),
  sha1hex(lua) {
    if (lua.top !== 1) raise(lua, 'wrong number of arguments')
    const bytes = lua.isText(1) ? lua.string(1) : emptyBytes
    lua.spend(5 * costs.number + (bytes.length >> 1))
    lua.pushText(sha1Hex(bytes))
    return 1
  },
  setresp(lua) {
    if (lua.top !== 1) raise(lua, 'redis.setresp() requires one argument.')
    const protocol = numberOrZero(lua, 1)
    if (protocol !== 2 && protocol !== 3) raise(lua, 'RESP version must be 2 or 3.')
    running().protocol = protocol
    return 0
  },
  acl_check_cmd(lua) {
    const words = wordsOf(lua)
    if (typeof words === 'string') raise(lua, words)
    lua.spend(costs.number * (10 + words.length))
    lua.pushBoolean(
      running().host.isAllowed(words) ?? raise(lua, 'Invalid command passed to redis.acl_check_cmd()'),
    )
    return 1
  },
  /** The message is discarded: every replica would log it, and again whenever the entry is replayed. */
  log(lua) {
    if (lua.top < 2) raise(lua, 'redis.log() requires two arguments or more.')
    if (!lua.isNumeric(1)) raise(lua, 'First argument must be a number (log level).')
    if (lua.integer(1) < 0 || lua.integer(1) > 3) raise(lua, 'Invalid debug level.')
    return 0
  },
  /** Every write is replicated, whatever the script asks for. */
  set_repl(lua) {
    if (lua.top !== 1) raise(lua, 'redis.set_repl() requires two arguments.')
    if ((numberOrZero(lua, 1) & ~3) !== 0)
      raise(lua, 'Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.')
    return 0
  },
}

/** Entries of feature level 4 must replay with the version that their scripts saw. The other one is what INFO reports. */
const versions: Readonly<Record<Variant, string>> = {
  replayed: "'7.2.4', 0x070204",
  supervised: "'7.4.0', 0x070400",
}

export const redisSetup = (variant: Variant): string => `
redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = ${versions[variant]}
function redis.replicate_commands() return true end
function redis.breakpoint() return false end
function redis.debug() end
`
