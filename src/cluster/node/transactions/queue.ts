import type { Clock } from '../../../base/lib/clock.ts'
import { sum } from '../../../base/lib/lists.ts'
import { addLock } from '../../../core/commands/transactions/piece.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import { KeyClaims } from '../../../core/keyspace/transactions/locks.ts'
import type { KeyLocks } from '../../../core/keyspace/transactions/rows.ts'
import { Component } from '../part.ts'
import { Gathering } from './gathering.ts'

export interface Queued {
  /** The declared keys. */
  readonly locks: KeyLocks
  /**
   * The transaction has so many keys that `locks` does not list them. Only one such transaction runs at a time. Ordinary transactions run
   * beside it for the seconds that it takes, and meet its locks in the shards.
   */
  readonly isSolitary?: boolean
  /** Transactions of the same kind may share a commit. Null for a transaction that must run alone. */
  readonly commitKind: string | null
  /** The number of operations, or an estimate. */
  readonly operations: number
  readonly bytes: number
}

/** Transactions of this kind wait for each other even without a common key, so that more of them share a commit. */
export const nodeWideKind = 'node-wide'

const sharedCommitLimits = { operationsMax: 1_024, bytesMax: 1024 * 1024 }

interface SharedCommit<Job> {
  readonly jobs: Job[]
  operations: number
  bytes: number
}

export interface QueueOwner<Job> {
  readonly clock: Clock
  /** Resolves with whether the transactions were applied, and must not reject. After `onSlow`, they delay only those with common keys. */
  run(jobs: readonly Job[], onSlow: () => void): Promise<boolean>
  /** Called for a waiting transaction when one that it has waited for, directly or through others, is applied. */
  noteProgress(job: Job): void
  /** The most node-wide commits that run at a time. */
  nodeWideMax(): number
  usualCommitMs(): number
}

/**
 * Runs the transactions of one node that share a key one after another, so that they do not abort each other. Those that
 * had to wait then *share a commit,* so the throughput of a hot key grows with the number of its clients.
 *
 * It also bounds the damage of a crash: a node has at most one transaction that holds or awaits an exclusive lock on a key.
 */
export class TransactionQueue<Job extends Queued> extends Component<QueueOwner<Job>> {
  private readonly running = new KeyClaims<Job>()
  private wanted = new KeyClaims<Job>()
  private waiting: Job[] = []
  /** The waiting transactions that later ones have passed. That happens to each only once, so none starves. */
  private readonly passed = new WeakSet<Job>()
  /** A transaction waits because too many keys are in use. Later ones wait behind it, or it could starve. */
  private isFull = false
  private isSolitaryRunning = false
  /** The first transaction of each node-wide commit that runs and is not slow. */
  private readonly nodeWide = new Set<Job>()
  readonly gathering = new Gathering({ clock: this.options.clock, onEnd: () => this.advance() })

  get size(): number {
    return this.waiting.length
  }

  get isIdle(): boolean {
    return this.running.size === 0 && !this.gathering.isWaiting
  }

  add(job: Job): void {
    if (this.isBlocked(job) || this.wanted.excludesAny(job.locks) || !this.mayOpen(job)) this.wait(job)
    else this.start([job])
    if (job.commitKind === nodeWideKind) this.gathering.noteArrival()
  }

  /** Removes the waiting transactions for which `isOver` returns true. */
  prune(isOver: (job: Job) => boolean): void {
    const { length } = this.waiting
    if (length === 0) return
    this.waiting = this.waiting.filter(job => !isOver(job))
    if (this.waiting.length < length) this.advance()
  }

  private isBlocked({ locks, isSolitary }: Job, startingKeys = 0): boolean {
    if (isSolitary === true) return this.isSolitaryRunning
    const keys = this.running.size + startingKeys
    this.isFull ||= keys > 0 && keys + locks.size > transactionLimits.runningKeysMax
    return this.isFull || this.running.excludesAny(locks)
  }

  /** Whether a further commit may start with this transaction. If so, it is counted as running. */
  private mayOpen(job: Job): boolean {
    const { commitKind, isSolitary } = job
    if (isSolitary === true) this.isSolitaryRunning = true
    if (commitKind !== nodeWideKind) return true
    if (this.gathering.isWaiting || this.nodeWide.size >= this.options.nodeWideMax()) return false
    this.nodeWide.add(job)
    return true
  }

