/** A run is one part of a seed: its random faults, or one of its scenarios. Most scenarios cost a fraction of the whole seed. */
import { isDoublingSeed, isListSeed } from '../sim/mix.ts'
import { type ScenarioName, scenariosOf } from '../sim/scenarios.ts'
import { isTransactionSeed } from '../sim/swarm.ts'
import type { Mutation } from './mutations.ts'

type Part = 'faults' | ScenarioName
export type Run = `${Part} ${number}`

export function partsOf(run: Run): { readonly part: Part; readonly seed: number } {
  const [part, seed] = run.split(' ')
  return { part: part as Part, seed: Number(seed) }
}

/** The seeds from `from` up to `end` that can catch the mutation. */
export function seedsFor(mutation: Mutation, from: number, end: number): number[] {
  return Array.from({ length: end - from }, (_, i) => from + i).filter(
    seed =>
      (!mutation.needsTransactions || isTransactionSeed(seed)) &&
      (!mutation.needsDoubling || isDoublingSeed(seed)) &&
      (!mutation.needsLists || isListSeed(seed)),
  )
}

/**
 * The runs of the seeds, in the order in which to try them. A scenario that has caught a mutation once usually catches it with other
 * seeds too, so its runs follow the recorded one.
 */
export function runsFor(recorded: Run | undefined, seeds: readonly number[]): Run[] {
  const all = seeds.flatMap(seed =>
    [...scenariosOf(seed), 'faults' as const].map((part): Run => `${part} ${seed}`),
  )
  if (recorded === undefined) return all
  const { part } = partsOf(recorded)
  const alike = part === 'faults' ? [] : all.filter(run => partsOf(run).part === part)
  return [...new Set([recorded, ...alike, ...all])]
}
