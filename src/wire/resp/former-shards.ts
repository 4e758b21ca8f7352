/**
 * The shards that a node's SCAN on the cluster port covers although the node no longer leads them.
 *
 * A cluster client scans the nodes one after another, and each scan starts at cursor 0. If a shard moves from a node that the client has
 * yet to scan to one that it has scanned, or that its map lacks, only the former leader can return the keys. That node cannot tell
 * when the client began, so it covers the shard for as long as a scan of the cluster may take. SCAN may repeat keys, but not omit them.
 */
import { descendantsOf, inherited } from '../../base/api/slot.ts'
import type { Clock } from '../../base/lib/clock.ts'

export const formerShardLimits = {
  checkMs: 500,
  /** A scan of the cluster may take this long, plus `msPerKey` for each of the cluster's keys. */
  scanMs: 10 * 60_000,
  msPerKey: 1,
} as const

export interface ShardSource {
  /** The shards that a new map would assign to any node, and to this one. There are none until the node has joined. */
  assigned(): { readonly all: readonly number[]; readonly own: readonly number[] }
  /** Counts the keys of the whole cluster. */
  countKeys(): Promise<number>
}

export class FormerShards {
  private readonly clock: Clock
  /** Null until the first check that knows the cluster. */
  private owned: ReadonlySet<number> | null = null
  /** The shards that were lost since the keys were last counted. */
  private uncounted = new Set<number>()
  private coveredUntilMs = new Map<number, number>()
  private isCounting = false
  private isFollowing = false
  private cancel = () => {}

  constructor(clock: Clock) {
    this.clock = clock
  }

  has(shard: number): boolean {
    if (this.owned === null) return this.isFollowing
    if (this.owned.has(shard) || this.uncounted.has(shard)) return true
    return this.clock.now() < (this.coveredUntilMs.get(shard) ?? Number.NEGATIVE_INFINITY)
  }

  /** Checks periodically until `stop`, because leaders also move while no client is connected to this node. */
  follow(source: ShardSource): void {
    this.stop()
    this.isFollowing = true
    this.check(source)
    this.cancel = this.clock.after(formerShardLimits.checkMs, () => this.follow(source))
  }

  double(times: number): void {
    this.owned &&= new Set(descendantsOf(this.owned, times))
    this.uncounted = new Set(descendantsOf(this.uncounted, times))
    this.coveredUntilMs = inherited(this.coveredUntilMs, times)
  }

  stop(): void {
    this.cancel()
  }

  private check(source: ShardSource): void {
    const { all, own } = source.assigned()
    if (all.length === 0) return
    // Before it restarted, the node may have led any shard.
    const before = this.owned ?? all
    this.owned = new Set(own)
    for (const shard of before) if (!this.owned.has(shard)) this.uncounted.add(shard)
    if (this.uncounted.size > 0 && !this.isCounting) void this.count(source)
  }

  private async count(source: ShardSource): Promise<void> {
    const { uncounted } = this
    const lost = [...uncounted]
    this.isCounting = true
    // After a failure or a doubling the shards stay covered, and the next check counts again.
    const keys = await source.countKeys().catch(() => null)
    this.isCounting = false
    if (keys === null || uncounted !== this.uncounted) return
    // No key exists throughout a scan during which the cluster is empty, so the first moves in a new cluster cause no repetitions.
    const { scanMs, msPerKey } = formerShardLimits
    const untilMs = this.clock.now() + (keys === 0 ? 0 : scanMs + keys * msPerKey)
    for (const shard of lost) {
      this.uncounted.delete(shard)
      this.coveredUntilMs.set(shard, untilMs)
    }
  }
}
