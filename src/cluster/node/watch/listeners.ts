import { type Clock, sleep } from '../../../base/lib/clock.ts'
import { callOthers } from '../every-node.ts'
import { Component, type Part } from '../part.ts'
import type { PeerRequest } from '../peer-methods.ts'
import type { OtherNodes } from '../routing/context.ts'

/**
 * Some changes are deferred unless a listener waits for them: the sweep that reports an expiry, and the pieces of a committed transaction
 * (transactions/finisher.ts). A node with watches therefore renews a short lease on all other nodes. Blocking pops, key notifications and
 * client tracking use watches too.
 */
export interface ListenersOptions extends OtherNodes {
  readonly clock: Clock
  readonly reportsExpiries: () => boolean
  readonly watchedShards: () => readonly number[]
  /** Removes expired keys from the shards that this node leads. */
  readonly sweep: () => void
}

const sweepMs = 200
const announceMs = 1_000
const leaseMs = 3_000

export class Listeners extends Component<ListenersOptions> implements Part {
  readonly onStop = { handedOver: () => this.stop() }
  private isRunning = false
  private isStopped = false
  /** Until when some node is assumed to wait for expiries, and for the changes of each shard. */
  private expiriesUntilMs = Number.NEGATIVE_INFINITY
  private readonly shardsUntilMs = new Map<number, number>()
  /** What the other nodes were told in the current interval. */
  private announced = { atMs: Number.NEGATIVE_INFINITY, shards: new Set<number>(), hasExpiries: false }

  isWatched(shard: number): boolean {
    const untilMs = this.shardsUntilMs.get(shard)
    return untilMs !== undefined && this.options.clock.now() < untilMs
  }

  /** Takes the announcement of a node. */
  receive({ shards = [], ignoresExpiry }: PeerRequest<'KEYS.HEARD'>): void {
    const untilMs = this.options.clock.now() + leaseMs
    for (const shard of shards) this.shardsUntilMs.set(shard, untilMs)
    if (ignoresExpiry === true) return
    this.expiriesUntilMs = untilMs
    void this.run()
  }

  /** A watch on this node is about to open. */
  noteWatch(shards: readonly number[], hasExpiries: boolean): void {
    this.announce(shards, hasExpiries)
    void this.run()
  }

  stop(): void {
    this.isStopped = true
  }

  private async run(): Promise<void> {
    if (this.isRunning || this.isStopped) return
    this.isRunning = true
    const { clock, reportsExpiries, watchedShards, sweep } = this.options
    for (; !this.isStopped; await sleep(clock, sweepMs)) {
      this.announce(watchedShards(), reportsExpiries())
      if (clock.now() < this.expiriesUntilMs) sweep()
      // A watch that is still opening has just been announced.
      else if (clock.now() >= this.announced.atMs + leaseMs) break
    }
    this.isRunning = false
  }

  /** Sends nothing that was already sent in this interval. */
  private announce(shards: readonly number[], hasExpiries: boolean): void {
    const { clock } = this.options
    if (shards.length === 0 && !hasExpiries) return
    if (clock.now() >= this.announced.atMs + announceMs)
      this.announced = { atMs: clock.now(), shards: new Set(), hasExpiries: false }
    const { announced } = this
    const added = shards.filter(shard => !announced.shards.has(shard))
    if (added.length === 0 && (announced.hasExpiries || !hasExpiries)) return
    for (const shard of added) announced.shards.add(shard)
    announced.hasExpiries ||= hasExpiries
    const request = { shards: added, ignoresExpiry: !hasExpiries }
    this.receive(request)
    void callOthers(this.options, 'KEYS.HEARD', request, announceMs)
  }
}
