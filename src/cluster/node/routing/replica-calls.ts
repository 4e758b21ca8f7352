/** Hands calls and bundles to the local replica of their shard. Nothing is retried here. */

import { type ErrorKind, hasCode, isError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Command, destroys, type Reply } from '../../../core/commands/command.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { isOnlyCopy } from '../../../core/commands/scripts/request.ts'
import { internalNames } from '../../../core/commands/scripts/run.ts'
import { atomicReply } from '../../../core/commands/server/atomic.ts'
import { levelIn, rejectAbove } from '../../../core/metadata/feature-level.ts'
import type { ClusterMetadata } from '../../../core/metadata/metadata.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { isBatchStep } from '../../shard/writes/brief-steps.ts'
import type { ReadClaim, Settled, Write } from '../../shard/writes/proposal.ts'
import type { CallResult } from '../ports.ts'
import { awaitedBy, isOnAllKeys } from '../transactions/all-keys.ts'
import type { LockGate } from '../transactions/lock-gate.ts'
import { bundleLimits, isBundle, isComputed } from './bundle.ts'
import { applied, type CallOutcome, failureOf, notSent } from './call-outcome.ts'
import type { ShardContext } from './context.ts'
import type { LocatedCall } from './located-call.ts'
import type { ReplyBudget } from './reply-budget.ts'

export interface ReplicaCallsOptions extends ShardContext {
  readonly metadata: () => Pick<ClusterMetadata, 'level' | 'nodes'> | null
}

/** Implemented by shard-calls.ts. */
interface Sender {
  readonly gate: LockGate
  readonly replies: ReplyBudget
  /** Drops the reply of a read if there is no memory for it. */
  fitted(located: LocatedCall, outcome: CallOutcome): CallOutcome
}

/** What ties a call to the others of its bundle or pipeline. */
type Position = Pick<Write, 'isWithdrawn' | 'onComputed' | 'orderKey'>

const proposalFailures: readonly ErrorKind[] = ['unavailable', 'outcome_unknown', 'exhausted', 'data_loss']

export class ReplicaCalls {
  /** Writes proposed to local leaders, and those that failed to commit, by kind of error. */
  readonly proposals = { count: 0, failures: new Map<ErrorKind, number>() }
  private readonly options: ReplicaCallsOptions
  private readonly sender: Sender

  constructor(options: ReplicaCallsOptions, sender: Sender) {
    this.options = options
    this.sender = sender
  }

  /**
   * Proposes the calls in order. If one of them stops the bundle, all calls behind it are withdrawn, because it may be sent again and must
   * not be applied after its successor.
   */
  startAll(replica: Replica, bundle: readonly LocatedCall[]): Promise<CallOutcome[]> {
    return new Promise(resolve => {
      const outcomes = new Array<CallOutcome>(bundle.length)
      const needsResults = isBundle(bundle) && isComputed(bundle)
      let left = bundle.length
      let stoppedAt = bundle.length
      let replyBytes = 0
      for (const [i, located] of bundle.entries()) {
        const settle = (outcome: CallOutcome) => {
          if (outcome.status !== 'applied') stoppedAt = Math.min(stoppedAt, i)
          outcomes[i] = outcome
          if (--left === 0) resolve(outcomes)
        }
        const onComputed = !needsResults
          ? undefined
          : (resultBytes: number, mustStop: boolean) => {
              replyBytes += resultBytes
              if (mustStop || replyBytes > bundleLimits.replyBytes) stoppedAt = Math.min(stoppedAt, i)
            }
        const orderKey = located.call.order ?? bundle
        this.start(replica, located, settle, { isWithdrawn: () => stoppedAt < i, onComputed, orderKey })
      }
    })
  }

  /** Submits the call to the local replica, after any locks on its keys are released. Writes keep the order of their `orderKey`. */
  start(
    replica: Replica,
    located: LocatedCall,
    done: (outcome: CallOutcome) => void,
    position?: Position,
  ): void {
    const { gate } = this.sender
    const settle = (outcome?: CallOutcome) => {
      if (outcome !== undefined && (outcome.status !== 'rejected' || !isError(outcome.error, 'LOCKED')))
        return done(outcome)
      const submit = (next: typeof done, claim?: ReadClaim) =>
        this.submit(replica, located, next, position, claim)
      const orderKey = position?.orderKey ?? located.call.order
      gate.enter(replica, { located, orderKey, submit, done })
    }
    if (gate.isOpen(replica, located.command)) this.submit(replica, located, settle, position)
    else settle()
  }

