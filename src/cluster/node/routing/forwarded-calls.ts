import { hasCode, outcomeUnknown, RoundhouseError } from '../../../base/errors.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import { prices } from '../../../base/lib/prices.ts'
import { type Outcome, reportIn } from '../../../core/commands/machine/call-codec.ts'
import { finish } from '../../../core/commands/transactions/commands.ts'
import { Backlog, backlogMsMin } from '../../shard/loop/backlog.ts'
import { type Span, spanOf } from '../../shard/loop/delays.ts'
import type { Call, OutgoingCall } from '../ports.ts'
import { costInReport, hasSpans, spansOfReport } from '../slow-log/timeline.ts'
import { bytesOf } from './bundle.ts'
import type { BusyShards } from './busy-shards.ts'
import { applied, type CallOutcome, failureOf } from './call-outcome.ts'
import type { ShardContext } from './context.ts'
import type { LocatedCall } from './located-call.ts'

export interface ForwardedCallsOptions extends ShardContext {
  /** The known leader's term, or 0 if there is none and the first candidate is only a guess. */
  readonly leaderTerm: (shard: number) => number
  /** Whether no response can be expected from the node. */
  readonly isGone: (node: string) => boolean
  /** Called repeatedly while a node is slow to respond, to find out whether it can still be reached. */
  readonly probe?: (node: string) => void
}

/** Implemented by shard-calls.ts. */
interface Sender {
  readonly busy: BusyShards
  isLate(located: LocatedCall): boolean
  isPartitioned(shard: number): boolean
  leadsLocally(shard: number): boolean
}

/** The node that an attempt goes to. */
export interface Leader {
  readonly node: string
  readonly address: string
  /** The presumed leader at that time. It differs from `node` if it has already rejected the call. */
  readonly likeliest: string | null
}

/** An attempt that is waiting for another node's response. The response can arrive after the next attempt has started. */
interface Attempt extends OutgoingCall, Omit<Leader, 'address'> {
  readonly located: LocatedCall
  /** The calls that were sent together, starting with `located`. */
  readonly bundle: readonly LocatedCall[]
  readonly isRepeatable: boolean
  readonly leaderTerm: number
  readonly sentMs: number
  readonly resolve: (outcome: CallOutcome) => void
  isAbandoned: boolean
  /** Since when the shard has not been led by `node`, or null while it is. */
  deposedMs: number | null
  /** Unless it was lost, it has arrived by then. */
  arrivedMs: number
  /** Since when `node` is known not to hold it, or null. */
  missingMs: number | null
}

/** The minimum wait, so that a response in flight during a leader change can still arrive. */
const responseMsMax = 300
/** The longest wait beyond a call's timeout, for a shard that stays busy. */
const graceMs = 300_000
/** A connection moves one flow-control window per round trip, and a round trip between overloaded nodes can take seconds. */
const bytesPerMsMin = 256

/**
 * Ends the wait for responses that can no longer be expected. A call times out here instead of in the transport, because
 * its deadline may be renewed.
 *
 * A partitioned leader never responds, and the other nodes elect a new one. A retryable call then fails early instead
 * of waiting for its deadline, so that it can be sent to the new leader. Any other call does so only if its node is gone,
 * because a former leader that still responds knows the outcome.
 */
export class ForwardedCalls {
  private readonly options: ForwardedCallsOptions
  private readonly sender: Sender
  private readonly byShard = new Map<number, ChurnMap<number, Attempt>>()
  /** By node. The leader knows nothing of a call that is still on its way, or whose response is. */
  private readonly backlogs = new Map<string, Backlog>()
  /** The results of `bytesTo` in the current review. */
  private readonly reviewedBytes = new Map<string, number>()
  private lastId = 0

  constructor(options: ForwardedCallsOptions, sender: Sender) {
    this.options = options
    this.sender = sender
  }

  /** Sends the call that stands for the bundle. Resolves with the response, or with a failure once it can no longer be expected. */
  send(
    call: Call,
    bundle: readonly LocatedCall[],
    isRepeatable: boolean,
    { node, address, likeliest }: Leader,
  ): Promise<CallOutcome> {
    return new Promise(resolve => {
      const located = bundle[0]!
      const { shard } = located
      const id = ++this.lastId
      const leaderTerm = this.options.leaderTerm(shard)
      const sentMs = this.options.clock.now()
      const attempt: Attempt = {
        call,
        graceMs,
        deadline: 0,
        receive: outcome => {
          waiting.delete(id)
          this.received(attempt, outcome)
        },
        located,
        bundle,
        isRepeatable,
        node,
        likeliest,
        leaderTerm,
        sentMs,
        resolve,
        isAbandoned: false,
        deposedMs: null,
        arrivedMs: sentMs,
        missingMs: null,
      }
      if (!this.byShard.has(shard)) this.byShard.set(shard, new ChurnMap())
      const waiting = this.byShard.get(shard)!
      waiting.set(id, attempt)
      this.options.peers.submit(address, attempt)
    })
  }

  private received(attempt: Attempt, outcome: Outcome): void {
    const { node, likeliest, leaderTerm, sentMs, resolve } = attempt
    if (!(outcome instanceof Error)) {
      const nowMs = this.options.clock.now()
      this.backlogOf(node).noteCompleted(nowMs - sentMs)
      this.options.host.delays.forwards.note(nowMs - sentMs, nowMs)
    }
    this.explain(attempt, outcome)
    if (node === likeliest && leaderTerm > 0 && hasCode(outcome, 'UNREACHABLE')) this.noteLost(attempt)
    resolve(outcome instanceof Error ? failureOf(outcome) : applied(outcome))
  }