  private wait(job: Job): void {
    this.waiting.push(job)
    this.wanted.add(job, job.locks)
  }

  private start(jobs: readonly Job[]): void {
    for (const job of jobs) this.running.add(job, job.locks)
    const onSlow = () => {
      if (this.nodeWide.delete(jobs[0]!)) this.advance()
    }
    void this.options.run(jobs, onSlow).then(isApplied => this.finish(jobs, isApplied))
  }

  private finish(jobs: readonly Job[], isApplied: boolean): void {
    const isSolitary = jobs[0]!.isSolitary === true
    const isNodeWide = this.nodeWide.delete(jobs[0]!)
    if (isSolitary) this.isSolitaryRunning = false
    const successors = new Set<Job>()
    for (const job of jobs) {
      this.running.remove(job, job.locks)
      this.wanted.excludesAny(job.locks, each => Boolean(successors.add(each)))
    }
    if (isNodeWide)
      for (const job of this.waiting)
        if (job.commitKind === nodeWideKind && !this.running.excludesAny(job.locks)) successors.add(job)
    if (isApplied && successors.size > 0) this.noteProgress(successors)
    if (isNodeWide && isApplied && this.options.nodeWideMax() === 1 && mayShare([...jobs, ...successors]))
      this.gathering.start(jobs.length, this.options.usualCommitMs())
    if (isSolitary || this.isFull || successors.size > 0) this.advance()
  }

  /** Transactions that wait only behind a successor have moved up too. Otherwise they would time out in a long queue that is moving. */
  private noteProgress(successors: ReadonlySet<Job>): void {
    // One entry per key. With a claim for each transaction, every reader of a popular key would visit all the others.
    const moved = new Map<string, boolean>()
    for (const job of this.waiting) {
      if (!successors.has(job) && !excludes(moved, job.locks)) continue
      if (successors.size < this.waiting.length)
        job.locks.forEach((isExclusive, key) => void addLock(moved, key, isExclusive))
      this.options.noteProgress(job)
    }
  }

  /** Starts what may start, with one commit for each kind as far as it fits. */
  private advance(): void {
    const { waiting } = this
    const commitOf = new Map<Job, SharedCommit<Job>>()
    const open = new Map<string | null, SharedCommit<Job>>()
    const starting = new KeyClaims<Job>()
    const passing = new Set<Job>()
    const mayJoin = (job: Job, commit: SharedCommit<Job>) =>
      fits(commit.operations + job.operations, commit.bytes + job.bytes) &&
      !starting.excludesAny(job.locks, other => commitOf.get(other) === commit) &&
      // A job may overtake each waiting one once. Otherwise two kinds that take turns on a key would never share a commit.
      !this.wanted.excludesAny(job.locks, other => !this.passed.has(other) && Boolean(passing.add(other)))
    const mayBeFirst = (job: Job) =>
      !starting.excludesAny(job.locks) && !this.wanted.excludesAny(job.locks) && this.mayOpen(job)
    this.isFull = false
    this.waiting = []
    this.wanted = new KeyClaims()
    for (const job of waiting) {
      let commit = open.get(job.commitKind)
      if (this.isBlocked(job, starting.size)) commit = undefined
      else if (commit === undefined || !mayJoin(job, commit))
        commit = mayBeFirst(job) ? { jobs: [], operations: 0, bytes: 0 } : undefined
      if (commit === undefined) {
        this.wait(job)
        continue
      }
      commit.jobs.push(job)
      commit.operations += job.operations
      commit.bytes += job.bytes
      if (job.commitKind !== null) open.set(job.commitKind, commit)
      commitOf.set(job, commit)
      starting.add(job, job.locks)
    }
    for (const job of passing) this.passed.add(job)
    for (const { jobs } of new Set(commitOf.values())) this.start(jobs)
  }
}

function excludes(held: KeyLocks, wanted: KeyLocks): boolean {
  for (const key of wanted.keys()) if (held.has(key) && (held.get(key)! || wanted.get(key)!)) return true
  return false
}

function mayShare(jobs: readonly Queued[]): boolean {
  const total = (field: 'operations' | 'bytes') => sum(jobs.map(job => job[field]))
  return jobs.length > 1 && fits(total('operations'), total('bytes'))
}

const fits = (operations: number, bytes: number) =>
  operations <= sharedCommitLimits.operationsMax && bytes <= sharedCommitLimits.bytesMax
