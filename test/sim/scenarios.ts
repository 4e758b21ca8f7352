/** The scenarios that a seed runs after its random faults (campaign.ts). Each builds its own cluster, so it can also run alone. */
import { runAddresses } from './addresses.ts'
import { runCatchUp } from './catch-up.ts'
import { runStagedDoubling, stagedDoublingNames } from './doubling/staged.ts'
import { runEviction } from './eviction/eviction.ts'
import { runExactlyOnce } from './exactly-once/exactly-once.ts'
import { runFailover } from './failover.ts'
import { runFullDisks } from './full-disks.ts'
import { runImages } from './images.ts'
import { isDoublingSeed, seedsPerDoubling } from './mix.ts'
import { rareStateNames, runRareState } from './rare-states.ts'
import type { Sometimes } from './sometimes.ts'
import { runStall } from './stall/stall.ts'
import { runOutage } from './transactions/outage.ts'
import { runPipelineRules } from './transactions/pipeline-rules.ts'
import { runRareSteps } from './transactions/rare-steps.ts'

interface Scenario {
  readonly isPartOf: (seed: number) => boolean
  /** Returns what went wrong, or null. It may add the rare states that it reached to `seen`. */
  readonly run: (seed: number, seen: Map<Sometimes, number>) => Promise<string | null>
}

/** A scenario of the seeds `first`, `first + period` and so on. `turn` counts those seeds from 0. */
function every(
  period: number,
  first: number,
  run: (turn: number, seed: number, seen: Map<Sometimes, number>) => Promise<string | null>,
): Scenario {
  return {
    isPartOf: seed => seed % period === first,
    run: (seed, seen) => run(Math.floor(seed / period), seed, seen),
  }
}

const inTurn = <T>(choices: readonly T[], turn: number): T => choices[turn % choices.length]!

export const scenarios = {
  'catch-up': every(8, 2, turn => runCatchUp(turn)),
  'exactly-once': every(32, 7, async (_, seed, seen) => {
    const result = await runExactlyOnce(seed)
    for (const [state, count] of result.seen) seen.set(state, (seen.get(state) ?? 0) + count)
    return result.wrong
  }),
  doubling: {
    isPartOf: isDoublingSeed,
    run: seed => runStagedDoubling(inTurn(stagedDoublingNames, Math.floor(seed / seedsPerDoubling)), seed),
  },
  failover: every(4, 1, turn => runFailover(turn)),
  addresses: every(16, 15, turn => runAddresses(turn)),
  'pipeline-rules': every(8, 1, turn => runPipelineRules(turn)),
  'rare-steps': every(16, 12, (_, seed) => runRareSteps(seed)),
  eviction: every(7, 4, (_, seed) => runEviction(seed)),
  outage: every(32, 9, (_, seed) => runOutage(seed)),
  'full-disks': every(24, 5, turn => runFullDisks(turn)),
  'rare-states': every(8, 6, (turn, seed) => runRareState(inTurn(rareStateNames, turn), seed)),
  images: every(8, 6, (_, seed) => runImages(seed)),
  stall: every(8, 3, (_, seed) => runStall(seed)),
} satisfies Record<string, Scenario>

export type ScenarioName = keyof typeof scenarios

export function scenariosOf(seed: number): ScenarioName[] {
  return (Object.keys(scenarios) as ScenarioName[]).filter(name => scenarios[name].isPartOf(seed))
}
