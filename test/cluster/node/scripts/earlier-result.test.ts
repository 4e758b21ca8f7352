import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import type { CallResult } from '../../../../src/cluster/node/ports.ts'
import { findEarlierResult } from '../../../../src/cluster/node/scripts/earlier-result.ts'
import { count } from '../../../../src/core/commands/shared/replies.ts'

const applied: CallResult = { reply: count(1), revision: 7, lagMs: 0 }
const noScript = new RoundhouseError('NO_SCRIPT', {})
const noLeader = new RoundhouseError('NO_LEADER', { shard: 0 })

const find = (...results: (CallResult | Error | null)[]) =>
  findEarlierResult(results.length, async shard => {
    const result = results[shard]!
    if (result instanceof Error) throw result
    return result
  })

describe('the search for an earlier result of a script', () => {
  it('succeeds even if another shard is unavailable', async () =>
    assert.equal(await find(noLeader, noScript, applied), applied))

  it('reports that there is none only if every shard has responded', async () => {
    assert.equal(await find(noScript, null), null)
    await assert.rejects(find(noScript, noLeader), { code: 'OUTCOME_UNKNOWN' })
  })
})
