import type { Part } from '../../base/transfer/parts.ts'
import { type ShardEntry, sizeOf } from '../format/manifest.ts'
import type { Amounts } from '../progress.ts'

/**
 * Counts the bytes of a backup's snapshots. A shard's size is known once its node has copied it. Until then, it is assumed
 * to be the average of the others.
 */
export class Tally {
  private readonly onChange: (amounts: Amounts) => void
  private shardsLeft: number
  private knownShards = 0
  private knownBytes = 0
  private doneBytes = 0

  constructor(shardCount: number, onChange: (amounts: Amounts) => void) {
    this.shardsLeft = shardCount
    this.onChange = onChange
    this.advance(0)
  }

  start(parts: readonly Part[]): void {
    this.shardsLeft--
    this.knownShards++
    for (const { bytes } of parts) this.knownBytes += bytes
    this.advance(0)
  }

  /** Counts a shard that an interrupted or earlier backup has written. Lines do not say how large their snapshot was. */
  skip(shard: ShardEntry): void {
    if (shard.snapshot === undefined) this.shardsLeft--
    else this.start(shard.snapshot.parts)
    this.advance(shard.snapshot === undefined ? 0 : sizeOf(shard))
  }

  advance(bytes: number): void {
    this.doneBytes += bytes
    const { doneBytes, knownBytes, knownShards, shardsLeft } = this
    const totalBytes = knownBytes + Math.round((shardsLeft * knownBytes) / Math.max(1, knownShards))
    this.onChange({ doneBytes, totalBytes, isEstimate: shardsLeft > 0 })
  }
}
