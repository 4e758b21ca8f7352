/** Lua scripts as clients call them. A node translates EVAL and EVALSHA to the commands in run.ts (node/scripts). */
import { type Sharding, shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { sha1Hex } from '../../../base/lib/digest.ts'
import { type Command, type Plan, type Reply, read, write } from '../command.ts'
import { type Rights, readWrite } from '../rights.ts'
import { rejectOptions } from '../shared/errors.ts'
import { integerBytes, parseSafeInteger } from '../shared/integer.ts'
import { done, nested, valueOrNil } from '../shared/replies.ts'
import type { ScriptInput } from './engine.ts'
import { internalCommands, internalNames } from './run.ts'
import type { Commands } from './shard-backend.ts'
import { storeLimits } from './store.ts'

/** A call of EVAL, EVALSHA or one of their read-only forms. */
export interface Evaluation extends ScriptInput {
  /** Lowercase. An invalid one is replaced by a name that no script has. */
  readonly sha: string
  /** Null for EVALSHA. */
  readonly body: Bytes | null
  readonly isReadOnly: boolean
}

export const isEvaluation = (command: Command | undefined): boolean => command?.keys === 'script'

/** The arguments have been checked. */
export function evaluationOf({ name, access }: Command, args: readonly Bytes[]): Evaluation {
  const body = name.startsWith('EVALSHA') ? null : args[0]!
  const end = 2 + keyCountOf(args)
  const sha = body === null ? shaOf(args[0]!) : sha1Hex(body)
  return { sha, body, isReadOnly: access === 'read', keys: args.slice(2, end), args: args.slice(end) }
}

const shaOf = (text: Bytes) => (text.length === 40 ? toLatin1(text).toLowerCase() : 'invalid')

function keyCountOf(args: readonly Bytes[]): number {
  const count = parseSafeInteger(args[1]!)
  if (count === undefined) throw new RoundhouseError('NOT_INTEGER', { what: 'the number of keys' })
  if (count > args.length - 2) rejectOptions("Number of keys can't be greater than number of args")
  if (count < 0) rejectOptions("Number of keys can't be negative")
  return count
}

function checkBody({ length }: Bytes): void {
  const max = storeLimits.bodyBytesMax
  if (length > max) throw new RoundhouseError('TOO_LARGE', { what: 'script', bytes: length, max })
}

/** EVAL itself needs no rights on keys. Each command that the script calls is authorized instead. */
const scriptRights: Rights = { kind: 'script' }

function translated(): never {
  throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: 'an untranslated script command' })
}

function evaluating(name: string, summary: string): Command {
  const isBySha = name.startsWith('EVALSHA')
  const isReadOnly = name.endsWith('_RO')
  return (isReadOnly ? read : write)({
    name,
    summary,
    usage: `${isBySha ? 'sha1' : 'script'} numkeys [key [key …]] [arg [arg …]]`,
    keys: 'script',
    returns: 'custom',
    rights: scriptRights,
    touchesAnyKey: true,
    redis: {
      since: isReadOnly ? '7.0.0' : '2.6.0',
      group: 'scripting',
      flags: 'noscript stale skip_monitor no_mandatory_keys',
      reply: 'bulk',
    },
    check(args) {
      keyCountOf(args)
      if (!isBySha) checkBody(args[0]!)
    },
    run: translated,
  })
}

const subcommandOf = (args: readonly Bytes[]) => toLatin1(args[0]!.subarray(0, 128)).toUpperCase()

const help = [
  'SCRIPT <subcommand> [<arg> ...]. Subcommands are:',
  'EXISTS <sha1> [<sha1> ...]',
  '    Return 1 for each script that is stored, and 0 for the others.',
  'FLUSH [ASYNC|SYNC]',
  '    Delete all stored scripts.',
  'KILL',
  '    Stop the long scripts that are running on any node. They change nothing.',
  'LOAD <script>',
  '    Store a script without running it, and return its SHA-1.',
]
const argumentsOf: Readonly<Record<string, readonly [min: number, max: number]>> = {
  LOAD: [1, 1],
  EXISTS: [1, 1_000],
  FLUSH: [0, 1],
  KILL: [0, 0],
  HELP: [0, 0],
}

