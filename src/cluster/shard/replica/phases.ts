/**
 * What a replica may do next: a pure state machine, and one table of what happens to each kind of request in each phase.
 * replica.ts holds the phase, and reports the events. docs/internals/replica.md has the same tables in words.
 *
 * A leader runs a series of jobs, such as scripts, by itself and replicates their effects (leader-runs.ts). A follower and a
 * leader without jobs stay `open`.
 *
 * ```
 *                        ┌── running ──┐  ┌── sending ── committing ──┐
 *  open ── waiting ── open ────────────┴──┴── confirming ─────────────┴── open
 *
 *  any of these ── partlyApplied ── the same again        open ── installing ── open        open ── split        any ── halted
 * ```
 *
 * Invariant: from the start of a series until its last entry is in the log, nothing enters the log that a job could read.
 */
import { BrokenInvariant } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { ComputedSeries } from '../jobs/computed-series.ts'
import type { Write } from '../writes/proposal.ts'

/** A job in another thread. */
export interface Run {
  readonly write: Write
  cancel: () => void
}

/** The entries of a series that are not proposed yet. */
export interface Transfer {
  readonly series: ComputedSeries
  readonly entries: Generator<Bytes, Bytes>
  next: IteratorResult<Bytes, Bytes>
  /** When `next` started to wait, on the monotonic clock. */
  sinceMs: number
}

/** `passed` counts the entries that have entered the log since the series read the rows. */
export type SeriesPhase =
  | { readonly kind: 'open' }
  /** A job is first in the queue. Its series starts when every entry of the log is applied. */
  | { readonly kind: 'waiting' }
  | { readonly kind: 'running'; readonly run: Run; readonly passed: number }
  | { readonly kind: 'sending'; readonly transfer: Transfer; readonly passed: number }
  /** The last entry of the series is in the log at `index`. */
  | { readonly kind: 'committing'; readonly index: number }
  /** The series has changed nothing, and a quorum is confirming the leader. */
  | { readonly kind: 'confirming'; readonly series: ComputedSeries }

export type Phase =
  | SeriesPhase
  /** Only a part of the next entry is in the rows. */
  | { readonly kind: 'partlyApplied'; readonly interrupted: SeriesPhase }
  /** A snapshot is replacing the rows. */
  | { readonly kind: 'installing' }
  /** A parent has applied its last entry. Raft goes on, so that the other replicas learn of that entry. */
  | { readonly kind: 'split' }
  | { readonly kind: 'halted'; readonly reason: string }

export type SeriesEvent =
  | { readonly kind: 'jobQueued' }
  /** No job waits for the log anymore: its series is starting, or it has left the queue. */
  | { readonly kind: 'jobDequeued' }
  | { readonly kind: 'runStarted'; readonly run: Run }
  | { readonly kind: 'entryPassed' }
  | { readonly kind: 'computed'; readonly transfer: Transfer }
  | { readonly kind: 'unchanged'; readonly series: ComputedSeries }
  | { readonly kind: 'proposed'; readonly index: number }
  /** The series has its results, or is given up, as after a change of leader. */
  | { readonly kind: 'ended' }

export type Event =
  | SeriesEvent
  | { readonly kind: 'applyPaused' }
  | { readonly kind: 'applyCompleted' }
  | { readonly kind: 'installStarted' }
  | { readonly kind: 'installCompleted' }
  | { readonly kind: 'split' }
  | { readonly kind: 'halted'; readonly reason: string }

export const open: SeriesPhase = { kind: 'open' }
const waiting: SeriesPhase = { kind: 'waiting' }

/** Throws BrokenInvariant if the event cannot happen in the phase. */
export function nextPhase(phase: Phase, event: Event): Phase {
  if (phase.kind === 'halted') return phase
  const next = afterEvent(phase, event)
  if (next === null) throw new BrokenInvariant(`a replica that is ${phase.kind} got the event ${event.kind}`)
  return next
}

function afterEvent(phase: Exclude<Phase, { kind: 'halted' }>, event: Event): Phase | null {
  if (event.kind === 'halted') return { kind: 'halted', reason: event.reason }
  if (phase.kind === 'split') return event.kind === 'ended' ? phase : null
  switch (event.kind) {
    case 'split':
      return phase.kind === 'open' ? { kind: 'split' } : null
    case 'applyPaused':
      if (phase.kind === 'installing') return null
      return phase.kind === 'partlyApplied' ? phase : { kind: 'partlyApplied', interrupted: phase }
    case 'applyCompleted':
      return phase.kind === 'partlyApplied' ? phase.interrupted : null
    case 'installStarted':
      // The snapshot also replaces a partly applied entry. A series must have ended, or its callers would get no result.
      return phase.kind !== 'installing' && seriesPhaseOf(phase).kind === 'open'
        ? { kind: 'installing' }
        : null
    case 'installCompleted':
      return phase.kind === 'installing' ? open : null
    default: {
      if (phase.kind === 'installing') return event.kind === 'ended' ? phase : null
      if (phase.kind !== 'partlyApplied') return afterSeriesEvent(phase, event)
      // No series may start on a part of an entry.
      const mayHappen = event.kind === 'ended' || event.kind === 'jobDequeued'
      const interrupted = mayHappen ? afterSeriesEvent(phase.interrupted, event) : null
      return interrupted && { kind: 'partlyApplied', interrupted }
    }
  }
}