  /**
   * Tells the calls where the round trip went. What the leader has not reported counts as the network. A report that arrives
   * after the timeout still reaches the entry in the slow log.
   */
  private explain(call: Attempt, outcome: Outcome | null): void {
    const { delays } = this.options.host
    const nowMs = this.options.clock.now()
    const report = outcome === null ? undefined : reportIn(outcome)
    if (outcome !== null) this.charge(call, costInReport(report))
    if (!hasSpans(report) && nowMs - call.sentMs < delays.floorMs) return
    const trip = spanOf('network', call.located.shard, call.sentMs, nowMs, call.node)
    if (!call.isAbandoned) this.add(call, trip)
    for (const span of spansOfReport(report ?? [], trip)) this.add(call, span)
  }

  /** A leader reports one cost for a whole bundle. */
  private charge({ bundle }: Attempt, leaderUs: number): void {
    const us = prices.forward + Math.round(leaderUs / bundle.length)
    for (let i = 0; i < bundle.length; i++) bundle[i]!.trace?.charge(us)
  }

  private noteLost(call: Attempt): void {
    const span = spanOf('no_leader', call.located.shard, call.sentMs, this.options.clock.now())
    this.add(call, { ...span, lostLeader: call.node })
  }

  private add({ bundle, located }: Attempt, span: Span): void {
    const { delays } = this.options.host
    for (const { trace } of bundle) trace?.add(span)
    // These causes concern only some keys or calls of the shard.
    if (span.cause === 'lock' || span.cause === 'earlier_calls') return
    if (span.cause !== 'execution') delays.share(span)
    else if (located.command.access === 'write') delays.share({ ...span, cause: 'long_write' })
  }

  private backlogOf(node: string): Backlog {
    const { clock, timeoutMsMax } = this.options
    if (!this.backlogs.has(node)) this.backlogs.set(node, new Backlog(clock, timeoutMsMax))
    return this.backlogs.get(node)!
  }

  private isLate(call: Attempt, nowMs: number): boolean {
    const { located, node, sentMs, deposedMs } = call
    const { shard, timeoutMs } = located
    if (nowMs < located.deadline && nowMs < sentMs + timeoutMs / 2) return false
    // Large calls are sent interleaved, so none may have completed yet.
    const sendingMs = this.sender.busy.hasResponded(shard, sentMs) ? this.bytesTo(node) / bytesPerMsMin : 0
    const delayMs = Math.max(this.backlogOf(node).delayMs, sendingMs)
    call.arrivedMs = Math.max(call.arrivedMs, sentMs + timeoutMs / 2 + delayMs)
    const isMissing = call.arrivedMs < this.sender.busy.heldSinceMs(shard, node)
    call.missingMs = isMissing ? (call.missingMs ?? nowMs) : null
    // The progress of a shard must not keep a lost call waiting. A node that has no work left for it may only have sent its response.
    const isOverdue = (sinceMs: number | null) => sinceMs !== null && nowMs >= sinceMs + timeoutMs + delayMs
    if (isOverdue(deposedMs) || isOverdue(call.missingMs)) return true
    if (nowMs < located.deadline) return false
    // The call has only been waiting behind others to its node.
    if (delayMs >= backlogMsMin && nowMs < sentMs + delayMs + timeoutMs) this.sender.busy.note(shard)
    return this.sender.isLate(located)
  }

  /** The size of the calls that wait for the node. */
  private bytesTo(node: string): number {
    const known = this.reviewedBytes.get(node)
    if (known !== undefined) return known
    let bytes = 0
    for (const waiting of this.byShard.values())
      for (const call of waiting.values())
        if (call.node === node) for (const each of call.bundle) bytes += bytesOf(each)
    this.reviewedBytes.set(node, bytes)
    return bytes
  }

  /** Must be called every few ticks. */
  review(): void {
    const { clock, nodeId, candidates, probe } = this.options
    const nowMs = clock.now()
    const beforeMs = nowMs - responseMsMax
    if (this.reviewedBytes.size > 0) this.reviewedBytes.clear()
    for (const [shard, waiting] of this.byShard) {
      if (waiting.size === 0) continue
      const leader = this.sender.leadsLocally(shard) ? nodeId : (candidates(shard)[0] ?? null)
      const isPartitioned = this.sender.isPartitioned(shard)
      const term = this.options.leaderTerm(shard)
      for (const [id, call] of waiting.entries()) {
        const { located, node, likeliest, leaderTerm, sentMs, resolve } = call
        // A node that was only a guess when the call was sent may have been elected since.
        const isElsewhere = leader !== node && (leader !== likeliest || term > leaderTerm)
        call.deposedMs = isElsewhere ? (call.deposedMs ?? nowMs) : null
        const isLost = this.options.isGone(node)
          ? leader !== node || isPartitioned
          : call.isRepeatable && (isElsewhere || isPartitioned)
        // A new leader defers other writes for a FINISH, and for less than `responseMsMax` (transactions/inherited-pieces.ts).
        if (isLost && (sentMs <= beforeMs || (isElsewhere && located.command === finish))) {
          waiting.delete(id)
          this.noteLost(call)
          call.isAbandoned = true
          const why = `${node} did not respond and no longer leads shard ${shard}`
          resolve(failureOf(outcomeUnknown(why)))
        } else if (this.isLate(call, nowMs)) {
          waiting.delete(id)
          this.explain(call, null)
          call.isAbandoned = true
          const facts = { afterMs: Math.round(located.timeoutMs), what: `a call at ${node}` }
          resolve(failureOf(new RoundhouseError('DEADLINE', facts)))
        } else if (sentMs <= beforeMs) {
          this.sender.busy.query(shard, node)
          probe?.(node)
        }
      }
    }
  }
}
