/** Records when the slot map changed. From this, redirects.ts infers which nodes a client's older map may lack. */
import { inherited } from '../../base/api/slot.ts'
import type { Clock } from '../../base/lib/clock.ts'

export class MapHistory {
  private readonly clock: Clock
  /** When this node lost each shard that it has had. It is infinite while the node has the shard. */
  private lostMs = new Map<number, number>()
  /** Since when each node has had slots without interruption. */
  private masterSinceMs = new Map<string, number>()

  constructor(clock: Clock) {
    this.clock = clock
  }

  note(ownShards: readonly number[], masters: readonly string[]): void {
    const nowMs = this.clock.now()
    for (const [shard, atMs] of this.lostMs) this.lostMs.set(shard, Math.min(atMs, nowMs))
    for (const shard of ownShards) this.lostMs.set(shard, Number.POSITIVE_INFINITY)
    this.masterSinceMs = new Map(masters.map(nodeId => [nodeId, this.masterSinceMs.get(nodeId) ?? nowMs]))
  }

  double(times: number): void {
    this.lostMs = inherited(this.lostMs, times)
  }

  /** Whether this node has had the shard at some time since then. */
  hasHeld(shard: number, sinceMs: number): boolean {
    return (this.lostMs.get(shard) ?? Number.NEGATIVE_INFINITY) >= sinceMs
  }

  /** The shards that this node has had at some time since then. */
  shardsSince(sinceMs: number): number[] {
    return [...this.lostMs.keys()].filter(shard => this.hasHeld(shard, sinceMs))
  }

  /** Whether every map since then has given the node slots. */
  isMasterSince(nodeId: string, sinceMs: number): boolean {
    return (this.masterSinceMs.get(nodeId) ?? Number.POSITIVE_INFINITY) < sinceMs
  }
}
