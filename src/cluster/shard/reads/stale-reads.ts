/**
 * Reads of a replica's own rows, without contacting the leader, and what the replica knows about their age.
 *
 * The log clock stops while a shard is idle, so a stale read also hides the keys that have expired since. Invariant: it
 * does so only up to a time at which the shard was *settled*: no write had a timestamp without being applied here. Such a
 * write, for example a long script, could still renew a key that has expired since it started.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import type { StateMachine } from '../../../core/commands/machine/machine.ts'
import type { Message } from '../../../core/raft/types.ts'
import type { SpanSink } from '../loop/delays.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import type { Read } from '../writes/proposal.ts'
import type { LongReads } from './long-reads.ts'
import type { ShortReads } from './short-reads.ts'

/** The maximum difference between two nodes' views of the cluster time. */
const clocksApartMsMax = 1_000

export interface StaleRead {
  readonly reply: Reply
  readonly index: number
  /** The time since the replica was last known to be caught up. No key in the reply expired longer ago. */
  readonly lagMs: number
}

interface StaleReadsOptions {
  readonly machine: StateMachine
  readonly clock: Clock
  readonly short: ShortReads
  readonly long: LongReads
  /** NaN while it is unknown. */
  readonly clusterMs: () => number
  /** The shortest election timeout. A leader that is reachable sends several messages in this time. */
  readonly electionMs: number
  /** The last entry of the log at startup. */
  readonly lastAtStart: { readonly index: number; readonly term: number }
}

/** Tells a follower that the shard is not settled. Raft leaves this field of a heartbeat unused. */
export function markUnsettled(heartbeat: { reject: boolean }): void {
  heartbeat.reject = true
}

/** The latest moment at which the leader reported a commit index that is applied by now. */
class Reports {
  /** On the monotonic clock. It starts as a double so that V8 does not deoptimize on the first timestamp. */
  reachedMs = Number.NEGATIVE_INFINITY
  /** The oldest report that is not applied yet, or 0. Under load, one that followed every message would never be reached. */
  private index = 0
  private arrivedMs = Number.NEGATIVE_INFINITY

  add(index: number, appliedIndex: number, nowMs: number): void {
    if (appliedIndex < this.index) return
    this.index = index
    this.arrivedMs = nowMs
    this.applied(appliedIndex)
  }

  applied(appliedIndex: number): void {
    if (this.index === 0 || appliedIndex < this.index) return
    this.reachedMs = this.arrivedMs
    this.index = 0
  }
}

export class StaleReads {
  private readonly replica: ReplicaView
  private readonly options: StaleReadsOptions
  /** The first complete commit index since startup, as leader or from one. Reads wait until it is applied. */
  private freshFrom: number | null = null
  /** The term whose leader is known to have committed an entry of its own, so that its commit index is complete. */
  private freshTerm = 0
  private readonly caughtUp = new Reports()
  private readonly settled = new Reports()
  /** When a leader's last message arrived, and until when its messages may be old ones. On the monotonic clock. */
  private heardMs = Number.NEGATIVE_INFINITY
  private backlogUntilMs = Number.NEGATIVE_INFINITY
  /** When the shard was last settled with this replica as its leader, in Unix milliseconds. */
  private leaderSettledMs = Number.NEGATIVE_INFINITY
  /** The time up to which reads hide expired keys, in Unix milliseconds. It never decreases, so they stay expired. */
  private staleMs = Number.NEGATIVE_INFINITY

  constructor(replica: ReplicaView, options: StaleReadsOptions) {
    this.replica = replica
    this.options = options
  }

  /**
   * Whether the rows are at least as new as anything this node served or acted on before it restarted. They may be
   * older until the replica has applied a commit index received from a leader since.
   */
  get isFresh(): boolean {
    const { isCaughtUpLeader, appliedIndex, appliedTerm } = this.replica
    if (isCaughtUpLeader) return true
    // A leader's message may predate the restart. The node served only entries that were in its log then, so also wait
    // until those are applied or replaced.
    const { lastAtStart } = this.options
    const isReplayed = appliedIndex >= lastAtStart.index || appliedTerm > lastAtStart.term
    return isReplayed && this.freshFrom !== null && appliedIndex >= this.freshFrom
  }

