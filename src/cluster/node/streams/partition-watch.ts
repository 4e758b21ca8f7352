/**
 * Follows the ranges of the many partitions that one consumer reads. Its cost depends on the number of shards and of
 * changes, not on the number of partitions.
 *
 * Invariant: a partition that is not *unconfirmed* has the range that the local replica had at its last report of
 * changes (tails.ts). One linearizable read per shard, followed by such a report, therefore confirms all of them.
 */

import { notReady } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { PartitionRange } from '../../../core/keyspace/streams/visible-records.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { Settled } from '../../shard/writes/proposal.ts'
import { Component } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import { emptyRead } from '../routing/own-reads.ts'
import type { PartitionWatch, WatchedPartition } from './ports.ts'
import { rangeAt, type StreamTails, type TailListener } from './tails.ts'

export interface WatchOptions extends Pick<NodeContext, 'clock' | 'host' | 'metadata'> {
  readonly tails: Pick<StreamTails, 'listen' | 'progressed'>
  /** A linearizable read, wherever the leader is. */
  readonly rangeOf: (location: PartitionLocation, timeoutMs: number) => Promise<PartitionRange>
  /** A location may be older than a doubling, so its own `shard` does not count. */
  readonly shardOf: (key: Bytes) => number
  /** Throws NO_SUCH_STREAM. */
  readonly checkExists: (location: PartitionLocation) => void
}

/** The most calls in flight for a shard that its local replica cannot confirm. */
const callsPerShardMax = 16

interface WatchedShard {
  readonly number: number
  readonly all: Set<Watched>
  readonly unconfirmed: Set<Watched>
}

class Watched implements WatchedPartition, TailListener {
  readonly location: PartitionLocation
  shard: WatchedShard
  doubled = () => {}
  start = -1
  stable = -1
  end = -1
  error: unknown = null
  unlisten = () => {}
  private readonly onChange: () => void

  constructor(location: PartitionLocation, shard: WatchedShard, onChange: () => void) {
    this.location = location
    this.shard = shard
    this.onChange = onChange
  }

  /** The replica may be behind what a leader has reported. Only a confirmation can move the range back. */
  reached({ start, stable, end }: PartitionRange): void {
    this.shard.unconfirmed.add(this)
    this.set({
      start: Math.max(start, this.start),
      stable: Math.max(stable, this.stable),
      end: Math.max(end, this.end),
    })
  }

  set({ start, stable, end }: Omit<PartitionRange, 'visibleEnd'>): void {
    if (start === this.start && stable === this.stable && end === this.end) return
    this.start = start
    this.stable = stable
    this.end = end
    this.onChange()
  }

  failed(error: unknown): void {
    this.error ??= error
    this.onChange()
  }
}

export class ShardedWatch extends Component<WatchOptions> implements PartitionWatch {
  private shards = new Map<number, WatchedShard>()
  /** Its identity changes whenever the catalog of streams does. */
  private catalog = this.options.metadata()?.streams
  private isClosed = false

  add(location: PartitionLocation, onChange: () => void): WatchedPartition {
    if (this.isClosed) throw notReady('the consumer has disconnected')
    this.options.checkExists(location)
    const watched = new Watched(location, this.shardOf(location), onChange)
    watched.doubled = () => {
      // After a doubling, the first partition to move replaces all sets. A confirmation in flight keeps those of the parents.
      if (this.shards.get(watched.shard.number) === watched.shard) this.shards = new Map()
      watched.shard = this.shardOf(location)
      this.listen(watched)
    }
    this.listen(watched)
    return watched
  }

  private shardOf({ key }: PartitionLocation): WatchedShard {
    const number = this.options.shardOf(key)
    return this.shards.get(number) ?? { number, all: new Set(), unconfirmed: new Set() }
  }

  private listen(watched: Watched): void {
    const { location, shard } = watched
    watched.unlisten = this.options.tails.listen({ ...location, shard: shard.number }, watched)
    this.shards.set(shard.number, shard)
    shard.all.add(watched)
    shard.unconfirmed.add(watched)
  }

  delete(partition: WatchedPartition): void {
    const watched = partition as Watched
    const { all, unconfirmed } = watched.shard
    watched.unlisten()
    unconfirmed.delete(watched)
    if (all.delete(watched) && all.size === 0) this.shards.delete(watched.shard.number)
  }

  review(check: (location: PartitionLocation) => void): void {
    for (const { all } of this.shards.values())
      for (const watched of all)
        try {
          check(watched.location)
        } catch (error) {
          watched.failed(error)
        }
  }

  close(): void {
    this.isClosed = true
    for (const { all } of this.shards.values()) for (const watched of all) this.delete(watched)
  }

  confirm(timeoutMs: number): Promise<void> {
    const { clock, host, metadata, checkExists } = this.options
    // A stream can be created and deleted between two copies of the catalog. Nothing reports that.
    if (this.catalog !== metadata()?.streams) this.review(checkExists)
    this.catalog = metadata()?.streams
    const deadline = clock.now() + timeoutMs
    return new Promise(resolve => {
      let left = this.shards.size + 1
      const done = () => {
        if (--left === 0) resolve()
      }
      for (const [group, shard] of this.shards) {
        const replica = host.readable(group, false)
        const settle = (result: Settled | null) => {
          if (result?.ok === true && this.shards.get(group) === shard && this.confirmLocally(replica!, shard))
            done()
          else void this.confirmEach(shard, deadline).then(done)
        }
        if (replica === null) settle(null)
        else {
          // The reads of one turn share one round of messages (shard/reads/read-rounds.ts).
          replica.enqueueRead({
            command: emptyRead,
            args: [],
            mayFollow: host.readsAtFollower(group),
            deadline,
            settle,
          })
          host.touch(replica)
        }
      }
      done()
    })
  }

  /** Runs while the replica serves the linearizable read, so its rows have every acknowledged record. */
  private confirmLocally(replica: Replica, { unconfirmed }: WatchedShard): boolean {
    if (!this.options.tails.progressed(replica)) return false
    for (const watched of unconfirmed) watched.set(rangeAt(replica, watched.location)!)
    if (unconfirmed.size > 0) unconfirmed.clear()
    return true
  }

  /** Without a local replica that can serve the read, each partition takes a call. */
  private async confirmEach({ all, unconfirmed }: WatchedShard, deadline: number): Promise<void> {
    const { clock, rangeOf } = this.options
    // The replica that has failed the read may be inside its turn.
    await Promise.resolve()
    await inParallel([...all], callsPerShardMax, async watched => {
      unconfirmed.add(watched)
      try {
        const before = { stable: watched.stable, end: watched.end }
        const { start, stable, end } = await rangeOf(watched.location, Math.max(1, deadline - clock.now()))
        // A change that was reported meanwhile may be newer than the response, and is not reported again.
        watched.set({
          start,
          stable: watched.stable > before.stable ? Math.max(stable, watched.stable) : stable,
          end: watched.end > before.end ? Math.max(end, watched.end) : end,
        })
      } catch (error) {
        watched.failed(error)
      }
    })
  }
}
