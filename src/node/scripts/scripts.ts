/**
 * Runs clients' scripts. It translates EVAL and EVALSHA to SCRIPT.RUN in the shard of the first key, supplies what the
 * shard reports missing (commands/scripts/outcome.ts), and publishes the script's messages after the commit.
 *
 * All attempts of a call use its session. An attempt that ends in a detour leaves no trace there, and any other attempt is
 * recognized by the same shard, so the script is applied at most once.
 */
import { shardOfDatabase } from '../../api/databases.ts'
import { shardOfSlot, slotOf } from '../../api/slot.ts'
import type { Reply } from '../../commands/command.ts'
import type { RedisValue } from '../../commands/redis/reply.ts'
import { scriptError } from '../../commands/scripts/engine.ts'
import type { Grants } from '../../commands/scripts/grants.ts'
import { detourIn, type Finished, finishedIn } from '../../commands/scripts/outcome.ts'
import { requestArgs } from '../../commands/scripts/request.ts'
import { internalNames } from '../../commands/scripts/run.ts'
import { type Evaluation, isEvaluation, isScriptFlush } from '../../commands/scripts/scripts.ts'
import { atomicArgs } from '../../commands/server/atomic.ts'
import { refusedReply, rejectionIn } from '../../commands/server/exec.ts'
import { count, nested, nil, valueOrNil } from '../../commands/shared/replies.ts'
import { hasCode, RoundhouseError } from '../../errors.ts'
import { type Bytes, fromLatin1 } from '../../lib/bytes.ts'
import { rejectAbove } from '../../metadata/feature-level.ts'
import { type Call, type CallResult, changedCall } from '../ports.ts'
import type { ChannelService } from '../pubsub/ports.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { ScriptBodies } from './bodies.ts'
import { ScriptCall } from './script-call.ts'

export interface ScriptsOptions
  extends Pick<NodeContext, 'commands' | 'shardCount' | 'metadata' | 'random' | 'clock'> {
  readonly execute: (call: Call) => Promise<CallResult>
  readonly channels: Pick<ChannelService, 'publish'>
}

/** The attempts of one call. Only a custom access model needs more than three. */
const attemptsMax = 64

/** What the attempts of a call have found out so far. */
interface Progress {
  readonly shardCount: number
  readonly caller: number
  readonly deadline: number
  routingKey: Bytes
  shard: number
  grants: Grants | null
  /** The bodies that the next attempt carries, by SHA-1. Null marks a script that is not stored. */
  readonly bodies: Map<string, Bytes | null>
}

export class Scripts {
  private readonly options: ScriptsOptions
  readonly bodies: ScriptBodies

  constructor(options: ScriptsOptions) {
    this.options = options
    this.bodies = new ScriptBodies(options.execute)
  }

  /** Runs a client's call if it contains a script, and returns null otherwise. */
  execute(call: Call): Promise<CallResult> | null {
    if (call.hops > 0) return null
    const { commands } = this.options
    const command = commands.get(call.command) ?? commands.get(call.command.toUpperCase())
    if (command === undefined || (command.since !== 4 && command.operations === undefined)) return null
    try {
      const operations = call.args.length === 0 ? null : (command.operations?.(call.args) ?? null)
      const called = operations?.map(each => commands.get(each.command)) ?? [command]
      const internal = called.find(each => each?.isRouted === true)
      if (internal !== undefined) throw new RoundhouseError('UNKNOWN_COMMAND', { command: internal.name })
      const scripting = called.find(each => each?.redis?.group === 'scripting')
      if (scripting === undefined) return null
      // A node of an earlier release would not know the command that this one forwards.
      rejectAbove(requireJoined(this.options.metadata()), [{ command: scripting.name }], commands)
      if (isScriptFlush(command, call.args)) this.bodies.forgetAll()
      return called.some(isEvaluation) ? this.run(new ScriptCall(call, command, operations, commands)) : null
    } catch (error) {
      return Promise.reject(error)
    }
  }

