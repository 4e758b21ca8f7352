import { cursorText } from '../../../base/api/watch-cursor.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Clock, Pause } from '../../../base/lib/clock.ts'
import { turnOfReceiver } from '../../../base/lib/fan-out.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Target } from '../../../core/keyspace/watch/changes.ts'
import type { FeedRead, Subscriber, Subscription } from './feed.ts'
import type { OpenWatch, WatchOptions, WatchResult } from './ports.ts'

export const patienceLimits = {
  /** A client keeps up if it takes the result of each `next` within this time. */
  blockedMs: 250,
  /** The most that one observation counts for, so that a long turn of this node is not held against the client. */
  sampleMs: 10,
} as const

/** What a watch needs from its node. */
export interface WatchOwner {
  readonly clock: Clock
  positionOf(subscription: Subscription): number
  /** The shard's last entry as far as this node knows, or -1 if it is unknown. */
  endOf(shard: number): number
  /** Reads the changes after the position of a subscription that is behind. Returns null if it must wait. */
  read(subscription: Subscription, bytesMax: number): Promise<FeedRead | null>
  /** Moves a watch that has been detached to the current shards. */
  reattach(watch: Watch): void
  /** Called by each watch when it closes. */
  closed(watch: Watch): void
}

export interface Scope {
  readonly target: Target
  /** For a watch of one shard: a slot that follows the target, and the shard's number in cursors and results (target.ts). */
  readonly single?: { readonly slot: number; readonly number: number } | undefined
}

/** One watch, which has a subscription for each of its shards and tracks those that are behind. */
export class Watch implements OpenWatch, Subscriber {
  subscriptions: readonly Subscription[] = []
  readonly scope: Scope
  /** The shards have doubled, and its subscriptions still name the parents. */
  isDetached = false
  private readonly watches: WatchOwner
  /** Ordered by when they fell behind, so that every shard gets its turn. */
  private behind = new Set<Subscription>()
  private readonly options: Pick<WatchOptions, 'isBlocked' | 'isLenient'>
  /** `reading` lasts only while older changes are fetched from other nodes. */
  private activity: 'sending' | 'waiting' | 'reading' = 'sending'
  private blockedMs = 0
  private sampledMs = Number.NEGATIVE_INFINITY
  private failure: Error | null = null
  private isClosed = false
  private isCursorDue = false
  private readonly pause = new Pause()

  constructor(
    watches: WatchOwner,
    scope: Scope,
    positions: ReadonlyMap<number, number>,
    options: Watch['options'],
  ) {
    this.watches = watches
    this.options = options
    this.scope = scope
    this.subscribe(positions)
  }

  subscribe(positions: ReadonlyMap<number, number>): void {
    const { target } = this.scope
    this.isDetached = false
    this.subscriptions = [...positions]
      .sort(([a], [b]) => a - b)
      .map(([shard, position]) => ({ shard, target, position, isWaiting: false, watch: this }))
    this.behind = new Set(this.subscriptions)
  }

  get cursor(): ReadonlyMap<number, number> {
    return new Map(this.subscriptions.map(each => [this.numberOf(each), this.watches.positionOf(each)]))
  }

  private numberOf({ shard }: Subscription): number {
    return this.scope.single?.number ?? shard
  }

  /** The cursor changes its shards only in `next`, so a caller that is still sending a result can rely on it. */
  detach(): void {
    this.isDetached = true
    this.freeze()
  }

  /** Makes `next` ask for the cursor to be sent, once it has returned all changes. */
  announceCursor(): void {
    this.isCursorDue = true
    this.pause.wake()
  }

  /** All watches of a node get here at once, so they take turns. A change that arrives meanwhile holds the cursor back. */
  private async cursorDue(): Promise<WatchResult> {
    await turnOfReceiver(turnBudgetOf(this.watches.clock), 'sending cursors to watches')
    this.isCursorDue = false
    return { kind: 'idle', isCursorDue: true }
  }

  onBehind(subscription: Subscription): void {
    this.behind.add(subscription)
    this.pause.wake()
  }

