/**
 * Decides the verdict on a recorded workload. The checker verifies the history, and the ledger verifies acknowledged
 * writes. The verdict is `not-linearizable` if either proves a violation, `linearizable` if the checker proves every
 * key and all data could be read back, and otherwise `unknown`.
 */
import { createReadStream } from 'node:fs'
import { groupBy } from '../../../base/lib/lists.ts'
import { check, type Verdict } from '../linearizability/check.ts'
import type { Model } from '../linearizability/model.ts'
import type { Operation } from '../linearizability/operation.ts'
import { readHistory } from '../linearizability/read-history.ts'
import type { Window } from '../linearizability/window.ts'
import type { FinalReads } from './final-reads.ts'
import type { Ledger } from './ledger.ts'

export interface Verification {
  readonly verdict: 'linearizable' | 'not-linearizable' | 'unknown'
  readonly operations: number
  readonly keys: number
  /** A minimal set of operations that cannot be ordered, or null if the checker found none. */
  readonly window: Window | null
  /** Descriptions of the violations that the ledger and the checker found. */
  readonly violations: readonly string[]
  /** Reasons why the result is inconclusive: failed reads, unchecked keys or unexpected errors. */
  readonly inconclusiveReasons: readonly string[]
}

export interface VerificationOptions {
  /** Time limit for the checker. */
  readonly timeoutMs: number
  /** Receives the fraction of keys that have been verified. */
  readonly onProgress: (done: number) => void
}

/** Number of operations checked before yielding to the event loop, and the time limit per batch in the first round. */
const batchOperations = 10_000
const firstRoundMs = 1_000
const undecidedShownMax = 5

/** `path` is the complete history file. */
export async function verifyHistory(
  path: string,
  ledger: Ledger,
  finalReads: FinalReads,
  options: VerificationOptions,
): Promise<Verification> {
  const history = await readHistory(createReadStream(path), { format: 'json', model: null })
  const { operations, model } = history
  const byKey = groupBy(operations, each => each.key)
  const found = await searched([...byKey.values()], model, options)
  const window = found.kind === 'not-linearizable' ? found.window : null
  const violations = [
    ...ledger.violations,
    ...(window === null ? [] : [`the operations on ${JSON.stringify(window.key)} cannot be ordered`]),
  ]
  const inconclusiveReasons = [...finalReads.unreadable, ...ledger.faults]
  if (found.kind === 'unknown') {
    const listed = found.undecided.slice(0, undecidedShownMax).join(' ')
    const more = found.undecided.length > undecidedShownMax ? ' …' : ''
    const ended = found.reason === 'time' ? 'time' : 'memory'
    inconclusiveReasons.push(`the checker ran out of ${ended}; keys without a verdict: ${listed}${more}`)
  }
  if (!operations.some(each => each.returnedAt !== Number.POSITIVE_INFINITY))
    inconclusiveReasons.push('no operation completed')
  const verdict =
    violations.length > 0 ? 'not-linearizable' : inconclusiveReasons.length > 0 ? 'unknown' : 'linearizable'
  return { verdict, operations: operations.length, keys: byKey.size, window, violations, inconclusiveReasons }
}

type Searched =
  | { readonly kind: 'linearizable' }
  | { readonly kind: 'not-linearizable'; readonly window: Window }
  | { readonly kind: 'unknown'; readonly reason: 'time' | 'memory'; readonly undecided: readonly string[] }

/**
 * Checks in two rounds to keep the process responsive: batches of keys with a short time limit, then the undecided
 * keys.
 */
async function searched(
  parts: readonly (readonly Operation[])[],
  model: Model,
  { timeoutMs, onProgress }: VerificationOptions,
): Promise<Searched> {
  const untilMs = performance.now() + timeoutMs
  const hard = new Set<string>()
  let done = 0
  for (let index = 0; index < parts.length; ) {
    const batch: Operation[] = []
    const from = index
    while (index < parts.length && (index === from || batch.length + parts[index]!.length <= batchOperations))
      for (const each of parts[index++]!) batch.push(each)
    const verdict = check(batch, model, {
      timeoutMs: Math.min(firstRoundMs, Math.max(1, untilMs - performance.now())),
    })
    if (verdict.kind === 'not-linearizable') return verdict
    if (verdict.kind === 'unknown') for (const key of verdict.undecided) hard.add(key)
    done += index - from
    onProgress((done - hard.size) / parts.length)
    await new Promise(resolve => setImmediate(resolve))
  }
  if (hard.size === 0) return { kind: 'linearizable' }
  const rest = parts.flatMap(each => (hard.has(each[0]!.key) ? each : []))
  const last: Verdict = check(rest, model, { timeoutMs: Math.max(1, untilMs - performance.now()) })
  return last
}