  /** The first attempt starts synchronously, or holds the call's place, so that a connection's calls keep their order. */
  private async run(scriptCall: ScriptCall): Promise<CallResult> {
    const { call, scripts, keys } = scriptCall
    const { clock, random } = this.options
    const shardCount = requireJoined(this.options.shardCount())
    const routingKey = keys[0] ?? fromLatin1(scripts[0]!.sha)
    const shard = shardOf(routingKey, call, shardCount)
    const progress: Progress = {
      shardCount,
      caller: random.below(2 ** 48),
      deadline: clock.now() + call.timeoutMs,
      routingKey,
      shard,
      grants: call.access?.grants(keys) ?? null,
      bodies: new Map(),
    }
    const absent = scripts.filter(
      ({ sha, body }) => body !== null || !this.bodies.isAt(shard, sha, call.order),
    )
    if (absent.length === 0) return this.attemptAll(scriptCall, progress, call)
    for (const { sha, body } of absent) if (body !== null) progress.bodies.set(sha, body)
    const ends = absent.map(({ sha, body }) => this.bodies.bring(shard, sha, body, call.order))
    const mustFetch = absent.some(({ sha }) => !progress.bodies.has(sha))
    const turn = mustFetch ? call.order?.enter(shard, null) : undefined
    try {
      if (!mustFetch) return await this.attemptAll(scriptCall, progress, call)
      await turn?.previous
      await this.fetchBodies(absent, progress)
      return await this.attemptAll(scriptCall, progress, unordered(call))
    } finally {
      turn?.leave()
      for (const end of ends) end()
    }
  }

  private async fetchBodies(scripts: readonly Evaluation[], progress: Progress): Promise<void> {
    const wanted = new Set(scripts.map(({ sha }) => sha).filter(sha => !progress.bodies.has(sha)))
    for (const sha of wanted) progress.bodies.set(sha, await this.bodies.fetch(sha, this.timeLeft(progress)))
  }

  private timeLeft({ deadline }: Progress): number {
    return Math.max(1, deadline - this.options.clock.now())
  }

