import type { LimitValues } from '../support/limits/shrink.ts'
import { type RunOptions, type RunResult, runSeed } from './campaign.ts'
import type { Fault } from './swarm.ts'

/** The maximum number of runs for the limits, and again for the faults. */
const runsMax = 40

/** What a failing run was exposed to. */
export interface Causes {
  readonly limits: LimitValues
  readonly faults: readonly Fault[]
}

/** Drops shrunken limits and then faults from a failing seed as long as it keeps failing. It may then fail in a different way. */
export async function shrink(options: RunOptions, { violatedAtMs }: RunResult, all: Causes): Promise<Causes> {
  const { logs, ...silent } = options
  const fails = async (limits: LimitValues, faults: readonly Fault[]) => {
    const { violations } = await runSeed({ ...silent, limits, faults: faults.map(({ id }) => id) })
    return violations.length > 0
  }
  const before = all.faults.filter(({ atMs }) => violatedAtMs === null || atMs <= violatedAtMs)
  const faults = before.length < all.faults.length && (await fails(all.limits, before)) ? before : all.faults
  const limits = new Map(await reduce([...all.limits], fewer => fails(new Map(fewer), faults)))
  return { limits, faults: await reduce(faults, fewer => fails(limits, fewer)) }
}

/** Delta debugging (Zeller and Hildebrandt 2002): drops all items, then halves, quarters and so on. */
async function reduce<Item>(
  items: readonly Item[],
  fails: (fewer: readonly Item[]) => Promise<boolean>,
): Promise<readonly Item[]> {
  let left = items
  let runs = 0
  for (let size = left.length; left.length > 0 && runs < runsMax; size = Math.ceil(size / 2)) {
    const count = left.length
    for (let from = 0; from < left.length && runs++ < runsMax; ) {
      const without = left.toSpliced(from, size)
      if (await fails(without)) left = without
      else from += size
    }
    if (size === 1 && left.length === count) break
  }
  return left
}
