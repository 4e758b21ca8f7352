/** Seeds of the campaign's scenarios that have found a fault. `npm run sim` runs the same scenarios with other seeds. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { runCatchUp } from './catch-up.ts'
import { runEviction } from './eviction/eviction.ts'
import { runFailover } from './failover.ts'
import { runImages } from './images.ts'
import { runOutage } from './transactions/outage.ts'
import { runPipelineRules } from './transactions/pipeline-rules.ts'

type Scenario = (seed: number) => Promise<string | null>

const regressions: readonly (readonly [string, Scenario, ...number[]])[] = [
  ['a restore from images survives a restart of its node before the first chunk', runImages, 344_134],
  [
    'a node without a replica sends no write to a frozen voter while gossip names no leader',
    runFailover,
    68_036,
  ],
  [
    'a node needs no second snapshot if the journal is still too full when it is in sync again',
    runCatchUp,
    ...[87_655, 87_731, 88_783, 88_933, 91_303],
  ],
  [
    'a node needs no second snapshot if its first acknowledgment to a new leader is late',
    runCatchUp,
    387_507,
  ],
  ['a cache fills and evicts after a crash has held up all of its clients', runEviction, 1_100_537],
  ['healthy shards serve if one node learns of a healed partition later than the others', runOutage, 343_657],
  [
    'a pipeline commits if a FINISH reaches a new leader that has not applied its piece',
    runPipelineRules,
    27,
  ],
  [
    'a script does not wait for a frozen shard that only another of its commit uses',
    runPipelineRules,
    34_058,
  ],
]

for (const [name, run, ...seeds] of regressions)
  it(name, async () => {
    for (const seed of seeds) assert.equal(await run(seed), null, `seed ${seed}`)
  })