  /**
   * Tracks the leader's commit index. A new leader's may be lower than what this node has already served. It is
   * complete only once the leader sends `leaderCommit`; from then on, the commit index in its appends is complete too.
   */
  received({ kind, term, commit, leaderCommit, reject: isUnsettled }: Message): void {
    const { appliedIndex } = this.replica
    const { clock, electionMs } = this.options
    const nowMs = clock.now()
    // A partition or a pause of this process holds messages back, and then delivers them at once. Their arrival says nothing
    // about the present. A replica that has no report yet has a new connection.
    if (nowMs - this.heardMs > electionMs && this.freshFrom !== null)
      this.backlogUntilMs = nowMs + electionMs / 2
    this.heardMs = nowMs
    if (leaderCommit > 0) this.freshTerm = term
    const reported = kind === 'MsgApp' ? commit : leaderCommit
    if (reported === 0 || term !== this.freshTerm) return
    // A delayed message that is behind the applied index proves nothing about freshness.
    if (reported < appliedIndex || nowMs < this.backlogUntilMs) return
    this.freshFrom ??= reported
    this.caughtUp.add(reported, appliedIndex, nowMs)
    if (kind === 'MsgHeartbeat' && !isUnsettled) this.settled.add(reported, appliedIndex, nowMs)
  }

  /** Must be called when the applied index has risen. */
  applied(appliedIndex: number): void {
    this.caughtUp.applied(appliedIndex)
    this.settled.applied(appliedIndex)
  }

  /** A leader receives no commit index, so it records its own for the reads that it serves after stepping down. */
  caughtUpAsLeader(): void {
    this.freshFrom ??= this.replica.appliedIndex
    this.caughtUp.reachedMs = this.options.clock.now()
  }

  /** Must be called before a write gets its timestamp, if the shard is settled. */
  settledAsLeader(clusterMs: number): void {
    if (!Number.isNaN(clusterMs)) this.leaderSettledMs = clusterMs
  }

  /**
   * Returns null if the read is too long for the main thread. Throws NOT_READY until the replica is fresh, and while its rows are not
   * whole. Also throws the command's errors.
   */
  read(
    command: Command,
    args: readonly Bytes[],
    database: number,
    writeMebibytes: number,
    trace?: SpanSink,
  ): StaleRead | null {
    const { replica } = this
    const { short } = this.options
    this.checkReadable()
    const clusterMs = this.options.clusterMs()
    if (Number.isNaN(clusterMs)) throw replica.clockUnknown()
    const nowMs = this.options.clock.now()
    const { isSettledLeader } = replica
    let lagMs = this.lagMsAt(nowMs)
    const unsettledMs = Math.min(clusterMs - this.leaderSettledMs, nowMs - this.settled.reachedMs)
    const settledMs = isSettledLeader ? clusterMs : clusterMs - Math.max(0, unsettledMs)
    // The leader's clock may be behind this one, and the key would then still exist there.
    this.staleMs = Math.max(this.staleMs, Math.floor(settledMs - clocksApartMsMax))
    const options = { nowMs: this.staleMs, database, writeMebibytes }
    const steps = replica.work.startRun()
    let result = short.run(command, args, { wallNowMs: clusterMs, ...options })
    if (result.kind === 'clock-wanted') {
      result = short.run(command, args, { wallNowMs: null, ...options })
      lagMs = this.lagMsWithExpired(nowMs, clusterMs)
    }
    replica.work.endRead(steps, args.length, result.kind === 'reply' ? result.reply : null, trace)
    assert(result.kind !== 'clock-wanted', 'a stale read requested a clock entry')
    if (result.kind === 'outlasted') return null
    if (result.kind === 'rejected') {
      if (result.error.code === 'CORRUPT') replica.halt(result.error.message)
      throw result.error
    }
    return { reply: result.reply, index: result.revision, lagMs }
  }

  /** Must follow at once if `read` has returned null. */
  readInThread(read: Omit<Read, 'settle'>): Promise<StaleRead> {
    const { clock, clusterMs, long } = this.options
    // The thread may see later rows, which only makes the true lag smaller.
    const lagMs = this.lagMsWithExpired(clock.now(), clusterMs())
    return new Promise((resolve, reject) => {
      const settle: Read['settle'] = result =>
        result.ok ? resolve({ reply: result.replies[0]!, index: result.index, lagMs }) : reject(result.error)
      long.start({ ...read, settle }, this.staleMs, 'stale')
    })
  }

  lagMsAt(nowMs: number): number {
    return this.replica.isCaughtUpLeader ? 0 : Math.max(0, Math.round(nowMs - this.caughtUp.reachedMs))
  }

  /** The lag of a reply that may show keys which have expired since `staleMs`. */
  private lagMsWithExpired(nowMs: number, clusterMs: number): number {
    const shownMs = Math.ceil(clusterMs - Math.max(this.staleMs, this.options.machine.logClockMs))
    return Math.max(this.lagMsAt(nowMs) + clocksApartMsMax, shownMs)
  }

  private checkReadable(): void {
    const { group, halted, rules } = this.replica
    if (halted !== null) throw new RoundhouseError('QUARANTINED', { shard: group, why: halted })
    const { isFresh } = this
    if (isFresh && rules.read === 'go') return
    const state =
      isFresh && rules.read === 'wait' ? 'is applying a large write' : 'has not caught up since its start'
    throw new RoundhouseError('NOT_READY', { why: `its replica of shard ${group} ${state}` })
  }
}
