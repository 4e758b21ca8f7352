import { randomFillSync } from 'node:crypto'
import type { Clock } from '../base/lib/clock.ts'
import type { Intervals } from '../base/lib/intervals.ts'
import type { Logger } from '../base/lib/logger.ts'
import { bytesText } from '../base/lib/units.ts'
import type { Disk, File } from './log/ports.ts'

/**
 * Tracks free disk space and manages the reserve: a preallocated file that is deleted when the disk is full, so that
 * votes, elections and checkpoints still have space when user writes do not.
 *
 *     headroom = free space + the reserve, while it is held
 *
 *     ok ──below 2 reserves──▶ nearly full ──below 1¼──▶ full: the reserve is released
 *     ok ◀──2¼, refilled────── nearly full ◀──from 1½── full
 *
 * The thresholds differ by direction to prevent flapping. A nearly full disk is reported to the other nodes, and
 * leaders reject user writes while no quorum has space. The reserve is sized so that writes accepted before the report
 * fit between "nearly full" and "full". A full node accepts new data only where a shard cannot do without it
 * (shard/loop/full-disk.ts). A write that fails for lack of space also sets "full", since a quota or file size limit does not show in
 * the free space. A failed checkpoint does so until it has succeeded, because further writes would pile up in memory.
 *
 * Reusable pages of the state file count as headroom too, so that deleting keys brings writes back. Only checkpoints can use
 * them, while the journal and streams need the file system, so they count for at most twice the real headroom. The reserve
 * file is filled and released by the real headroom alone.
 */
export interface DiskSpaceOptions {
  readonly disk: Disk
  readonly clock: Clock
  readonly log: Logger
  /** 0 disables the reserve. A full disk is then detected only by a failed write. */
  readonly reserveBytes: number
  /** The size of the file system. */
  readonly volumeBytes?: number
  /** The node's data size, which caps the reserve down to a minimum. If absent, the reserve has its full size. */
  readonly dataBytes?: () => number
  /** Free space inside the state file. */
  readonly reusableBytes?: () => number
  /** What has been applied but is still in memory. It counts toward "nearly full", because its checkpoints must fit. */
  readonly pendingBytes?: () => number
  /** The process's limit on the size of a file. A write that it cuts short reports no cause. */
  readonly fileBytesMax?: () => number | null
}

export type SpaceState = 'ok' | 'nearly_full' | 'full'

export const reserveName = 'reserve'
const checkIntervalMs = 250
/** How long the disk counts as full after a write fails for lack of space. */
const noSpaceHoldMs = 2_000
/** The reserve is filled in steps and only after startup, so that no sync waits behind all of it. */
const fillBytes = 1024 * 1024
const fillPauseMs = 50
const fillFirstMs = 3_000
const fillAgainMs = 60_000
/** Enough for the votes and checkpoints of a node with little data. */
const reserveBytesMin = 8 * 1024 * 1024

/** A write that fails with this much to spare has met a limit other than the size of the file system. */
const spareBytesMin = 1024 * 1024

/** The most that reusable pages count for, as a multiple of the real headroom. */
const reusableFactorMax = 2

/** Caches leave a share of the volume spare, but no more than a few seconds of writes need. */
const cacheMargin = { share: 1 / 16, bytes: 256 * 1024 * 1024 } as const

/** A write that has failed for lack of space. */
interface FailedWrite {
  readonly why: string
  /** Whether the file system had space for it. */
  readonly isLimited: boolean
}

export class DiskSpace {
  private readonly options: DiskSpaceOptions
  private current: SpaceState = 'ok'
  /** The state without counting reusable pages. */
  private real: SpaceState = 'ok'
  private heldBytes = 0
  private file: File | null = null
  private isFilling = false
  private isFileInUse = false
  private isClosed = false
  private lastWrite: (FailedWrite & { readonly fullUntilMs: number }) | null = null
  private checkpoint: FailedWrite | null = null
  private cancelCheck: () => void = () => {}
  private free = 0
  private fillAfterMs: number

