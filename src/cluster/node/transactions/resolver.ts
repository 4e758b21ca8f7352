import { emptyBytes } from '../../../base/lib/bytes.ts'
import { forget, list } from '../../../core/commands/transactions/commands.ts'
import { decodeIds, encodeIds } from '../../../core/commands/transactions/messages.ts'
import type { OverdueLocks } from '../../../core/gossip/member.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import type { Holder } from '../../../core/keyspace/transactions/locks.ts'
import {
  deadlineOf,
  type KeyLocks,
  outcomesIn,
  pieceSteps,
} from '../../../core/keyspace/transactions/rows.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component } from '../part.ts'
import { renewalMs } from './leases.ts'
import type { LockGate } from './lock-gate.ts'
import { recover } from './recovery.ts'
import type { StepsOptions } from './steps.ts'
import { isCoordinatedBy } from './transaction-ids.ts'

/** The outcomes that one entry removes. */
const outcomesPerEntryMax = 1_000
const resolutionsInFlightMax = 1_000
/** The age from which the status shows a lock. That of a crashed coordinator has normally been resolved by then. */
const overdueMs = 3_000

/** From this age of a piece on, its coordinator has to show that it is there. */
const probeAfterMs = 300

/** The IDs of the pieces that each shard holds. */
type Lists = Map<number, Promise<string[]>>

interface PieceAge {
  /** When the piece was first seen, on the monotonic clock and on the replica's log clock. */
  readonly seenMs: number
  readonly seenLogMs: number
  /** The time since its PREPARE was first seen, or since its lease was renewed. */
  silentMs: number
  /** At the last review, this node was the leader and tried to resolve it. */
  isDue?: boolean
}

export type ResolverOptions = StepsOptions & { readonly gate: Pick<LockGate, 'delayedPrepares'> }

/**
 * Cleans up after coordinators, in the shards that this node leads. It ends transactions whose coordinator has failed or whose lease has run out (leases.ts),
 * and removes outcomes that no participant needs anymore. Ending a live transaction early is safe: it is then retried.
 */
export class Resolver extends Component<ResolverOptions> {
  readonly counters = { resolved: 0 }
  /** By shard and ID. Followers count too, so an election does not restart the times. */
  private pieces = new Map<string, PieceAge>()
  /**
   * The `silentMs` of the PREPAREs that wait for a lock, by shard and ID. If a lease started only with the lock, each waiting
   * PREPARE of a crashed coordinator would add a whole lease to the wait of the calls behind it.
   */
  private waits = new Map<string, number>()
  /** The transactions whose lease was renewed since the last review. */
  private readonly renewed = new Set<string>()
  /** Whether a replica may hold a piece that is not in `pieces`. */
  private hasNewPieces = true
  /** The replicas that have held a piece at two reviews. */
  private readonly withOldPieces = new Set<Replica>()
  /** The nodes whose process has ended, or that are silent. Their locks last no longer than their leaderships. */
  private failed: readonly string[] = []
  private isReviewDue = false
  private reviewedMs = 0
  private readonly resolving = new Set<string>()
  /** By ID. The pieces of a transaction share one, because it may ask all their shards. */
  private readonly recoveries = new Map<string, ReturnType<typeof recover>>()
  private readonly forgetting = new Set<number>()
  private forgottenMs = 0

  /** The age of the oldest piece in a replica on this node. */
  get oldestMs(): number {
    const nowMs = this.options.clock.now()
    return [...this.pieces.values()].reduce((oldest, { seenMs }) => Math.max(oldest, nowMs - seenMs), 0)
  }

  /** Reports the keys that stay locked in the shards that this node leads. */
  overdueLocks(): OverdueLocks[] {
    const { clock, host } = this.options
    if (this.pieces.size === 0) return []
    const beforeMs = clock.now() - overdueMs
    return [...host.all()].flatMap(({ group: shard, isLeader, locks }) => {
      let claims = 0
      let oldest: { readonly seenMs: number; readonly primary: number } | null = null
      for (const [id, holder] of isLeader ? locks.holders.entries() : []) {
        const seenMs = this.pieces.get(`${shard} ${id}`)?.seenMs
        if (seenMs === undefined || seenMs > beforeMs) continue
        claims += holder.locks.size
        if (oldest === null || seenMs < oldest.seenMs) oldest = { seenMs, primary: holder.primaryShard }
      }
      // Every gossip round asks, so it must not visit each key. One that several readers have locked can count more than once.
      const keys = Math.min(claims, locks.keys.size)
      return oldest === null || keys === 0 ? [] : [{ shard, keys, primary: oldest.primary }]
    })
  }

