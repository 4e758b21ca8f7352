/**
 * Checks that a history is linearizable, and that the operations of each process take effect in the order of their calls although
 * they overlap in time. That property is not local to a key, so this searches all keys together, and suits only short histories.
 *
 * An operation that never returned may take no effect, and then neither does a later one of its process: a crash leaves a prefix. An
 * operation that has no position, such as one that failed with an unknown outcome, needs a process of its own.
 */
import { groupBy } from '../../src/base/lib/lists.ts'
import type { Model, State } from '../../src/tools/bench/linearizability/model.ts'
import type { Operation } from '../../src/tools/bench/linearizability/operation.ts'

export type OrderVerdict = 'ordered' | 'not-ordered' | 'unknown'

/** The verdict is `unknown` if the search needs more than `configurationsMax`. */
export function checkOrder(
  operations: readonly Operation[],
  model: Model,
  configurationsMax = 200_000,
): OrderVerdict {
  const byCall = operations.toSorted((a, b) => a.calledAt - b.calledAt)
  const chains = [...groupBy(byCall, ({ process }) => process).values()]
  const keys = [...new Set(operations.map(({ key }) => key))]
  /** For each process and position, the first return from there on. */
  const dueAt = chains.map(chain => [
    ...chain.map((_, from) => Math.min(...chain.slice(from).map(({ returnedAt }) => returnedAt))),
    Number.POSITIVE_INFINITY,
  ])
  const seen = new Set<string>()
  const search = (positions: readonly number[], states: readonly State[]): boolean => {
    const due = positions.map((position, chain) => dueAt[chain]![position]!)
    const firstReturn = Math.min(...due)
    if (firstReturn === Number.POSITIVE_INFINITY) return true
    const configuration = JSON.stringify([positions, states])
    if (seen.has(configuration) || seen.size >= configurationsMax) return false
    seen.add(configuration)
    // The most urgent process is the most likely to be next.
    return [...chains.keys()]
      .sort((a, b) => due[a]! - due[b]! || 0)
      .some(chain => {
        const operation = chains[chain]![positions[chain]!]
        if (operation === undefined || operation.calledAt > firstReturn) return false
        const key = keys.indexOf(operation.key)
        const next = model.functions
          .get(operation.f)!
          .step(states[key] as State, operation.args, operation.result)
        return (
          next !== undefined && search(positions.with(chain, positions[chain]! + 1), states.with(key, next))
        )
      })
  }
  const isOrdered = search(
    chains.map(() => 0),
    keys.map(() => model.initial),
  )
  return isOrdered ? 'ordered' : seen.size >= configurationsMax ? 'unknown' : 'not-ordered'
}
