/**
 * Tracks the facts that can be checked without a search: each write-once key (possibly deleted or expiring), the
 * acknowledged and unknown writes to each series, and the outcomes of calls.
 */

export const kinds = ['get', 'set', 'cas', 'del', 'incr', 'append', 'put', 'remove', 'expire'] as const
export type Kind = (typeof kinds)[number]
export type Outcome = 'ok' | 'refused' | 'unknown'
export type SeriesKind = 'register' | 'counter' | 'list'

/** A key that one client writes exactly once. */
export interface Once {
  readonly key: string
  /** The value, shortened by `digestOf`. */
  readonly value: string
  written: Outcome
  /** The outcome of its DEL, or null if it was not deleted. */
  removed: Outcome | null
  /** The range in which the key must expire, by the run's clock. Null if it never expires. */
  expiry: { readonly earliestMs: number; readonly latestMs: number } | null
}

/** A key that many clients modify until a new key replaces it. */
export interface Series {
  readonly kind: SeriesKind
  readonly key: string
  calls: number
  /** Numbers of acknowledged writes and of writes with an unknown outcome. */
  acknowledged: number
  unknown: number
  /** The acknowledged elements of a list, or the values returned by a counter's increments. */
  readonly elements: Set<string>
  /** All elements that were sent to a list. */
  readonly sent: Set<string>
}

export interface Verdicts {
  /** Acknowledged writes that are missing. */
  lost: number
  /** Writes that were applied more often than they were sent. */
  doubled: number
  /** Deleted or expired keys that reappeared. */
  resurrected: number
  /** Values that no client wrote. */
  unwritten: number
}

const errorsMax = 25

export class Ledger {
  readonly once: Once[] = []
  readonly series: Series[] = []
  readonly counts = new Map<Kind, Record<Outcome, number>>(
    kinds.map(kind => [kind, { ok: 0, refused: 0, unknown: 0 }]),
  )
  /** Failed attempts, by error code. */
  readonly failures = new Map<string, number>()
  readonly verdicts: Verdicts = { lost: 0, doubled: 0, resurrected: 0, unwritten: 0 }
  /** Descriptions of the first violations. */
  readonly violations: string[] = []
  /** Descriptions of the first valid requests that were rejected as invalid. */
  readonly faults: string[] = []
  retried = 0
  private readonly prefix: string
  private callCount = 0

  constructor(prefix: string) {
    this.prefix = prefix
  }

  newKey(description: string): string {
    this.callCount += 1
    return `${this.prefix}${description}:${this.callCount}`
  }

  newSeries(kind: SeriesKind): Series {
    const key = this.newKey(kind)
    const created = {
      kind,
      key,
      calls: 0,
      acknowledged: 0,
      unknown: 0,
      elements: new Set<string>(),
      sent: new Set<string>(),
    }
    this.series.push(created)
    return created
  }

  count(kind: Kind, outcome: Outcome): void {
    this.counts.get(kind)![outcome] += 1
  }

  recordFailure(code: string): void {
    this.failures.set(code, (this.failures.get(code) ?? 0) + 1)
  }

  recordViolation(description: string, verdict: keyof Verdicts): void {
    this.verdicts[verdict] += 1
    if (this.violations.length < errorsMax) this.violations.push(description)
  }

  fault(description: string): void {
    if (this.faults.length < errorsMax) this.faults.push(description)
  }

  /** Yields every key that may have been written. */
  *keys(): Generator<string> {
    for (const { key } of this.series) yield key
    for (const { key } of this.once) yield key
  }

  /**
   * Checks a read of a write-once key that ran between the two times. `text` is the shortened value, or null if the key
   * was absent. `by` names the client or node for messages.
   */
  checkOnce(
    once: Once,
    text: string | null,
    startedMs: number,
    endedMs: number,
    marginMs: number,
    by: string,
  ): void {
    const { key, value, written, removed, expiry } = once
    if (text !== null && text !== value) {
      this.recordViolation(
        `${key} is ${shorten(text)} (${by}): the only value written was ${shorten(value)}`,
        'unwritten',
      )
      return
    }
    if (text === null) {
      if (written !== 'ok' || removed !== null) return
      if (expiry === null) this.recordViolation(`${key} was acknowledged but is missing (${by})`, 'lost')
      else if (endedMs < expiry.earliestMs - marginMs)
        this.recordViolation(
          `${key} disappeared ${Math.round(expiry.earliestMs - endedMs)} ms before its expiry (${by})`,
          'lost',
        )
      return
    }
    if (written === 'refused')
      this.recordViolation(`${key} exists although its write was rejected (${by})`, 'unwritten')
    else if (removed === 'ok')
      this.recordViolation(`${key} was deleted but exists again (${by})`, 'resurrected')
    else if (expiry !== null && startedMs > expiry.latestMs + marginMs)
      this.recordViolation(
        `${key} still exists ${Math.round(startedMs - expiry.latestMs)} ms after its expiry (${by})`,
        'resurrected',
      )
  }

  /** Checks the final value of a counter or list, read after the load. */
  checkFinal(series: Series, text: string | null, by: string): void {
    const { kind, key, acknowledged, unknown, elements, sent } = series
    if (kind === 'counter') {
      const value = Number(text ?? 0)
      if (value < acknowledged)
        this.recordViolation(
          `${key} is ${value} after ${acknowledged} acknowledged increments (${by})`,
          'lost',
        )
      else if (value > acknowledged + unknown)
        this.recordViolation(
          `${key} is ${value} after ${acknowledged} increments and ${unknown} unknown (${by})`,
          'doubled',
        )
    }
    if (kind !== 'list') return
    const found = text === null ? [] : text.split(',').slice(0, -1)
    const occurrences = new Map<string, number>()
    for (const each of found) occurrences.set(each, (occurrences.get(each) ?? 0) + 1)
    for (const [each, count] of occurrences) {
      if (!sent.has(each))
        this.recordViolation(`${key} holds ${shorten(each)}, which no client appended (${by})`, 'unwritten')
      else if (count > 1) this.recordViolation(`${key} holds ${each} ${count} times (${by})`, 'doubled')
    }
    for (const each of elements)
      if (!occurrences.has(each))
        this.recordViolation(`${key} lacks ${each}, which was acknowledged (${by})`, 'lost')
  }
}

const shorten = (text: string): string => (text.length > 60 ? `${text.slice(0, 57)}…` : text)