  private async attemptAll(scriptCall: ScriptCall, progress: Progress, first: Call): Promise<CallResult> {
    const { call, scripts, keys, steps } = scriptCall
    if (steps.length > 1 && keys.some(key => shardOf(key, call, progress.shardCount) !== progress.shard))
      return this.across(scriptCall, progress)
    let mayMove = keys.length === 0
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      const next = attempt === 0 ? first : unordered(call)
      const result = await this.attempt(scriptCall, progress, next)
      const replies = scriptCall.split(result.reply)
      const detour = detourIn(replies[0]!)
      if (detour === null) {
        const reply = await this.finish(scriptCall, progress, replies)
        return { ...result, reply }
      }
      if (detour.kind === 'script') {
        // The scripts were probably flushed at another node.
        this.bodies.forgetAll()
        await this.fetchBodies(scripts, progress)
      } else if (detour.kind === 'right') {
        const list = [...progress.grants!.list, call.access!.decide(detour.need)]
        progress.grants = { list, isComplete: false }
      } else if (detour.kind === 'moved' && mayMove && steps.length === 1) {
        mayMove = false
        progress.routingKey = detour.key
        progress.shard = shardOf(detour.key, call, progress.shardCount)
      } else return this.across(scriptCall, progress)
    }
    throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'rights' })
  }

  private attempt({ steps, transaction }: ScriptCall, progress: Progress, call: Call): Promise<CallResult> {
    const { routingKey, shardCount, caller, grants, bodies } = progress
    const carried = new Set<string>()
    const operations = steps.map(step => {
      if (step.script === null) return step
      const { sha, keys, args, isReadOnly } = step.script
      // The first script of a transaction stores the body for the others, unless it is rolled back.
      const body = carried.has(sha) && step.script.body === null ? undefined : bodies.get(sha)
      if (body != null) carried.add(sha)
      const form = body != null ? 'body' : bodies.has(sha) ? 'unknown-sha' : 'sha'
      const isAllOrNothing = transaction !== null && transaction.isIndependent !== true
      const script = body ?? fromLatin1(sha)
      return {
        command: isReadOnly && transaction === null ? internalNames.read : internalNames.run,
        args: requestArgs({
          routingKey,
          script,
          form,
          keys,
          args,
          isReadOnly,
          isAllOrNothing,
          shardCount,
          caller,
          grants,
        }),
      }
    })
    const { command, args } =
      transaction === null
        ? operations[0]!
        : { command: transaction.name, args: atomicArgs(routingKey, operations) }
    // A client that routes by itself cannot know the shard of a script without keys.
    const forward =
      call.forward || !steps.some(({ script }) => script === null || script.keys.some(key => key.length > 0))
    return this.options.execute(
      changedCall(call, {
        command,
        args,
        forward,
        timeoutMs: this.timeLeft(progress),
      }),
    )
  }

  /** Delivers the effects of the scripts, and returns the client's reply. Throws the error of a script that ran alone. */
  private async finish(
    scriptCall: ScriptCall,
    progress: Progress,
    replies: readonly Reply[],
  ): Promise<Reply> {
    const { call, steps, transaction } = scriptCall
    const pending: Promise<unknown>[] = []
    const results = steps.map(({ script }, i): Reply | RoundhouseError => {
      const reply = replies[i]!
      if (script === null || rejectionIn(reply) !== undefined) return reply
      const outcome = finishedIn(reply)
      if (outcome.caller === progress.caller) pending.push(...this.deliver(outcome, call))
      if (outcome.isNew)
        pending.push(this.spread(script, progress, script.isReadOnly && transaction === null))
      else this.bodies.noteAt(progress.shard, script.sha)
      return replyOf(outcome.value)
    })
    if (pending.length > 0) await Promise.all(pending)
    if (transaction === null && results[0] instanceof Error) throw results[0]
    return scriptCall.join(results.map(result => (result instanceof Error ? refusedReply(result) : result)))
  }

  /** The script has been applied, so a message that cannot be delivered does not fail the call. */
  deliver({ messages, denied }: Pick<Finished, 'messages' | 'denied'>, call: Call): Promise<unknown>[] {
    if (denied !== null) call.access?.onDenied(denied)
    return messages.map(async ({ channel, message, isSharded }) => {
      try {
        await this.options.channels.publish(channel, message, isSharded)
      } catch (error) {
        if (!hasCode(error)) throw error
      }
    })
  }

  /** Stores a script that was new to its shard in its home, so that EVALSHA finds it for any key. A read stored nothing. */
  private async spread(
    { sha, body: given }: Evaluation,
    progress: Progress,
    wasRead: boolean,
  ): Promise<void> {
    const { shard, shardCount } = progress
    const body = progress.bodies.get(sha) ?? null
    if (body === null) return
    const isHome = shard === shardOfSlot(slotOf(fromLatin1(sha)), shardCount)
    const [isHere] = await Promise.all([
      !wasRead || this.bodies.store(sha, body, this.timeLeft(progress), shard),
      given !== null && !isHome && this.bodies.store(sha, body, this.timeLeft(progress)),
    ])
    if (isHere) this.bodies.noteAt(shard, sha)
  }

  /** Runs a call that does not stay in `progress.shard`. No attempt so far has changed anything. */
  private across(_scriptCall: ScriptCall, _progress: Progress): Promise<CallResult> {
    throw new RoundhouseError('SCRIPT_ERROR', {
      text: 'CROSSSLOT Script attempted to access keys of several shards: give the keys one hash tag',
    })
  }
}

function shardOf(key: Bytes, { database = 0 }: Call, shardCount: number): number {
  return database === 0 ? shardOfSlot(slotOf(key), shardCount) : shardOfDatabase(database, shardCount)
}

function unordered(call: Call): Call {
  const { order: _, ...rest } = changedCall(call, { forward: true })
  return rest
}

/** Converts a script's value to the reply, or the error, that its caller receives. */
export function replyOf(value: RedisValue): Reply | RoundhouseError {
  if (value.kind === 'error') return scriptError(value.text)
  if (value.kind === 'integer') return count(value.value)
  if (value.kind === 'bulk') return valueOrNil(value.value)
  return value.kind === 'null' ? nil : nested(value)
}