  /** Called when the replica has applied entries or a snapshot, or its role has changed. */
  progressed(replica: Replica): void {
    if (replica.locks.size === 0) return
    this.hasNewPieces = true
    if (this.failed.length === 0 || !replica.isLeader) return
    const isNewOrphan = (id: string) =>
      this.pieces.get(`${replica.group} ${id}`)?.isDue !== true && this.isOrphan(id)
    if (replica.locks.holders.keys().some(isNewOrphan)) this.reviewSoon()
  }

  /** A failure that is known waits neither for a lease nor for the next review. */
  reviewSoon(): void {
    if (this.isReviewDue) return
    this.isReviewDue = true
    this.options.clock.after(0, () => {
      this.isReviewDue = false
      this.review()
    })
  }

  private isOrphan(id: string): boolean {
    return this.failed.some(node => isCoordinatedBy(id, node))
  }

  /** Whether a replica on this node had held one of the keys locked for this long at the last review. */
  isLockedFor(locks: KeyLocks, ms: number): boolean {
    for (const replica of this.withOldPieces) {
      // A follower applies entries late, so the FINISH may be among those that wait. Only its log clock proves an age then.
      const isCurrent = replica.isLeader || replica.appliedIndex === replica.raft.lastIndex
      const isRecent = (id: string) => {
        const age = this.pieces.get(`${replica.group} ${id}`)
        if (age === undefined) return true
        return (isCurrent ? this.reviewedMs - age.seenMs : replica.logClockMs - age.seenLogMs) < ms
      }
      if (replica.locks.keys.excludesAny(locks, isRecent)) return true
    }
    return false
  }

  renew(ids: readonly string[]): void {
    for (const id of ids) this.renewed.add(id)
  }

  /** Must be called every few ticks. */
  review(): void {
    const { clock, host, gate, metadata, nodeId, hasRefused, isGone, isOverdue, probe } = this.options
    const nowMs = clock.now()
    const others = (metadata()?.nodes ?? []).map(each => each.nodeId).filter(id => id !== nodeId)
    this.failed = others.filter(id => (hasRefused(id) ? isGone(id) : isOverdue?.(id)))
    const isForgetDue = nowMs - this.forgottenMs >= transactionLimits.forgetMs
    if (isForgetDue) this.forgottenMs = nowMs
    // A node that was stalled could not receive renewals, so a long interval counts only in part.
    const elapsedMs = Math.min(nowMs - this.reviewedMs, renewalMs())
    this.reviewedMs = nowMs
    if (!isForgetDue && !this.hasNewPieces && this.pieces.size + this.waits.size + this.renewed.size === 0)
      return
    this.hasNewPieces = false
    const pieces = new Map<string, PieceAge>()
    const waits = new Map<string, number>()
    const lists: Lists = new Map()
    this.withOldPieces.clear()
    for (const replica of host.all()) {
      if (replica.group === metaGroup || replica.halted !== null) continue
      for (const [id, holder] of replica.locks.holders.entries()) {
        const name = `${replica.group} ${id}`
        const age = this.pieces.get(name) ?? {
          seenMs: nowMs,
          seenLogMs: replica.logClockMs,
          silentMs: this.waits.get(name) ?? -elapsedMs,
        }
        age.silentMs = this.renewed.has(id) ? 0 : age.silentMs + elapsedMs
        pieces.set(name, age)
        if (age.seenMs < nowMs) this.withOldPieces.add(replica)
        // The pieces of a large transaction take turns (width.ts), so the calls that wait for its locks are in a queue that moves.
        if (this.renewed.has(id) && holder.writeBytes >= transactionLimits.largePieceBytes) replica.noteBusy()
        if (age.silentMs >= probeAfterMs)
          for (const node of others) if (isCoordinatedBy(id, node)) probe?.(node)
        age.isDue = replica.isLeader && (age.silentMs >= transactionLimits.abandonedMs || this.isOrphan(id))
        if (age.isDue) void this.resolve(replica.group, id, holder)
      }
      // In a busy shard, a PREPARE may wait beyond its deadline, after which a live coordinator sends no renewals.
      for (const id of replica.suspendsDeadlines ? [] : gate.delayedPrepares(replica)) {
        const name = `${replica.group} ${id}`
        waits.set(name, this.renewed.has(id) ? 0 : (this.waits.get(name) ?? -elapsedMs) + elapsedMs)
      }
      if (isForgetDue && replica.isLeader) void this.forgetOld(replica, lists)
    }
    this.pieces = pieces
    this.waits = waits
    this.renewed.clear()
  }

