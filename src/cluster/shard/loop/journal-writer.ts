import type { Message } from '../../../core/raft/types.ts'
import type { JournalRecord } from '../ports.ts'
import type { HostOptions, Loop } from './host-options.ts'
import { JournalBatch } from './journal-batch.ts'

/** A journal write that takes longer is logged. */
const slowSyncMs = 500
/** For this long after a write starts, its duration serves as the current latency. */
const freshSyncMs = 1_000

type Done = (error: Error | null) => void

/**
 * Writes the journal for all replicas of a node. One batch is in flight while the next one fills, which gives group
 * commit without a timer. The writer also measures disk latency and detects a hung disk.
 */
export class JournalWriter {
  private readonly options: HostOptions
  private readonly loop: Loop
  /** Called in the loop for each batch that became durable. */
  private readonly onDurable: (batch: JournalBatch) => void
  private next = new JournalBatch()
  private nextDone: Done[] = []
  private inFlight: JournalBatch | null = null
  private removals: { readonly id: number; readonly done: Done }[] = []
  /** A batch or a removal is in flight. */
  isWriting = false
  /** Ticks since the write in flight started. */
  ticks = 0
  /** When the current or last write started, on the monotonic clock. */
  private startedMs = 0
  private lastWriteMs = 0

  constructor(options: HostOptions, loop: Loop, onDurable: (batch: JournalBatch) => void) {
    this.options = options
    this.loop = loop
    this.onDurable = onDurable
  }

  /** Adds a record to the next batch. Its `responses` are delivered once it is durable. */
  add(record: JournalRecord, responses: readonly Message[] = [], isUrgent = true): void {
    this.next.add(record, responses, isUrgent)
  }

  /** Resolves when the record is durable. */
  persist(record: JournalRecord): Promise<void> {
    this.add(record)
    return this.settled(done => this.nextDone.push(done))
  }

  /** Calls `done` after the next batch is written. */
  afterNextWrite(done: Done): void {
    this.nextDone.push(done)
    this.loop.wake()
  }

  /** Removes a replica from the journal. Resolves when its tombstone is durable. */
  remove(id: number): Promise<void> {
    // A record written after the tombstone would recreate the replica.
    this.next.drop(id)
    return this.settled(done => this.removals.push({ id, done }))
  }

  private settled(enqueue: (done: Done) => void): Promise<void> {
    return new Promise((resolve, reject) => {
      enqueue(error => (error === null ? resolve() : reject(error)))
      this.loop.wake()
    })
  }

  /** Whether the next batch has an urgent record for the replica. */
  isQueued(replica: number): boolean {
    return this.next.isWaitedFor(replica)
  }

  /** Whether an urgent record for the replica is queued or in flight. */
  isPending(replica: number): boolean {
    return this.isQueued(replica) || this.inFlight?.isWaitedFor(replica) === true
  }

  /** Starts the next write if one is needed and none is in flight. */
  write(): void {
    if (this.isWriting) return
    const { journal, clock, log } = this.options
    const removal = this.removals.shift()
    if (removal !== undefined) {
      this.start()
      journal.remove(removal.id, error => this.written(error, () => removal.done(error)))
      return
    }
    if (!this.next.isUrgent) return
    const { next: batch, nextDone } = this
    this.next = new JournalBatch()
    this.nextDone = []
    this.inFlight = batch
    this.start()
    journal.write(batch.allRecords(), error => {
      const ms = Math.round(clock.now() - this.startedMs)
      if (ms >= slowSyncMs) log.warn('slow sync', { ms, replicas: batch.size })
      this.written(error, () => {
        for (const done of nextDone) done(error)
        if (error === null) this.onDurable(batch)
      })
    })
  }

  private start(): void {
    this.isWriting = true
    this.ticks = 0
    this.startedMs = this.options.clock.now()
  }

  private written(error: Error | null, then: () => void): void {
    this.lastWriteMs = this.options.clock.now() - this.startedMs
    this.loop.complete(() => {
      if (this.isHung && error === null)
        this.options.log.warn('the disk has recovered', { ticks: this.ticks })
      this.isWriting = false
      this.inFlight = null
      then()
      // A failed sync is never retried: the kernel may have dropped the pages and would report success.
      if (error !== null) this.options.onFatal(error)
    })
  }

  /** True if the write in flight has taken half of the minimum election timeout. */
  get isHung(): boolean {
    return this.isWriting && this.ticks >= this.hungTicks
  }

  /** Half the election timeout, so that leadership moves sooner than it would after a crash. */
  get hungTicks(): number {
    return Math.ceil(this.options.raft.electionTicks / 2)
  }

  /** The duration of the last write, or of the one in flight if that is longer. 0 if there was no recent write. */
  get syncMs(): number {
    const sinceMs = this.options.clock.now() - this.startedMs
    if (this.isWriting) return Math.max(sinceMs, this.lastWriteMs)
    return sinceMs < freshSyncMs ? this.lastWriteMs : 0
  }
}
