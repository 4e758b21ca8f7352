import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { type Call, plainCall } from '../../../src/cluster/node/ports.ts'
import type { Service } from '../../../src/cluster/node/service.ts'
import { databaseSizes } from '../../../src/core/commands/server/databases.ts'
import { flushPermitted } from '../../../src/wire/auth/databases.ts'
import { keyObject, type Rights } from '../../../src/wire/auth/rules/rights.ts'
import { Shard } from '../../core/commands/shard.ts'
import { targetOf } from '../../support/call-target.ts'

describe('FLUSHALL of a caller that may not write every database', () => {
  it('says that it must be repeated if it stops between two databases', async () => {
    const shard = new Shard()
    shard.database = 1
    shard.call('SET', 'k', 'v')
    const sizes = shard.machine.read(databaseSizes, [], { wallNowMs: null })
    assert.equal(sizes.kind, 'reply')
    const flushed: number[] = []
    const execute = async ({ command, database = 0 }: Call) => {
      if (command === 'FLUSHDB') {
        if (database === 0) throw new RoundhouseError('NOT_READY', { why: 'for the test' })
        flushed.push(database)
      }
      return { reply: sizes.reply, revision: 1, lagMs: 0 }
    }
    const rights = { may: (_: string, object: string) => object !== keyObject(2, '*') } as Rights
    await assert.rejects(
      flushPermitted(targetOf(execute) as Service, plainCall('FLUSHALL', [], 1_000), rights, assert.fail),
      { code: 'OUTCOME_UNKNOWN', message: /FLUSHALL stopped early .*so repeat it$/ },
    )
    assert.deepEqual(flushed, [1])
  })
})
