import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import { KeyClaims } from '../../../core/keyspace/transactions/locks.ts'
import type { KeyLocks } from '../../../core/keyspace/transactions/rows.ts'

export interface Queued {
  /** The declared keys. */
  readonly locks: KeyLocks
  /**
   * It has so many keys that `locks` does not list them, and only one such transaction runs at a time. Others run beside it
   * for the seconds that it takes, and meet its locks in the shards.
   */
  readonly isSolitary?: boolean
  /** Transactions of the same kind may be committed as one. Null for a transaction that must run alone. */
  readonly batchKind: string | null
  /** The number of operations, or an estimate. */
  readonly operations: number
  readonly bytes: number
}

const transactionBatchLimits = { operationsMax: 1_000, bytesMax: 1024 * 1024 }

interface Batch<Job> {
  readonly jobs: Job[]
  operations: number
  bytes: number
}

/**
 * Runs the transactions of one node that share a key one after another, so that they do not abort each other. Those that
 * had to wait start together as a batch, so the throughput of a hot key grows with the number of its clients.
 *
 * It also bounds the damage of a crash: a node has at most one transaction that holds or awaits an exclusive lock on a key.
 */
export class TransactionQueue<Job extends Queued> {
  private readonly run: (jobs: readonly Job[]) => Promise<void>
  private readonly running = new KeyClaims<Job>()
  private wanted = new KeyClaims<Job>()
  private waiting: Job[] = []
  /** A transaction waits because too many keys are in use. Later ones wait behind it, or it could starve. */
  private isFull = false
  private isSolitaryRunning = false

  /** `run` must not reject. */
  constructor(run: (jobs: readonly Job[]) => Promise<void>) {
    this.run = run
  }

  get size(): number {
    return this.waiting.length
  }

  add(job: Job): void {
    if (this.isBlocked(job)) this.wait(job)
    else this.start([job])
  }

  /** Removes the waiting transactions for which `isOver` returns true. */
  prune(isOver: (job: Job) => boolean): void {
    const { length } = this.waiting
    if (length === 0) return
    this.waiting = this.waiting.filter(job => !isOver(job))
    if (this.waiting.length < length) this.advance()
  }

  private isBlocked({ locks, isSolitary }: Job, startingKeys = 0): boolean {
    if (isSolitary === true) {
      // One that is not blocked starts at once, because it conflicts with no batch.
      const isBlocked = this.isSolitaryRunning
      this.isSolitaryRunning = true
      return isBlocked
    }
    const keys = this.running.size + startingKeys
    this.isFull ||= keys > 0 && keys + locks.size > transactionLimits.runningKeysMax
    return this.isFull || this.running.excludesAny(locks) || this.wanted.excludesAny(locks)
  }

  private wait(job: Job): void {
    this.waiting.push(job)
    this.wanted.add(job, job.locks)
  }

  private start(jobs: readonly Job[]): void {
    for (const job of jobs) this.running.add(job, job.locks)
    void this.run(jobs).then(() => {
      for (const job of jobs) this.running.remove(job, job.locks)
      const isSolitary = jobs[0]!.isSolitary === true
      if (isSolitary) this.isSolitaryRunning = false
      if (isSolitary || this.isFull || jobs.some(({ locks }) => this.wanted.excludesAny(locks)))
        this.advance()
    })
  }

  private advance(): void {
    const { waiting } = this
    const batches = new Map<Job, Batch<Job>>()
    const starting = new KeyClaims<Job>()
    this.isFull = false
    this.waiting = []
    this.wanted = new KeyClaims()
    for (const job of waiting) {
      const batch = this.isBlocked(job, starting.size) ? null : batchFor(job, starting, batches)
      if (batch === null) {
        this.wait(job)
        continue
      }
      batch.jobs.push(job)
      batch.operations += job.operations
      batch.bytes += job.bytes
      batches.set(job, batch)
      starting.add(job, job.locks)
    }
    for (const { jobs } of new Set(batches.values())) this.start(jobs)
  }
}

/** Returns a new batch if the job conflicts with none, the only batch that it conflicts with if it fits, or null. */
function batchFor<Job extends Queued>(
  job: Job,
  starting: KeyClaims<Job>,
  batches: ReadonlyMap<Job, Batch<Job>>,
): Batch<Job> | null {
  let found: Batch<Job> | undefined
  const isBlocked = starting.excludesAny(job.locks, other => {
    const batch = batches.get(other)!
    found ??= batch
    return batch === found && fits(job, batch)
  })
  return isBlocked ? null : (found ?? { jobs: [], operations: 0, bytes: 0 })
}

function fits(job: Queued, { jobs, operations, bytes }: Batch<Queued>): boolean {
  if (job.batchKind === null || job.batchKind !== jobs[0]!.batchKind) return false
  return (
    operations + job.operations <= transactionBatchLimits.operationsMax &&
    bytes + job.bytes <= transactionBatchLimits.bytesMax
  )
}
