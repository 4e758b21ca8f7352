/** Estimates the disk space that a rewind needs. If a write failed for lack of it, the held clients could not delete any data. */

import type { RestoreOptions } from '../../../backup/restore/restore.ts'
import { RemoteError } from '../../../base/errors.ts'
import type { RewindDisk } from '../../../base/gen/roundhouse/v1/admin.ts'
import { sum } from '../../../base/lib/lists.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { decodeBatch } from '../../../core/commands/keys/image-batch.ts'

/** What a replica stores in addition before the rewind has deleted anything, and what passes through its journal. */
interface ShardSpace {
  readonly addedBytes: number
  readonly loggedBytes: number
}

/** As in docs/operations/sizing.md: a small value takes twice its size, and a large one whole pages. */
const storedBytes = (rows: number, bytes: number, newRows = rows) =>
  Math.min(2 * bytes, Math.ceil(1.07 * (bytes + 4_096 * rows))) + 100 * newRows

export class RewindSpace {
  private readonly byShard = new Map<number, ShardSpace>()

  /** Returns the options with which a dry run reports its sizes here. */
  measure(
    savedShardCount: number,
    shardCount: number,
  ): Required<Pick<RestoreOptions, 'onRows' | 'onPartition'>> {
    let partitions = 0
    return {
      onRows: (shard, batch, replacedRows, replacedBytes) => {
        const rows = decodeBatch(batch, null).length
        this.add(shard, storedBytes(rows, batch.length - replacedBytes, rows - replacedRows), batch.length)
      },
      onPartition: (savedShard, fileBytes, compacted) => {
        const { records = 0, bytes = 0 } = compacted ?? {}
        // With another number of shards, the cluster spreads the partitions again.
        const shard = shardCount === savedShardCount ? savedShard : partitions++ % shardCount
        this.add(shard, fileBytes + storedBytes(records, bytes), bytes)
      },
    }
  }

  private add(shard: number, added: number, logged: number): void {
    const { addedBytes = 0, loggedBytes = 0 } = this.byShard.get(shard) ?? {}
    this.byShard.set(shard, { addedBytes: addedBytes + added, loggedBytes: loggedBytes + logged })
  }

  /** For one replica of every shard. */
  get addedBytes(): number {
    return sum([...this.byShard.values()].map(each => each.addedBytes))
  }

  /** Throws NO_SPACE. */
  check(disks: readonly RewindDisk[]): void {
    for (const { nodeId, shards, spareBytes, journalBytes, isNearlyFull } of disks) {
      const own = shards.flatMap(shard => this.byShard.get(shard) ?? [])
      const logged = Math.min(Number(journalBytes), sum(own.map(each => each.loggedBytes)))
      const needed = logged + sum(own.map(each => each.addedBytes))
      if (shards.length === 0 || (!isNearlyFull && needed <= (spareBytes ?? needed))) continue
      const lack = isNearlyFull
        ? 'is nearly full'
        : `has ${bytesText(Number(spareBytes))} to spare, and needs about ${bytesText(needed)}`
      throw new RemoteError(
        'NO_SPACE',
        `nothing was changed, because the disk of node ${nodeId} ${lack}; delete data that the rewind would delete or replace, select less, or enlarge the volume`,
      )
    }
  }
}