  /** Checks immediately, so that a node that starts on a full disk releases its reserve before it writes. */
  constructor(options: DiskSpaceOptions) {
    this.options = options
    const { disk, clock } = options
    this.fillAfterMs = clock.now() + fillFirstMs
    if (disk.exists(reserveName)) {
      const file = disk.open(reserveName)
      this.heldBytes = file.size()
      file.close()
    }
    this.keepChecking()
  }

  get state(): SpaceState {
    return this.current
  }

  /** Whether the file system is nearly full or full, not counting reusable pages. */
  get isShort(): boolean {
    return this.real !== 'ok'
  }

  /** As of the last check. Space that checkpoints cannot use is not free, so the node then takes no data at all. */
  get freeBytes(): number {
    return this.checkpoint?.isLimited === true ? 0 : this.free
  }

  /** Why writes fail although the file system has space, or null. */
  get failure(): string | null {
    const { failedWrite } = this
    return failedWrite?.isLimited === true
      ? `has reached a quota or a file size limit: ${failedWrite.why}`
      : null
  }

  private get failedWrite(): FailedWrite | null {
    const { lastWrite, options } = this
    return (
      this.checkpoint ??
      (lastWrite !== null && options.clock.now() < lastWrite.fullUntilMs ? lastWrite : null)
    )
  }

  /** Below this much free space, only deletions may use the rest. */
  get lastBytes(): number {
    return Math.max(1, this.options.reserveBytes / 2)
  }

  /** What can be written before the disk is nearly full. It is measured now, because a copy that does not fit fails other writes too. */
  get spareBytes(): number {
    const { disk, reserveBytes } = this.options
    return Math.max(0, disk.freeBytes() + this.heldBytes - 2 * reserveBytes)
  }

  /** See `CacheSpace`. The margin exceeds the quarter of a reserve that a nearly full disk needs to accept writes again. */
  cacheSpace(): { readonly spareBytes: number; readonly marginBytes: number } {
    const { disk, reserveBytes, pendingBytes, volumeBytes = 0 } = this.options
    const headroom = disk.freeBytes() + this.heldBytes
    return {
      // Rows can take twice as much space in pages as in memory.
      spareBytes: headroom + this.reusableWith(headroom) - 2 * (pendingBytes?.() ?? 0) - 2 * reserveBytes,
      marginBytes: Math.max(
        (3 / 8) * reserveBytes,
        Math.min(cacheMargin.share * volumeBytes, cacheMargin.bytes),
      ),
    }
  }

  private reusableWith(headroom: number): number {
    return Math.min(this.options.reusableBytes?.() ?? 0, reusableFactorMax * headroom)
  }

  /** Bytes of the reserve that are on the disk. */
  get reservedBytes(): number {
    return this.heldBytes
  }

  /** Reports that a write failed for lack of space. */
  noteNoSpace(why: string): void {
    this.lastWrite = { ...this.classify(why), fullUntilMs: this.options.clock.now() + noSpaceHoldMs }
    this.updateState()
  }

  /** Reports that a checkpoint failed for lack of space, or with null that every failed one has been made up for. */
  noteCheckpoint(why: string | null): void {
    this.checkpoint = why === null ? null : this.classify(why)
    this.updateState()
  }

  private classify(why: string): FailedWrite {
    // Rows can take twice as much space in pages as in memory.
    const neededBytes = 2 * (this.options.pendingBytes?.() ?? 0) + spareBytesMin
    const bytesMax = this.options.fileBytesMax?.() ?? null
    const cause = bytesMax === null ? why : `${why} (files are limited to ${bytesText(bytesMax)})`
    // The first cause stays, so that the status does not change with every retry.
    return { why: this.failedWrite?.why ?? cause, isLimited: this.spareBytes > neededBytes }
  }

  /** Stops checking. The reserve file remains. */
  close(): void {
    this.isClosed = true
    this.cancelCheck()
    if (!this.isFileInUse) this.closeFile()
  }

  /** Moves the periodic check to a shared timer, so that it does not wake an idle process by itself. */
  checkWith(intervals: Intervals): void {
    this.cancelCheck()
    intervals.every(checkIntervalMs, () => this.check())
  }

  private keepChecking(): void {
    this.check()
    if (!this.isClosed)
      this.cancelCheck = this.options.clock.after(checkIntervalMs, () => this.keepChecking())
  }