  private submit(
    replica: Replica,
    located: LocatedCall,
    done: (outcome: CallOutcome) => void,
    position: Position | undefined,
    claim?: ReadClaim,
  ): void {
    const { command, args, call, deadline, isAtFollower, readSession, successor, trace } = located
    const settle = (result: Settled) => {
      if (!result.ok) this.countProposal(command, args, result.error)
      else if (command.access === 'read')
        for (const reply of result.replies) replica.work.noteReadReply(reply, args.length, trace)
      else if (trace !== undefined) for (const reply of result.replies) this.sender.replies.keep(reply)
      done(
        result.ok
          ? this.sender.fitted(located, applied(resultOf(command, result, isStamped ? replica : null)))
          : failureOf(result.error, result.isDefinite),
      )
    }
    if (command.access === 'read') replica.work.noteRead(trace)
    else replica.work.noteWrite(trace)
    let isStamped = false
    const { database = 0 } = call
    if (command.access === 'read' && readSession === null)
      replica.enqueueRead({
        command,
        args,
        database,
        mayFollow: isAtFollower,
        // An acknowledged transaction has been prepared in every shard, so a confirmed read finds its locks on a follower too.
        mustWaitAtLeader:
          isAtFollower && isOnAllKeys(command)
            ? () => awaitedBy(located, replica.locks).length > 0
            : undefined,
        client: call.order,
        claim,
        caller: call,
        startLeftMs: located.startLeftMs,
        deadline,
        trace,
        settle,
      })
    else {
      const operations = command.operations?.(args) ?? [{ command: command.name, args }]
      try {
        rejectAbove(this.options.metadata(), neededBy(command, operations), this.options.commands)
      } catch (error) {
        done(notSent(error as Error))
        return
      }
      isStamped =
        command.destroys ?? (command.operations !== undefined && destroys(operations, this.options.commands))
      const isIndependent = command.isIndependent === true
      this.proposals.count++
      replica.enqueueWrite({
        operations,
        request: located.request,
        session: readSession ?? call.session,
        level: levelIn(this.options.metadata()),
        writeMebibytes: this.options.writeMebibytes?.(),
        isIndependent,
        database,
        isOnlyCopy: command.name === internalNames.run && isOnlyCopy(args),
        successor,
        startLeftMs: located.startLeftMs,
        isWithdrawn: position?.isWithdrawn,
        onComputed: position?.onComputed,
        isRead: readSession !== null,
        orderKey: position?.orderKey ?? call.order,
        deadline,
        trace,
        settle,
      })
    }
    this.options.host.touch(replica)
  }

  /** Counts a failed proposal. A rejection by the command itself is not a failure to commit. */
  private countProposal(command: Command, args: readonly Bytes[], error: Error): void {
    // This is no failure: if a shard rejects a batch, the batch's commands run again.
    if (hasCode(error, 'OVERLOADED', 'STALLED') && isBatchStep({ command: command.name, args })) return
    const { failures } = this.proposals
    if (command.access === 'read' || !isError(error) || !proposalFailures.includes(error.kind)) return
    failures.set(error.kind, (failures.get(error.kind) ?? 0) + 1)
  }
}

/** Returns the operations that determine the required feature level, including the call that wraps them. */
export function neededBy(command: Command, operations: readonly Operation[]): readonly Operation[] {
  return command.operations === undefined ? operations : [{ command: command.name, args: [] }, ...operations]
}

/** A write is settled as soon as its entry is applied, so the log clock of `stamper` is the time of that entry. */
function resultOf(
  command: Command,
  { replies, index, isDuplicate }: Settled & { readonly ok: true },
  stamper: Replica | null,
): CallResult {
  // The session of a transaction's retry may have the replies of the whole call, if one shard had all its keys then.
  const isOne = command.operations === undefined && replies.length === 1
  const reply = isOne ? (replies[0] as Reply) : atomicReply(replies)
  if (stamper === null) return { reply, revision: index, lagMs: 0 }
  return { reply, revision: index, lagMs: 0, stampMs: isDuplicate === true ? 0 : stamper.logClockMs }
}