function afterSeriesEvent(phase: SeriesPhase, event: SeriesEvent): SeriesPhase | null {
  const isComputing = phase.kind === 'open' || phase.kind === 'running'
  switch (event.kind) {
    case 'jobQueued':
      return phase.kind === 'open' ? waiting : null
    case 'jobDequeued':
      return phase.kind === 'waiting' ? open : null
    case 'runStarted':
      return phase.kind === 'open' ? { kind: 'running', run: event.run, passed: 0 } : null
    case 'entryPassed':
      return 'passed' in phase ? { ...phase, passed: phase.passed + 1 } : null
    case 'computed':
      if (!isComputing) return null
      return { kind: 'sending', transfer: event.transfer, passed: 'passed' in phase ? phase.passed : 0 }
    case 'unchanged':
      return isComputing ? { kind: 'confirming', series: event.series } : null
    case 'proposed':
      return phase.kind === 'sending' ? { kind: 'committing', index: event.index } : null
    case 'ended':
      return open
  }
}

/** How far the leader's series has come, also while an entry is partly applied. */
export function seriesPhaseOf(phase: Phase): SeriesPhase {
  if (phase.kind === 'partlyApplied') return phase.interrupted
  return phase.kind === 'installing' || phase.kind === 'split' || phase.kind === 'halted' ? open : phase
}

/** Whether a series has read the rows and has no result yet. */
export function hasSeries(phase: Phase): boolean {
  const { kind } = seriesPhaseOf(phase)
  return kind !== 'open' && kind !== 'waiting'
}

export interface Rules {
  /** Any write of a client, including the heartbeat of a consumer group. A follower rejects it in every phase. */
  readonly write: 'go' | 'wait' | 'reject'
  /**
   * A step of a transaction that holds locks in other shards. `yield` waits like a write, but is rejected once a long job
   * has stalled the shard. The transaction then releases its locks.
   */
  readonly step: 'go' | 'wait' | 'yield' | 'reject'
  /**
   * RESOLVE, which releases such locks without their coordinator, and VERIFY. No job reads what they change, so they can
   * `pass` a series: they enter the log in front of its remaining entries, with a timestamp that does not advance the clock.
   */
  readonly resolve: 'go' | 'wait' | 'pass' | 'reject'
  readonly verify: 'go' | 'pass' | 'reject'
  /** Sweeps and clock entries. They would delay a series that is about to start, and outdate one that has. */
  readonly upkeep: 'go' | 'wait' | 'reject'
  /** A read that may be stale is rejected instead of waiting. */
  readonly read: 'go' | 'wait' | 'reject'
  readonly checkpoint: 'go' | 'wait' | 'reject'
  /**
   * Committed entries. With `go`, they wait while the node is short of memory. A partly applied entry must `finish`
   * regardless, because no checkpoint can free its memory before.
   */
  readonly apply: 'go' | 'finish' | 'wait' | 'reject'
}

type Cells<Names extends (keyof Rules)[]> = { [At in keyof Names]: Rules[Names[At]] }
type Row = Cells<['write', 'step', 'resolve', 'verify', 'upkeep', 'read', 'checkpoint', 'apply']>

function row(...[write, step, resolve, verify, upkeep, read, checkpoint, apply]: Row): Rules {
  return { write, step, resolve, verify, upkeep, read, checkpoint, apply }
}

// biome-ignore format: a table
export const rules: Readonly<Record<Phase['kind'], Rules>> = {
  //                 write     step      resolve   verify    upkeep    read      checkpoint apply
  open:          row('go',     'go',     'go',     'go',     'go',     'go',     'go',     'go'),
  waiting:       row('wait',   'wait',   'wait',   'go',     'wait',   'go',     'go',     'go'),
  running:       row('wait',   'yield',  'pass',   'pass',   'wait',   'go',     'go',     'go'),
  sending:       row('wait',   'yield',  'pass',   'pass',   'wait',   'go',     'go',     'go'),
  committing:    row('wait',   'yield',  'wait',   'go',     'go',     'go',     'go',     'go'),
  confirming:    row('wait',   'wait',   'wait',   'go',     'go',     'go',     'go',     'go'),
  partlyApplied: row('wait',   'yield',  'wait',   'go',     'wait',   'wait',   'wait',   'finish'),
  installing:    row('reject', 'reject', 'reject', 'reject', 'reject', 'reject', 'wait',   'wait'),
  split:         row('reject', 'reject', 'reject', 'reject', 'reject', 'reject', 'go',     'reject'),
  halted:        row('reject', 'reject', 'reject', 'reject', 'reject', 'reject', 'reject', 'reject'),
}