  private check(): void {
    if (this.isClosed) return
    this.free = this.options.disk.freeBytes()
    this.updateState()
  }

  private updateState(): void {
    const headroom = this.free + this.heldBytes
    const reusable = this.reusableWith(headroom)
    const pendingBytes = this.options.pendingBytes?.() ?? 0
    const next = this.stateAt(headroom + reusable, pendingBytes, this.current)
    this.real = this.stateAt(headroom, pendingBytes, this.real)
    const { log } = this.options
    if (next !== this.current) {
      const { why, isLimited = false } = this.failedWrite ?? {}
      const facts = { free: this.free, reserve: this.heldBytes, ...(why !== undefined && { why }) }
      if (next === 'ok') log.info('the disk has free space again', facts)
      else if (next === 'nearly_full')
        log.warn(
          'the disk is nearly full: writes are rejected for shards without a quorum that has space',
          facts,
        )
      else if (isLimited)
        log.error('a quota or a file size limit (ulimit -f) is reached, so the disk counts as full', facts)
      else log.error('the disk is full: this node falls behind in shards that continue without it', facts)
      this.current = next
    }
    if (this.real === 'full') this.release()
    else if (this.real === 'ok' && this.isFillDue()) this.fill()
  }

  private get wantedBytes(): number {
    const { reserveBytes, dataBytes } = this.options
    if (dataBytes === undefined) return reserveBytes
    return Math.min(reserveBytes, Math.max(reserveBytesMin, dataBytes()))
  }

  private isFillDue(): boolean {
    const { clock, reserveBytes } = this.options
    if (this.heldBytes >= reserveBytes || this.isFilling || clock.now() < this.fillAfterMs) return false
    return this.heldBytes < this.wantedBytes
  }

  private stateAt(headroom: number, pendingBytes: number, current: SpaceState): SpaceState {
    const { reserveBytes } = this.options
    if (this.failedWrite !== null) return 'full'
    if (headroom < reserveBytes * (current === 'full' ? 1.5 : 1.25)) return 'full'
    if (Math.max(0, headroom - pendingBytes) < reserveBytes * (current === 'ok' ? 2 : 2.25))
      return 'nearly_full'
    return 'ok'
  }

  private release(): void {
    if (this.isFileInUse || (this.heldBytes === 0 && this.file === null)) return
    this.closeFile()
    try {
      this.options.disk.unlink(reserveName)
      this.options.log.warn('the reserve was released', { bytes: this.heldBytes })
    } catch (error) {
      // The next check retries.
      this.options.log.warn('the reserve could not be released', { error: (error as Error).message })
      return
    }
    this.free += this.heldBytes
    this.heldBytes = 0
  }

  /** Writes and syncs the rest of the reserve in steps. A failed sync is harmless, since the file is never read. */
  private fill(): void {
    const { disk, clock } = this.options
    const wantedBytes = this.wantedBytes
    this.isFilling = true
    const step = () => {
      if (this.isClosed || !this.isFilling || this.isShort || this.heldBytes >= wantedBytes) {
        this.isFilling = false
        this.closeFile()
        return
      }
      try {
        this.file ??= disk.open(reserveName, { create: true })
      } catch (error) {
        this.fillFailed(error as Error)
        return
      }
      const bytes = Math.min(fillBytes, wantedBytes - this.heldBytes)
      this.isFileInUse = true
      // Use random data: a compressing or deduplicating file system would allocate no space for zeroes.
      this.file.commit(this.heldBytes, [randomFillSync(new Uint8Array(bytes))], error => {
        this.isFileInUse = false
        if (error !== null) {
          this.fillFailed(error)
          return
        }
        this.heldBytes += bytes
        this.free -= bytes
        clock.after(fillPauseMs, step)
      })
    }
    step()
  }

  private fillFailed(error: Error): void {
    this.isFilling = false
    this.closeFile()
    this.fillAfterMs = this.options.clock.now() + fillAgainMs
    this.options.log.warn('the reserve could not be filled', { error: error.message })
  }

  private closeFile(): void {
    this.file?.close()
    this.file = null
  }
}
