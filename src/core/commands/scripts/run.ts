/** The commands that nodes send to shards on behalf of EVAL, EVALSHA and SCRIPT. Clients cannot call them. */
import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { readLevel } from '../../keyspace/limits.ts'
import type { InnerRunner } from '../command.ts'
import { type Command, type Reply, read, write } from '../command.ts'
import { count, done, valueOrNil } from '../shared/replies.ts'
import { ScriptCalls } from './calls.ts'
import { Budget, compile, forgetPrograms, runScript, scriptError } from './engine.ts'
import { finishedReply } from './outcome.ts'
import { readRequest, type ScriptRequest } from './request.ts'
import { abortForRetry, type Commands, ShardBackend } from './shard-backend.ts'
import { sourceOf } from './source.ts'
import { findScript, flushScripts, storeScript } from './store.ts'

export const internalNames = {
  run: 'SCRIPT.RUN',
  read: 'SCRIPT.READ',
  put: 'SCRIPT.PUT',
  get: 'SCRIPT.GET',
  has: 'SCRIPT.HAS',
  clear: 'SCRIPT.CLEAR',
} as const

export const runsScript = ({ command }: { readonly command: string }): boolean =>
  command === internalNames.run

const internal = { isInternal: true, isRouted: true } as const

export function internalCommands(commands: Commands): Command[] {
  const running = {
    ...internal,
    usage: 'key header script [argument …]',
    touchesAnyKey: true,
    check: (args: readonly Bytes[]) => void requestIn(args),
  } as const
  return [
    write({
      ...running,
      name: internalNames.run,
      summary: 'Runs a script and stores its body (request.ts, outcome.ts)',
      // The reply may be the only copy of what the script removed.
      takes: true,
      run: (keyspace, args, inner) => evaluate(keyspace, requestIn(args), inner, commands, true),
    }),
    read({
      ...running,
      name: internalNames.read,
      summary: 'Runs a read-only script',
      work: 'unbounded',
      run: (keyspace, args, inner) => evaluate(keyspace, requestIn(args), inner, commands, false),
    }),
    put,
    get,
    has,
    clear,
  ]
}

function requestIn(args: readonly Bytes[]): ScriptRequest {
  try {
    return readRequest(args)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: 'script request',
      accepted: 'one that a node has built',
    })
  }
}

function budgetOf({ level }: Keyspace, inner: InnerRunner | undefined): Budget {
  assert(inner !== undefined, 'only a state machine runs scripts')
  inner.budget ??= new Budget(null, level === readLevel ? 'supervised' : 'replayed')
  return inner.budget
}

function evaluate(
  keyspace: Keyspace,
  request: ScriptRequest,
  inner: InnerRunner | undefined,
  commands: Commands,
  mayWrite: boolean,
): Reply {
  const { rows } = keyspace.root
  const { form, script, caller } = request
  const source = form === 'body' ? sourceOf(script) : findScript(rows, toLatin1(script))
  if (source === null && form === 'sha') abortForRetry({ kind: 'script' })
  if (source === null) throw new RoundhouseError('NO_SCRIPT', {})
  const budget = budgetOf(keyspace, inner)
  const program = compile(source, budget)
  const isNew = form === 'body' && findScript(rows, source.sha) === null
  if (isNew && mayWrite && inner!.mayStoreScripts) {
    storeScript(rows, source, 'evaluated')
    inner!.hasAddedData = true
  }
  const backend = new ShardBackend(keyspace, inner!, commands, request)
  const calls = new ScriptCalls(backend, program, !mayWrite || request.isReadOnly)
  const evaluated = calls.finish(runScript(program, request, calls, budget))
  const { value, messages, denied, flush, reads } = evaluated
  if (value.kind === 'error' && request.isAllOrNothing) throw scriptError(value.text)
  return finishedReply({ value, isNew, caller, messages, denied, flush, reads })
}

const put = write({
  ...internal,
  name: internalNames.put,
  summary: 'Stores a script in the shard of the key, if it compiles',
  usage: 'key body queue',
  // Libraries load a script before they call it, also one that purges a cache. The store is bounded.
  frees: 'later',
  // So that a fault in the compiler fails one call.
  work: 'unbounded',
  run(keyspace, [, body, queue], inner) {
    const source = sourceOf(body!)
    compile(source, budgetOf(keyspace, inner))
    storeScript(keyspace.root.rows, source, toLatin1(queue!) === 'loaded' ? 'loaded' : 'evaluated')
    return done
  },
})

const get = read({
  ...internal,
  name: internalNames.get,
  summary: 'Returns the body of a script from its owner shard',
  usage: 'sha1',
  run: (keyspace, [sha]) => valueOrNil(findScript(keyspace.root.rows, toLatin1(sha!))?.body()),
})

const has = read({
  ...internal,
  name: internalNames.has,
  summary: 'Returns 1 if a script is in its owner shard',
  usage: 'sha1',
  run: (keyspace, [sha]) => count(findScript(keyspace.root.rows, toLatin1(sha!)) === null ? 0 : 1),
})

const clear = write({
  ...internal,
  name: internalNames.clear,
  summary: 'Deletes the scripts of a shard',
  usage: '',
  keys: 'every-shard',
  frees: true,
  gather: () => done,
  run(keyspace) {
    flushScripts(keyspace.root.rows)
    forgetPrograms()
    return done
  },
})
