import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { findScript, storeLimits, storeScript } from '../../../src/core/commands/scripts/store.ts'
import { unscaledUsage } from '../../../src/core/commands/server/scale.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { largeGroupLimits, limits } from '../../../src/core/keyspace/limits.ts'
import { producerKeys, transactionalLimits } from '../../../src/core/keyspace/producers/rows.ts'
import { Receipts } from '../../../src/core/keyspace/receipts.ts'
import { emptyRow, readCount, systemRows, writeCount } from '../../../src/core/keyspace/rows/rows.ts'
import { scaleFor, scaleOf } from '../../../src/core/keyspace/scale.ts'
import { Producers, producerCountRow } from '../../../src/core/keyspace/streams/producers.ts'
import { producerRequest } from '../commands/producer-request.ts'
import { Shard, sessionId } from '../commands/shard.ts'

const operation = (command: string, ...args: string[]) => ({ command, args: args.map(fromUtf8) })

function scaledShard(factor: number): Shard {
  const shard = new Shard()
  shard.applyOperations([operation('SHARD.SCALE', String(factor))])
  return shard
}

describe('the scale of a shard', () => {
  it('makes up for fewer than 64 shards, and never falls', () => {
    assert.deepEqual([1, 8, 64, 4_096].map(scaleFor), [64, 8, 1, 1])
    const shard = scaledShard(8)
    shard.applyOperations([operation('SHARD.SCALE', '4')])
    assert.equal(scaleOf(shard.rows), 8)
  })

  const join = operation('GROUP.JOIN', 'g', 'm', '9000', 'range', '1', '4')
  const init = operation('PRODUCER.INIT', 'p', JSON.stringify(producerRequest))
  const set = operation('SET', 'a', 'b')
  for (const [row, limit, code, write] of [
    [systemRows.groups, largeGroupLimits.groupsMax, 'GROUPS_FULL', join],
    [producerKeys.count, transactionalLimits.idsMax, 'TRANSACTIONS_FULL', init],
    [systemRows.sessions, limits.sessionsTotalMax, 'SESSION_FULL', set],
    [systemRows.origin, limits.sessionsPerOriginMax, 'SESSION_FULL', set],
  ] as const)
    it(`multiplies the limit of ${row}`, () => {
      const results = [8 * limit - 1, 8 * limit].map(count => {
        const shard = scaledShard(8)
        writeCount(shard.rows, row, count)
        const applied = shard.applyOperations([write], {
          id: sessionId(shard.nowMs),
          sequence: 2,
          ackedBelow: 2,
        })
        return applied.kind === 'rejected' ? applied.error.code : 'applied'
      })
      assert.deepEqual(results, ['applied', code])
    })

  it('multiplies the receipts, producers and scripts that it retains', () => {
    const { rows, nowMs } = scaledShard(2)
    const receipts = new Receipts(rows)
    writeCount(rows, systemRows.receipts, 2 * limits.receiptsMax - 2)
    const ids = [1, 2, 3].map(tail => toLatin1(sessionId(nowMs, tail)))
    for (const id of ids) receipts.add(id, 1, emptyRow)
    assert.deepEqual(
      ids.map(id => receipts.mayHaveRemoved(id, 1)),
      [true, false, false],
    )

    const keyspace = new Keyspace(rows)
    keyspace.startEntry(2, nowMs, 1, 15)
    const producers = new Producers(keyspace.keys, 3)
    for (let producer = 0; producer < 10; producer++)
      producers.appendOnce({ stream: 1, partition: 0 }, { producer, epoch: 0, sequence: 0 }, 1, () => 0)
    assert.equal(readCount(rows, producerCountRow), 6)

    const shas = Array.from({ length: 2 * storeLimits.scriptsMax + 1 }, (_, i) => String(i).padStart(40, '0'))
    for (const sha of shas) storeScript(rows, { sha, digest: sha.slice(8), body: () => emptyRow }, 'loaded')
    assert.deepEqual(
      shas.filter(sha => findScript(rows, sha) === null),
      [shas[0]],
    )
    assert.equal(unscaledUsage(rows), 2)
  })
})
