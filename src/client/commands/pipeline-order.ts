/**
 * Makes the calls of a pipeline take effect in order, in whichever shards their keys are.
 *
 * Invariant: what runs is one call, or one batch, which takes effect at one instant (pipeline-batch.ts), or reads of one shard. Nothing
 * else starts until it has ended. Whatever has taken effect is therefore a prefix of the calls, apart from those that have failed.
 *
 * Writes of one shard are batched too. If they overlapped, the retry of one call could follow the calls behind it.
 */
import { BatchPlanner, type CallSize, type PlannedCall } from '../../base/api/batch-planner.ts'
import { isBlockingRead } from '../../base/api/redis-streams/read-arguments.ts'
import { type CallSpec, type EngineReply, rejectionOf } from '../core/call.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { executeCommand } from '../pubsub/execute.ts'
import { unbatchedCommands } from './generated/facts.ts'
import { factsOf } from './method.ts'
import { isOutOfTime, runBatch } from './pipeline-batch.ts'

const batchLimits = { callsMax: 1_024, argumentsMax: 4_096, bytesMax: 1024 * 1024 } as const
/** A script counts as this many arguments more, so that about a hundred share a batch. */
const argumentsPerScript = 32

interface Member extends PlannedCall {
  readonly call: CallSpec
  readonly resolve: (reply: EngineReply) => void
  readonly reject: (error: unknown) => void
}

export class PipelineOrder {
  private readonly engine: Engine
  private readonly members: Member[] = []
  /** The position of the first call that has not ended. */
  private next = 0
  private readonly planner = new BatchPlanner(batchLimits, batchLimits.argumentsMax)
  /** The shards for which a call has waited in vain. Their other calls fail at once, instead of each waiting in turn. */
  private readonly outages = new Map<number, CallError>()

  constructor(engine: Engine) {
    this.engine = engine
  }

  /** All calls must be added in one turn. */
  execute(call: CallSpec): Promise<EngineReply> {
    // A stale read has no position.
    if (call.isStale) return executeCommand(this.engine, call)
    return new Promise((resolve, reject) => {
      if (this.members.push({ call, resolve, reject, mustRunAlone: false }) > 1) return
      queueMicrotask(() => {
        this.run().catch(error => {
          for (const member of this.members) member.reject(error)
        })
      })
    })
  }

  private async run(): Promise<void> {
    while (this.next < this.members.length) {
      const members = this.take()
      this.planner.noteStarted()
      if (members.length === 0) continue
      const isOverlapping = members.length === 1 || this.areReadsOfOneShard(members)
      const left = await (isOverlapping ? this.runEach(members) : this.runBatch(members))
      // They return to the front.
      this.next -= left.length
      for (const [i, member] of left.entries()) this.members[this.next + i] = member
    }
  }

  /** Takes the next calls that can take effect together. */
  private take(): Member[] {
    const taken: Member[] = []
    for (; this.next < this.members.length; this.next++) {
      const member = this.members[this.next]!
      if (this.failIfUnavailable(member)) continue
      if (!this.planner.admits(member, sizeOf(member.call)))
        return taken.length > 0 ? taken : [this.members[this.next++]!]
      taken.push(member)
    }
    return taken
  }

  private failIfUnavailable({ call, reject }: Member): boolean {
    if (this.outages.size === 0) return false
    const shard = this.shardsOf(call).find(each => this.outages.has(each))
    if (shard === undefined) return false
    const cause = this.outages.get(shard)!
    const code = cause.outcome === 'refused' && cause.code !== 'OUTCOME_UNKNOWN' ? cause.code : 'DEADLINE'
    reject(
      rejectionOf(call.command, code, `not sent, because its shard is unavailable: ${cause.message}`, cause),
    )
    return true
  }

  private shardsOf({ command, keys }: CallSpec): number[] {
    return keys.map(key => this.engine.shardOf({ command, keys: [key] })!)
  }

  /** A script can read keys that it has not declared. */
  private areReadsOfOneShard(members: readonly Member[]): boolean {
    const shard = this.engine.shardOf(members[0]!.call)
    const isPlainRead = ({ access, command }: CallSpec) =>
      access === 'read' && factsOf(command).keys !== 'script'
    return (
      shard !== null && members.every(({ call }) => isPlainRead(call) && this.engine.shardOf(call) === shard)
    )
  }

  /** Returns the reads that must be repeated, because one before them was retried after they had ended. */
  private async runEach(members: readonly Member[]): Promise<readonly Member[]> {
    let ended = 0
    const results = await Promise.all(
      members.map(({ call }) =>
        executeCommand(this.engine, call).then(
          reply => ({ reply, rank: ++ended }),
          (error: unknown) => ({ error }),
        ),
      ),
    )
    let latest = 0
    for (const [i, result] of results.entries()) {
      const { call, resolve, reject } = members[i]!
      if ('error' in result) {
        const { error } = result
        const shard = this.engine.shardOf(call)
        if (shard !== null && error instanceof CallError && isOutOfTime(error)) this.outages.set(shard, error)
        reject(error)
        continue
      }
      if (result.rank < latest) return members.slice(i)
      latest = result.rank
      resolve(result.reply)
    }
    return []
  }

  /** Returns the calls that have not ended. */
  private async runBatch(members: readonly Member[]): Promise<readonly Member[]> {
    const calls = members.map(({ call }) => call)
    const outcome = await runBatch(this.engine, calls)
    if (outcome.kind === 'ended') {
      for (const [i, response] of outcome.outcomes.entries())
        if (response instanceof CallError) members[i]!.reject(response)
        else members[i]!.resolve({ response, address: '' })
      return []
    }
    if (outcome.kind === 'rejected') {
      this.planner.noteRejected(members)
      return members
    }
    if (outcome.kind === 'unavailable')
      for (const shard of outcome.shards) this.outages.set(shard, outcome.error)
    const left = members.filter(member => !this.failIfUnavailable(member))
    // The cause is unknown, or is a shard that only a script has used.
    if (left.length === members.length) this.planner.isolate(members)
    return left
  }
}

function sizeOf({ command, args, keys }: CallSpec): CallSize {
  // A batch must hold no lock while a call waits. An operation cannot carry an empty first argument.
  const mayJoinBatch =
    keys.length > 0 &&
    args[0]!.length > 0 &&
    !unbatchedCommands.has(command) &&
    !isBlockingRead(command, args)
  const units = args.length + (factsOf(command).keys === 'script' ? argumentsPerScript : 0)
  return { mayJoinBatch, units, bytes: args.reduce((sum, { length }) => sum + length, 0) }
}
