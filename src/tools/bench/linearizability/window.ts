/**
 * Reduces a non-linearizable history to a minimal window: a few operations that demonstrate the violation.
 *
 * A window is a time range whose operations cannot be ordered *regardless of the earlier value*. Operations that are
 * open at its start may or may not have taken effect, and the starting value may be any value ever written. This makes
 * the window a proof. Simply dropping operations proves nothing, because a read of 3 without the write of 3 is not the
 * store's fault. The range starts around the points where the search got stuck and grows in both directions until it
 * shows the violation. Both ends are then tightened as far as possible.
 *
 * Next, operations within the range are made optional (`problem.ts`): each may or may not have happened, within its own
 * interval and with its own result. Requiring more operations never makes an impossible problem possible, so
 * exponential and binary search from the end can find the necessary operations one at a time. The result is minimal by
 * inclusion: no operation can be removed from it.
 */
import { firstWhere } from '../../../base/lib/bisect.ts'
import type { State } from './model.ts'
import type { Operation } from './operation.ts'
import type { Partition } from './partition.ts'
import { type Problem, problemOf, type Stretch } from './problem.ts'
import { type Budget, search } from './search.ts'

export interface Window {
  readonly key: string
  /** The start of the range, in the same units as `calledAt`. Null means the start of the history. */
  readonly startsAt: number | null
  /**
   * In call order. They cannot be ordered, regardless of the value before the start and of which other operations took
   * effect.
   */
  readonly operations: readonly Operation[]
  /** Number of the key's operations that are not shown. */
  readonly others: number
  /**
   * True if removing any one operation makes the rest orderable. False if time or memory ran out before that was
   * proven.
   */
  readonly isSmallest: boolean
}

/** Number of events on each side of a suspect in the first attempt. */
const eventsAroundMin = 4

/**
 * `suspects` are the operations near which the violation probably lies; the first is where the search got stuck.
 * `isExhaustive` means that the search skipped no state on its way there.
 */
export function smallestWindow(
  partition: Partition,
  suspects: readonly number[],
  isExhaustive: boolean,
  budget: Budget,
): Window {
  const { operations, events } = partition
  const met = [...partition.states]
  const middles = suspects.map(each => events.indexOf((each << 1) | 1) + 1)
  const latest = middles[0]!
  const possible = possibleStates(partition)
  /** Returns every state in which the range can start, or null if they are unknown. */
  const startsOf = (problem: Problem, from: number): number[] | null => {
    const { apart } = problem
    if (apart === null || possible === null) {
      // An exhaustive search has seen every state that is reachable before the point where it got stuck.
      return isExhaustive && from <= latest ? [...met.keys()] : null
    }
    // One representative of the indistinguishable states is enough.
    const others = [...possible].filter(each => !apart.has(each)).slice(0, 1)
    const states = [...possible].filter(each => apart.has(each))
    return [...states, ...others].map(each => partition.stateNumber(each))
  }
  const isImpossible = (from: number, to: number, isRequired: (operation: number) => boolean): boolean => {
    const problem = problemOf(partition, { from, to }, isRequired)
    const starts = from === 0 ? [0] : startsOf(problem, from)
    if (starts === null) return false
    const outcome = search(problem, budget, starts)
    if (outcome.kind === 'gave-up') throw new SearchEnded()
    return outcome.kind === 'impossible'
  }
  const all = () => true
  // Invariant: the operations in [from, to) cannot be ordered.
  let from = 0
  let to = events.length
  let needed = requiredIn(partition, { from, to })
  let isSmallest = false
  const narrow = (newFrom: number, newTo: number) => {
    from = newFrom
    to = newTo
    needed = requiredIn(partition, { from, to })
  }
  try {
    narrow(...around(events.length, middles, (early, late) => isImpossible(early, late, all)))
    narrow(from, from + fewest(to - from, count => isImpossible(from, from + count, all)))
    narrow(to - fewest(to - from, count => isImpossible(to - count, to, all)), to)
    needed = fewestRequired(needed, some => {
      const isEnough = isImpossible(from, to, each => some.has(each))
      if (isEnough) needed = [...some]
      return isEnough
    })
    // If the necessary operations start later than the range, try to move its start up to them.
    const first = events.indexOf(Math.min(...needed) << 1)
    const some = new Set(needed)
    if (first > from && isImpossible(first, to, each => some.has(each))) from = first
    isSmallest = true
  } catch (error) {
    if (!(error instanceof SearchEnded)) throw error
  }
  const shown = needed.sort((a, b) => a - b).map(each => operations[each]!)
  const start = operations[events[from]! >> 1]!
  const startsAt = from === 0 ? null : events[from]! & 1 ? start.returnedAt : start.calledAt
  return {
    key: partition.key,
    startsAt,
    operations: shown,
    others: operations.length - shown.length,
    isSmallest,
  }
}

class SearchEnded extends Error {}

/** Grows ranges around `middles` and returns the first that shows the violation. The full range is known to show it. */
function around(
  end: number,
  middles: readonly number[],
  isEnough: (early: number, late: number) => boolean,
): [from: number, to: number] {
  for (let side = eventsAroundMin; side < end; side *= 2) {
    for (const middle of middles) {
      const early = Math.max(0, middle - side)
      const late = Math.min(end, middle + side)
      if (isEnough(early, late)) return [early, late]
    }
  }
  return [0, end]
}

/** Returns every value that the key can hold, initially or after a write, or null if they are unknown. */
function possibleStates({ model, shapes }: Partition): ReadonlySet<State> | null {
  const states = new Set([model.initial])
  for (const { effect, spec, args, result } of shapes) {
    if (effect === 'reads') continue
    const state =
      effect === 'overwrites' ? spec.step(model.initial, args, result) : spec.leadsTo?.(args, result)
    if (state === undefined) return null
    states.add(state)
  }
  return states
}

/** Returns the operations whose call and return are both within the range, latest return first. */
function requiredIn({ events, operations }: Partition, { from, to }: Stretch): number[] {
  const isCalled = new Uint8Array(operations.length)
  const found: number[] = []
  for (let i = from; i < to; i++) {
    const operation = events[i]! >> 1
    if ((events[i]! & 1) === 0) isCalled[operation] = 1
    else if (isCalled[operation] === 1) found.push(operation)
  }
  return found.reverse()
}

/** Returns a minimal sufficient subset of `candidates`, which must be sufficient as a whole. */
function fewestRequired(
  candidates: readonly number[],
  isEnough: (some: ReadonlySet<number>) => boolean,
): number[] {
  const needed: number[] = []
  let rest = candidates
  while (!isEnough(new Set(needed))) {
    const count = fewest(rest.length, taken => isEnough(new Set([...needed, ...rest.slice(0, taken)])))
    needed.push(rest[count - 1]!)
    rest = rest.slice(0, count - 1)
  }
  return needed
}

/** Finds the smallest sufficient count from 1 to `max` by exponential and binary search. `max` must be sufficient. */
function fewest(max: number, suffices: (count: number) => boolean): number {
  let high = 1
  while (high < max && !suffices(high)) high *= 2
  // Half of `high` is not sufficient, and 0 never is.
  return firstWhere(Math.floor(high / 2) + 1, Math.min(high, max), suffices)
}