  onLeaderless(error: Error): void {
    if (this.options.isLenient !== true) this.fail(error)
  }

  /** Each call is an observation. Waiting for another node counts like waiting for the client, because that node may be gone. */
  keepsUp(): boolean {
    const { isBlocked } = this.options
    if (isBlocked === undefined || this.failure !== null) return false
    const nowMs = this.watches.clock.now()
    if (this.activity === 'reading' || (this.activity === 'sending' && isBlocked()))
      this.blockedMs += Math.min(nowMs - this.sampledMs, patienceLimits.sampleMs)
    this.sampledMs = nowMs
    return this.blockedMs < patienceLimits.blockedMs
  }

  async next(bytesMax: number, waitMs: number): Promise<WatchResult> {
    this.activity = 'waiting'
    this.blockedMs = 0
    const untilMs = this.watches.clock.now() + waitMs
    try {
      for (;;) {
        if (this.failure !== null) throw this.failure
        if (this.isDetached && !this.isClosed) {
          this.watches.reattach(this)
          return await this.cursorDue()
        }
        const [subscription] = this.behind
        if (subscription === undefined) {
          if (this.isCursorDue) return await this.cursorDue()
          const leftMs = untilMs - this.watches.clock.now()
          if (this.isClosed || leftMs <= 0) return { kind: 'idle' }
          await this.pause.wait(leftMs, this.watches.clock)
          continue
        }
        await turnOfReceiver(turnBudgetOf(this.watches.clock), 'sending changes to a watch')
        if (this.failure !== null) throw this.failure
        if (!this.behind.delete(subscription)) continue
        this.activity = 'reading'
        const found = await this.watches.read(subscription, bytesMax)
        this.activity = 'waiting'
        // The children may have what their parent lacks.
        if (found === null || (found.kind === 'compacted' && this.isDetached)) continue
        // A node that is stopping or cut off could not query the other replicas, so it reports that instead.
        if (found.kind === 'compacted') throw this.failure ?? this.compacted(subscription, found.start)
        if (!subscription.isWaiting && !this.isClosed && !this.isDetached) this.behind.add(subscription)
        const { changes, position, hasGap } = found
        const result = { kind: 'changes', shard: this.numberOf(subscription), changes, position } as const
        if (hasGap === true) return { ...result, hasGap }
        if (changes.length > 0) return result
      }
    } finally {
      this.activity = 'sending'
    }
  }

  /** Resolves when a matching change arrives or after `waitMs`, without returning the change. */
  async changed(waitMs: number): Promise<void> {
    for (const subscription of [...this.behind]) {
      this.behind.delete(subscription)
      const found = await this.watches.read(subscription, 1)
      if (found !== null && (found.kind === 'compacted' || found.changes.length > 0 || found.hasGap)) return
    }
    if (this.failure === null && !this.isDetached && this.behind.size === 0)
      await this.pause.wait(waitMs, this.watches.clock)
  }

  fail(error: Error): void {
    this.failure ??= error
    this.pause.wake()
  }

  close(): void {
    this.isClosed = true
    this.freeze()
    this.watches.closed(this)
  }

  /** No change wakes the watch from now on, so its cursor must stop following the shards. */
  private freeze(): void {
    for (const each of this.subscriptions) {
      each.position = this.watches.positionOf(each)
      each.isWaiting = false
    }
    this.behind.clear()
    this.pause.wake()
  }

  /** The client rereads all keys after this error, so the other shards skip to their current positions too. */
  private compacted(subscription: Subscription, start: number): RoundhouseError {
    const { shard, position } = subscription
    for (const each of this.subscriptions) {
      const end = Math.max(this.watches.endOf(each.shard), each.shard === shard ? start : -1)
      if (each.shard === shard || !each.isWaiting) each.position = Math.max(each.position, end)
    }
    return new RoundhouseError('COMPACTED', {
      shard: this.numberOf(subscription),
      after: position,
      start,
      cursor: cursorText(this.cursor),
    })
  }
}
