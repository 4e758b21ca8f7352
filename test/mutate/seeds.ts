/**
 * seeds.json records, for each mutation, a seed that caught it. A seed is only a hint: any change to the order of
 * simulated events gives every seed a different run, and the search then starts over.
 */
import { createHash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { seedsPerTransactionRun } from '../sim/swarm.ts'
import type { Mutation } from './mutations.ts'

const path = join(import.meta.dirname, 'seeds.json')
/** A mutation that was caught this early is usually caught by many seeds, so it stays cheap when its hint is stale. */
const cheapSeedMax = 5

export type Seeds = Readonly<Record<string, number>>

export function readSeeds(): Seeds {
  return JSON.parse(readFileSync(path, 'utf8')) as Seeds
}

/** Records the seed that caught a mutation; null removes the record. */
export function recordSeed(name: string, seed: number | null): void {
  const entries = Object.entries({ ...readSeeds(), [name]: seed }).filter(([, each]) => each !== null)
  entries.sort(([a], [b]) => (a < b ? -1 : 1))
  writeFileSync(path, `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`)
}

/** The number of seeds that a search runs up to the recorded one. */
export function runsUntilCaught({ name, needsTransactions }: Mutation, seeds: Seeds): number {
  const seed = seeds[name] ?? Number.POSITIVE_INFINITY
  return needsTransactions ? Math.floor(seed / seedsPerTransactionRun) : seed
}

/** Chooses `count` cheap mutations. The same key always chooses the same ones. */
export function sample(from: readonly Mutation[], seeds: Seeds, count: number, key: string): Mutation[] {
  const rank = ({ name }: Mutation) => createHash('sha256').update(`${key} ${name}`).digest().readUInt32BE()
  return from
    .filter(mutation => runsUntilCaught(mutation, seeds) <= cheapSeedMax)
    .sort((a, b) => rank(a) - rank(b))
    .slice(0, count)
}
