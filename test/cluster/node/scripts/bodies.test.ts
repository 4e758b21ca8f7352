import assert from 'node:assert/strict'
import { it } from 'node:test'
import { systemClock } from '../../../../src/base/lib/clock.ts'
import { sha1Hex } from '../../../../src/base/lib/digest.ts'
import { ScriptBodies } from '../../../../src/cluster/node/scripts/bodies.ts'
import type { Evaluation } from '../../../../src/core/commands/scripts/scripts.ts'
import { count } from '../../../client/fake-nodes.ts'

it('retains only as much memory for a cached script as it counts', async () => {
  const bodies = new ScriptBodies({ execute: async () => count(1), clock: systemClock })
  for (const length of [10, 100, 3_000]) {
    const body = Buffer.alloc(65_536, '-').subarray(0, length)
    const source = await bodies.source(
      { sha: sha1Hex(body), body } as Partial<Evaluation> as Evaluation,
      1_000,
    )
    assert.deepEqual([Buffer.from(source!.body()), source!.body().buffer.byteLength], [body, length])
  }
})