function checkScript(args: readonly Bytes[]): void {
  const subcommand = subcommandOf(args)
  const [min, max] =
    argumentsOf[subcommand] ??
    rejectOptions(`unknown subcommand '${toLatin1(args[0]!.subarray(0, 128))}'. Try SCRIPT HELP.`)
  if (args.length - 1 < min || args.length - 1 > max)
    throw new RoundhouseError('WRONG_ARITY', {
      command: `script|${subcommand}`,
      usage: `SCRIPT ${script.usage}`,
    })
  if (subcommand === 'LOAD') checkBody(args[1]!)
  if (subcommand === 'FLUSH' && args.length > 1 && !/^a?sync$/i.test(toLatin1(args[1]!)))
    rejectOptions('SCRIPT FLUSH only support SYNC|ASYNC option')
}

function planScript(args: readonly Bytes[], { shardCount }: Sharding): Plan {
  const atOwner = (command: string, sha: string, ...rest: Bytes[]) => {
    const key = fromLatin1(sha)
    return { shard: shardOfSlot(slotOf(key), shardCount), command, args: [key, ...rest] }
  }
  const digitOf = (reply: Reply) => ({ value: integerBytes(reply.kind === 'count' ? reply.count : 0) })
  switch (subcommandOf(args)) {
    case 'LOAD': {
      const sha = sha1Hex(args[1]!)
      const request = [atOwner(internalNames.put, sha, args[1]!, fromLatin1('loaded'))]
      return { request, next: () => valueOrNil(fromLatin1(sha)) }
    }
    case 'EXISTS':
      return {
        request: args.slice(1).map(sha => atOwner(internalNames.has, shaOf(sha))),
        next: replies => ({ kind: 'list', items: replies.map(digitOf) }),
      }
    case 'FLUSH':
      return {
        request: Array.from({ length: shardCount }, (_, shard) => ({
          shard,
          command: internalNames.clear,
          args: [],
        })),
        next: () => done,
      }
    default:
      return {
        request: [],
        next: () => nested({ kind: 'array', items: help.map(text => ({ kind: 'status', text })) }),
      }
  }
}

export const isScriptFlush = (command: Command, args: readonly Bytes[]): boolean =>
  command === script && args.length > 0 && subcommandOf(args) === 'FLUSH'

export const isScriptKill = (command: Command, args: readonly Bytes[]): boolean =>
  command === script && args.length === 1 && subcommandOf(args) === 'KILL'

const script: Command = write({
  name: 'SCRIPT',
  summary:
    'Stores a Lua script, checks which scripts are stored, deletes all of them, or stops those that are running',
  usage: 'LOAD script | EXISTS sha1 [sha1 …] | FLUSH [ASYNC | SYNC] | KILL',
  arity: { min: 1, max: Number.POSITIVE_INFINITY },
  keys: 'shard-by-shard',
  returns: 'custom',
  mayBeAtomic: false,
  // FLUSH and KILL affect every application, so they need the rights on all keys.
  rights: args => (isScriptFlush(script, args) || isScriptKill(script, args) ? readWrite : scriptRights),
  redis: {
    since: '2.6.0',
    group: 'scripting',
    flags: 'noscript',
    subcommands: Object.keys(argumentsOf),
    reply: args => (subcommandOf(args) === 'EXISTS' ? 'integers' : 'bulk'),
  },
  check: checkScript,
  plan: planScript,
  run: translated,
})

export function scriptCommands(commands: Commands): Command[] {
  return [
    evaluating('EVAL', 'Runs a Lua script atomically'),
    evaluating('EVALSHA', 'Runs a stored Lua script atomically'),
    evaluating('EVAL_RO', 'Runs a Lua script that only reads'),
    evaluating('EVALSHA_RO', 'Runs a stored Lua script that only reads'),
    script,
    ...internalCommands(commands),
  ]
}
