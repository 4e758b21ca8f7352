/**
 * seeds.json records, for each mutation, the part and the seed of a run that caught it (runs.ts). That is only a hint: any change to
 * the order of simulated events gives every seed other events, and the search then starts over.
 */
import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { seedsPerTransactionRun } from '../sim/swarm.ts'
import type { Mutation } from './mutations.ts'
import { partsOf, type Run } from './runs.ts'

const path = join(import.meta.dirname, 'seeds.json')
/** A mutation that was caught this early is usually caught by many seeds, so it stays cheap when its hint is stale. */
const cheapSeedMax = 5

export type Seeds = Readonly<Record<string, Run>>

export function readSeeds(): Seeds {
  return JSON.parse(readFileSync(path, 'utf8')) as Seeds
}

/** Records the run that caught a mutation; null removes the record. */
export function recordRun(name: string, run: Run | null): void {
  const entries = Object.entries({ ...readSeeds(), [name]: run }).filter(([, each]) => each !== null)
  entries.sort(([a], [b]) => (a < b ? -1 : 1))
  writeFileSync(path, `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`)
}

/** The number of seeds that a search tries up to the recorded one. */
export function seedsUntilCaught({ name, needsTransactions }: Mutation, seeds: Seeds): number {
  const run = seeds[name]
  const seed = run === undefined ? Number.POSITIVE_INFINITY : partsOf(run).seed
  return needsTransactions ? Math.floor(seed / seedsPerTransactionRun) : seed
}

/** Chooses `count` cheap mutations. The same key always chooses the same ones. */
export function sample(from: readonly Mutation[], seeds: Seeds, count: number, key: string): Mutation[] {
  const rank = ({ name }: Mutation) => createHash('sha256').update(`${key} ${name}`).digest().readUInt32BE()
  return from
    .filter(mutation => seedsUntilCaught(mutation, seeds) <= cheapSeedMax)
    .sort((a, b) => rank(a) - rank(b))
    .slice(0, count)
}
