/** The writes of a replica that wait for their rows to be loaded (prefetcher.ts). */

import type { Clock } from '../../../base/lib/clock.ts'
import { Fifo } from '../../../base/lib/fifo.ts'
import { sessionlessCommandOf } from '../../../core/commands/machine/envelope.ts'
import { sweep } from '../../../core/commands/server/sweep.ts'
import type { Entry } from '../../../core/raft/types.ts'
import { type Delays, spanOf } from '../loop/delays.ts'
import { type Prefetcher, slowDiskError } from '../loop/prefetcher.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import { reject, type Write } from './proposal.ts'

export interface ColdWritesOptions {
  readonly prefetcher: Prefetcher
  readonly delays: Delays
  readonly clock: Clock
  /** Schedules a turn for the replica. */
  readonly touch: () => void
}

interface Held {
  readonly write: Write
  readonly sinceMs: number
  isLoaded: boolean
}

/**
 * A leader loads a write's rows before it proposes the write. A committed entry that waited for the disk would hold up the
 * shard's reads too. Invariant: writes leave in the order of their arrival.
 */
export class LoadingWrites {
  private readonly replica: ReplicaView
  private readonly options: ColdWritesOptions
  private readonly release: (write: Write) => void
  private readonly waiting = new Fifo<Held>()
  private readonly rehearsed = new WeakSet<Write>()

  constructor(replica: ReplicaView, options: ColdWritesOptions, release: (write: Write) => void) {
    this.replica = replica
    this.options = options
    this.release = release
  }

  get count(): number {
    return this.waiting.length
  }

  /** Returns false if the write need not wait. Otherwise it is released later. */
  hold(write: Write): boolean {
    return (
      (this.waiting.length > 0 || this.options.prefetcher.isCold(this.replica, 'write')) && this.load(write)
    )
  }

  /** It is a method of its own because its closure would cost every write an allocation. */
  private load(write: Write): boolean {
    const { replica, waiting } = this
    const { prefetcher } = this.options
    this.rehearsed.add(write)
    const held = { write, sinceMs: this.options.clock.now(), isLoaded: false }
    held.isLoaded = !prefetcher.write(replica, write, () => {
      held.isLoaded = true
      this.releaseLoaded()
    })
    if (held.isLoaded && waiting.length === 0) return false
    waiting.push(held)
    return true
  }

  isRehearsed(write: Write): boolean {
    return this.rehearsed.has(write)
  }

  private releaseLoaded(): void {
    if (this.waiting.first?.isLoaded !== true) return
    while (this.waiting.first?.isLoaded === true) this.release(this.leave(this.waiting.shift()!))
    this.options.touch()
  }

  private leave({ write, sinceMs }: Held): Write {
    this.options.delays.end(write.trace, 'cold_read', this.replica.group, sinceMs)
    return write
  }

  /** The caller must reject them. */
  takeAll(): Write[] {
    const writes = [...this.waiting].map(held => this.leave(held))
    this.waiting.clear()
    return writes
  }

  /** Fails the writes whose deadline has passed. */
  expire(nowMs: number): void {
    if (this.waiting.length === 0) return
    const all = [...this.waiting]
    const late = all.filter(({ write }) => write.deadline <= nowMs).map(held => this.leave(held))
    if (late.length === 0) return
    this.waiting.clear()
    for (const held of all) if (held.write.deadline > nowMs) this.waiting.push(held)
    reject(late, slowDiskError(this.replica.group))
    this.releaseLoaded()
  }
}

/** How far entries are rehearsed beyond the next one to apply. The writes and the time are those of one call. */
const aheadLimits = { writesMax: 512, msMax: 10, entriesMax: 256 } as const

/** A sweep continues where the previous one has ended, so its rows are unknown until that one is applied. */
const isSweep = ({ kind, data }: Entry) => kind === 'normal' && sessionlessCommandOf(data) === sweep.name

interface ApplyQueue {
  /** The committed entries, from the next one to apply. */
  entries(): Iterable<Entry>
  /** Whether this node rehearsed the entry's writes before it proposed them. */
  isRehearsed(index: number): boolean
}

/** Loads the rows of committed entries, many at a time: on a follower, after a restart, and for sweeps. */
export class LoadingEntries {
  private readonly replica: ReplicaView
  private readonly options: ColdWritesOptions
  private readonly queue: ApplyQueue
  /** All entries up to here have been rehearsed, except for sweeps. */
  private rehearsedIndex = 0
  private rehearsedSweepIndex = 0
  /** The number of unfinished loads, by index. */
  private readonly loads = new Map<number, number>()
  /** Since when the next entry has waited, or null. */
  private heldSinceMs: number | null = null

  constructor(replica: ReplicaView, options: ColdWritesOptions, queue: ApplyQueue) {
    this.replica = replica
    this.options = options
    this.queue = queue
  }

  get isLoading(): boolean {
    return this.loads.size > 0
  }

  /** Whether the next entry must wait. The replica gets a turn when it no longer does. */
  holds(entry: Entry): boolean {
    const { index } = entry
    const isNew = index > this.rehearsedIndex && this.isCold
    if (isNew || (this.isLoading && this.loads.has(index))) this.rehearseFrom(index)
    if (index <= this.rehearsedIndex && index > this.rehearsedSweepIndex && isSweep(entry)) {
      this.rehearsedSweepIndex = index
      if (isNew || this.isCold) this.rehearse(entry)
    }
    const isHeld = this.isLoading && this.loads.has(index)
    if (isHeld || this.heldSinceMs !== null) this.noteHeld(isHeld)
    return isHeld
  }

  private get isCold(): boolean {
    return this.options.prefetcher.isCold(this.replica, 'write')
  }

  private noteHeld(isHeld: boolean): void {
    const { clock, delays } = this.options
    const nowMs = clock.now()
    if (this.heldSinceMs !== null)
      delays.share(spanOf('cold_read', this.replica.group, this.heldSinceMs, nowMs))
    this.heldSinceMs = isHeld ? nowMs : null
  }

  private rehearseFrom(next: number): void {
    const { clock } = this.options
    const untilMs = clock.now() + aheadLimits.msMax
    let writes = 0
    for (const entry of this.queue.entries()) {
      const { index } = entry
      if (index > next + aheadLimits.entriesMax) return
      if (index <= this.rehearsedIndex) continue
      this.rehearsedIndex = index
      if (entry.kind !== 'normal' || isSweep(entry) || this.queue.isRehearsed(index)) continue
      writes += this.rehearse(entry)
      if (writes >= aheadLimits.writesMax || clock.now() >= untilMs) return
    }
  }

  /** Returns the number of writes in the entry. */
  private rehearse({ index, data }: Entry): number {
    const { writes, loads } = this.options.prefetcher.entry(this.replica, data, () => this.loaded(index))
    if (loads > 0) this.loads.set(index, loads)
    return writes
  }

  private loaded(index: number): void {
    const left = this.loads.get(index)! - 1
    if (left > 0) this.loads.set(index, left)
    else {
      this.loads.delete(index)
      this.options.touch()
    }
  }
}
