/**
 * Checks whether a history is linearizable under a model (Herlihy and Wing 1990). Each key is a separate object, and a
 * history is linearizable if and only if each object's subhistory is (their Theorem 1; see Horn and Kroening 2015 for
 * the speedup). Keys are therefore searched one at a time, smallest first. An expensive key is deferred until all
 * others have had a first pass, because a violation on any key decides the verdict.
 *
 * Both "linearizable" and "not-linearizable" are proven. If time or memory runs out first, the verdict is "unknown".
 */

import { groupBy } from '../../../base/lib/lists.ts'
import { type Model, validationError } from './model.ts'
import type { Operation } from './operation.ts'
import { Partition } from './partition.ts'
import { problemOf } from './problem.ts'
import { type Budget, search } from './search.ts'
import { smallestWindow, type Window } from './window.ts'

export interface Limits {
  /** Time limit for reaching a verdict. */
  readonly timeoutMs: number
  /** Memory limit for the configurations and states of one key's search, excluding the operations. */
  readonly bytesMax: number
  /** Time limit for minimizing the window of a violation. It does not affect the verdict. */
  readonly windowMs: number
  /** Milliseconds since an arbitrary start. */
  readonly now: () => number
  /** Called a few times per second during a search. */
  readonly onProgress: (progress: CheckProgress) => void
}

export interface CheckProgress {
  readonly phase: 'searching' | 'minimizing the window'
  readonly key: string
  readonly keysDone: number
  readonly keys: number
  readonly configurations: number
  readonly bytes: number
  readonly elapsedMs: number
}

export interface CheckStats {
  readonly operations: number
  /** Number of operations whose outcome is unknown. */
  readonly unknown: number
  readonly keys: number
  /** Total number of configurations stored by all searches. */
  readonly configurations: number
  readonly elapsedMs: number
}

export type Verdict =
  | { readonly kind: 'linearizable'; readonly stats: CheckStats }
  | { readonly kind: 'not-linearizable'; readonly stats: CheckStats; readonly window: Window }
  | {
      readonly kind: 'unknown'
      readonly stats: CheckStats
      /** The resource that ran out, and the keys without a verdict. All other keys are linearizable. */
      readonly reason: 'time' | 'memory'
      readonly undecided: readonly string[]
    }

export const defaultLimits: Limits = {
  timeoutMs: 60_000,
  bytesMax: 2 ** 30,
  windowMs: 15_000,
  now: () => performance.now(),
  onProgress: () => {},
}

/** Limit on the configurations in the first pass over a key, which keeps it to tens of milliseconds. */
const firstPassConfigurationsMax = 50_000
const progressEveryMs = 250

/** Throws if an operation is not valid for the model. */
export function check(
  operations: readonly Operation[],
  model: Model,
  options: Partial<Limits> = {},
): Verdict {
  const limits = { ...defaultLimits, ...options }
  const startMs = limits.now()
  const keys = byKey(operations, model)
  const unknown = operations.filter(each => each.returnedAt === Number.POSITIVE_INFINITY).length
  const undecided = new Map(keys)
  let configurations = 0
  let reason: 'time' | 'memory' = 'time'

  const currentStats = (): CheckStats => ({
    operations: operations.length,
    unknown,
    keys: keys.length,
    configurations,
    elapsedMs: limits.now() - startMs,
  })
  let progressMs = startMs
  const budgetOf = (
    key: string,
    phase: CheckProgress['phase'],
    untilMs: number,
    configurationsMax: number,
  ): Budget => ({
    configurationsMax,
    bytesMax: limits.bytesMax,
    isOver(count, bytes) {
      const nowMs = limits.now()
      if (nowMs - progressMs >= progressEveryMs) {
        progressMs = nowMs
        limits.onProgress({
          phase,
          key,
          keysDone: keys.length - undecided.size,
          keys: keys.length,
          configurations: configurations + count,
          bytes,
          elapsedMs: nowMs - startMs,
        })
      }
      return nowMs >= untilMs
    },
  })
  /** Searches one key. Returns a verdict only if it finds a violation. */
  const searchKey = (
    key: string,
    its: readonly Operation[],
    untilMs: number,
    configurationsMax: number,
  ): Verdict | null => {
    const partition = new Partition(key, its, model)
    const problem = problemOf(partition, { from: 0, to: partition.events.length }, () => true)
    const outcome = search(problem, budgetOf(key, 'searching', untilMs, configurationsMax))
    configurations += outcome.configurations
    if (outcome.kind === 'ordered') undecided.delete(key)
    if (outcome.kind === 'gave-up' && outcome.reason === 'memory') reason = 'memory'
    if (outcome.kind !== 'impossible') return null
    const stats = currentStats()
    const windowUntilMs = limits.now() + limits.windowMs
    const budget = {
      ...budgetOf(key, 'minimizing the window', windowUntilMs, Number.POSITIVE_INFINITY),
      // The states from the search that found the violation are already allocated.
      bytesMax: limits.bytesMax + partition.bytes,
    }
    return {
      kind: 'not-linearizable',
      stats: stats,
      window: smallestWindow(partition, outcome.suspects, problem.usages.size === 0, budget),
    }
  }

  const endMs = startMs + limits.timeoutMs
  for (const [key, its] of keys) {
    if (limits.now() >= endMs) break
    const violation = searchKey(key, its, endMs, firstPassConfigurationsMax)
    if (violation !== null) return violation
  }
  // Before each key, divide the remaining time evenly among the remaining keys.
  let left = undecided.size
  for (const [key, its] of [...undecided]) {
    const nowMs = limits.now()
    if (nowMs >= endMs) break
    const violation = searchKey(key, its, nowMs + (endMs - nowMs) / left--, Number.POSITIVE_INFINITY)
    if (violation !== null) return violation
  }
  if (undecided.size === 0) return { kind: 'linearizable', stats: currentStats() }
  return { kind: 'unknown', stats: currentStats(), reason, undecided: [...undecided.keys()] }
}

/** Groups operations by key, smallest group first. */
function byKey(operations: readonly Operation[], model: Model): [key: string, its: Operation[]][] {
  for (const each of operations) {
    const error = validationError(model, each.f, each.args, each.result)
    if (error !== null) throw new TypeError(error)
  }
  return [...groupBy(operations, each => each.key)].sort(([, a], [, b]) => a.length - b.length)
}
