/** The test tiers. The name of a file decides its tier: `x.test.ts` is a unit test, `x.TIER.test.ts` belongs to TIER. */
import { readdirSync } from 'node:fs'
import { join, resolve } from 'node:path'

const directory = resolve(import.meta.dirname, '..')

/**
 * The runner lists the files that take more CPU time than `cpuMsMax`. That fails nothing, because machines differ.
 * `timeoutMs` only ends a process that hangs, so it must be out of reach for a busy machine; tests have their own deadlines.
 */
export const tiers = {
  unit: { timeoutMs: 420_000, cpuMsMax: 1_000 },
  integration: { timeoutMs: 420_000, cpuMsMax: 10_000 },
  e2e: { timeoutMs: 900_000, cpuMsMax: Number.POSITIVE_INFINITY },
  soak: { timeoutMs: 1_800_000, cpuMsMax: Number.POSITIVE_INFINITY },
}

export function tierOf(file) {
  return /\.(integration|e2e|soak)\.test\.ts$/.exec(file)?.[1] ?? 'unit'
}

export function filesOf(tierNames) {
  return readdirSync(directory, { recursive: true })
    .filter(file => file.endsWith('.test.ts') && tierNames.includes(tierOf(file)))
    .map(file => join(directory, file))
    .sort()
}