  /** If a shard is unavailable, the next review tries again. */
  private async resolve(shard: number, id: string, { primaryShard: primary, step }: Holder): Promise<void> {
    const { steps } = this.options
    const name = `${shard} ${id}`
    if (this.resolving.has(name) || this.resolving.size >= resolutionsInFlightMax) return
    // Pieces that cannot be resolved must not use up the limit.
    if (steps.isUnreachable(primary)) return
    this.resolving.add(name)
    const recovery =
      this.recoveries.get(id) ?? recover(steps, primary, id).finally(() => this.recoveries.delete(id))
    this.recoveries.set(id, recovery)
    const resolved = await recovery
    if (resolved.status === 'applied') {
      const { participants } = resolved.result
      const revision = participants.get(shard) ?? 0
      const { status } = await steps.finish(shard, {
        id,
        verdict: revision > 0 ? 'commit' : 'abort',
        revision,
        // The coordinator may still be sending this PREPARE, or withdraw it. Without a record here, it would commit the new piece as
        // well, or abort the others. A holder of mere locks may have become such a piece during the recovery.
        participants: revision > 0 && step !== pieceSteps.piece ? participants : undefined,
      })
      if (status === 'applied') this.counters.resolved++
    }
    this.resolving.delete(name)
  }

  /**
   * An outcome is read here before its participants are queried. They prepared before it was recorded, so a participant
   * that no longer lists the piece has finished it. No entry is applied during a review, so the first pages of all shards
   * share their queries.
   */
  private async forgetOld(replica: Replica, lists: Lists): Promise<void> {
    const { group } = replica
    if (this.forgetting.has(group)) return
    this.forgetting.add(group)
    const unreachable = new Set<number>()
    try {
      for (let after = ''; replica.isLeader && !replica.isInstalling; lists = new Map()) {
        const old = this.oldOutcomes(replica, after)
        if (old.size === 0) return
        after = [...old.keys()].at(-1)!
        const shards = new Set([...old.values()].flat().filter(shard => !unreachable.has(shard)))
        for (const shard of shards) if (!lists.has(shard)) lists.set(shard, this.preparedAt(shard))
        const own = [...shards].map(shard => lists.get(shard)!.catch(() => void unreachable.add(shard)))
        for (const id of (await Promise.all(own)).flat()) old.delete(id ?? '')
        const ids = [...old]
          .filter(([, each]) => !each.some(shard => unreachable.has(shard)))
          .map(([id]) => id)
        if (ids.length > 0) await this.options.steps.send(group, forget, encodeIds(ids))
      }
    } catch {
      // The leader has changed, or the rows could not be read. The next round tries again.
    } finally {
      this.forgetting.delete(group)
    }
  }

  /** Returns a page of outcomes that are past their deadline, with the shards of their participants. */
  private oldOutcomes(replica: Replica, after: string): Map<string, number[]> {
    const nowMs = Math.max(this.options.steps.timeMs, replica.logClockMs)
    const old = new Map<string, number[]>()
    for (const [id, { participants }] of outcomesIn(replica.state, after)) {
      if (old.size === outcomesPerEntryMax || deadlineOf(id) >= nowMs) break
      old.set(id, [...participants.keys()])
    }
    return old
  }

  private async preparedAt(shard: number): Promise<string[]> {
    const { reply } = await this.options.steps.send(shard, list, [emptyBytes])
    return decodeIds(reply.kind === 'value' ? [reply.value] : [])
  }
}
