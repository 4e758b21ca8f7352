/**
 * Makes the databases that evict give way before this node's disk is nearly full, when all writes would be rejected. While less than
 * a margin is spare (storage/disk-space.ts), each gets a *ceiling*, which all leaders apply like a lower limit.
 *
 * The space of an evicted key returns only after a sweep, a checkpoint and a measurement. Evicting until the disk has space would
 * therefore empty the cache. Instead, the first ceiling only stops its growth, and each further one waits for all of these stages.
 */
import type { Replica } from '../../shard/replica/replica.ts'
import type { CacheSpace } from '../control/ports.ts'
import { haltIfCorrupt, type LimitedDatabase } from './limited-database.ts'

/** Pages may be half empty. */
export const diskBytesPerByte = 2
const diskBytesPerKey = 64
/** One step takes at most this share of a database. */
const stepShare = 1 / 3
/** A database keeps this share of the margin, so that it still works as a cache. */
const keptShare = 1 / 32
/** A busy cache may always have something to evict or sweep. */
const evictingMsMax = 20_000
/** The journal shrinks and free pages are counted within this time (storage/space-reclaimer.ts). */
const measuringMs = 2_000
/** Other writes of a shard queue behind those that pause, and must not time out. */
const pauseMsMax = 2_000

type Stage =
  | { readonly kind: 'enough' }
  | { readonly kind: 'evicting' | 'measuring'; readonly untilMs: number }
  | { readonly kind: 'checkpointing'; readonly indexes: ReadonlyMap<Replica, number> }

export class DiskCeilings {
  /** Writes to the caches wait, because they outrun the checkpoints and would use up the margin. */
  isPausing = false
  private pausedSinceMs: number | null = null
  private stage: Stage = { kind: 'enough' }
  /** The least that was lacking since the last step. Anything more was only in transit. */
  private lackingBytes = Number.POSITIVE_INFINITY

  /** `caches` are the databases that evict and have a replica here. */
  tick({ spareBytes, marginBytes }: CacheSpace, caches: readonly LimitedDatabase[], nowMs: number): void {
    this.pausedSinceMs = spareBytes < (2 / 3) * marginBytes ? (this.pausedSinceMs ?? nowMs) : null
    this.isPausing = this.pausedSinceMs !== null && nowMs - this.pausedSinceMs < pauseMsMax
    const keptBytes = keptShare * marginBytes
    if (spareBytes >= marginBytes) {
      this.stage = { kind: 'enough' }
      for (const cache of caches) {
        const bytes = cache.bytes + (spareBytes - marginBytes) / diskBytesPerByte / caches.length
        cache.setCeiling(
          spareBytes > 2 * marginBytes ? Number.POSITIVE_INFINITY : Math.max(cache.ceilingBytes, bytes),
        )
      }
      return
    }
    // A ceiling that is derived from part of the size would evict all the rest.
    const counted = caches.filter(cache => cache.isCounted)
    const lower = (cache: LimitedDatabase, share: number) =>
      cache.setCeiling(Math.min(cache.ceilingBytes, Math.max(keptBytes, (1 - share) * cache.bytes)))
    for (const cache of counted)
      if (this.stage.kind === 'enough' || !Number.isFinite(cache.ceilingBytes)) lower(cache, 0)
    if (this.stage.kind === 'enough') this.startStep(nowMs)
    this.lackingBytes = Math.min(this.lackingBytes, marginBytes - spareBytes)
    if (!this.hasSettled(caches, nowMs)) return
    const heldBytes = counted.reduce((sum, cache) => sum + diskBytesOf(cache), 0)
    // If the disk would be nearly full even without the caches, their keys would be lost for nothing.
    if (heldBytes > Math.max(0, this.lackingBytes - marginBytes))
      for (const cache of counted)
        lower(cache, Math.min(stepShare, (this.lackingBytes + keptBytes) / heldBytes))
    this.startStep(nowMs)
  }

  private startStep(nowMs: number): void {
    this.stage = { kind: 'evicting', untilMs: nowMs + evictingMsMax }
    this.lackingBytes = Number.POSITIVE_INFINITY
  }

  /** Moves through the stages, and returns whether the spare space shows the effect of the last step. */
  private hasSettled(caches: readonly LimitedDatabase[], nowMs: number): boolean {
    const { stage } = this
    const replicas = caches.flatMap(({ shards }) => [...shards.values()].map(({ replica }) => replica))
    const live = replicas.filter(({ halted }) => halted === null)
    if (stage.kind === 'evicting') {
      const isBusy = caches.some(({ isOver }) => isOver) || live.some(isSweeping)
      if (!isBusy || nowMs >= stage.untilMs)
        this.stage = {
          kind: 'checkpointing',
          indexes: new Map(live.map(each => [each, each.raft.lastIndex])),
        }
    } else if (stage.kind === 'checkpointing') {
      // Uncommitted entries may have been truncated since.
      const isCovered = (each: Replica) =>
        (each.state.checkpointed?.index ?? 0) >= Math.min(stage.indexes.get(each) ?? 0, each.raft.lastIndex)
      if (live.every(isCovered)) this.stage = { kind: 'measuring', untilMs: nowMs + measuringMs }
    }
    return stage.kind === 'measuring' && nowMs >= stage.untilMs
  }
}

function isSweeping(replica: Replica): boolean {
  return replica.rules.read !== 'go' || haltIfCorrupt(replica, () => replica.sweeps.hasGarbage) === true
}

/** Estimates what the local replicas take. A high estimate only makes the steps smaller. */
function diskBytesOf({ shards }: LimitedDatabase): number {
  let sum = 0
  for (const { bytes, keys } of shards.values()) sum += diskBytesPerByte * bytes + diskBytesPerKey * keys
  return sum
}
