import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, it } from 'node:test'
import { toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { scale } from '../../../support/scale.ts'
import type { Shard } from '../shard.ts'
import { differs, transcriptPath } from './compare.ts'
import { randomCall } from './random-calls.ts'
import { PureRedis, type Seen } from './target.ts'

const isKnown = (name: string) => commands.get(name)?.redis !== undefined

function rowsOf(rows: MemoryRows): string {
  return JSON.stringify([...rows.range('', '\u00ff')].map(([row, value]) => [row, toLatin1(value)]))
}

describe('random calls', () => {
  it('leave the same rows on every replica, even one that restarts between entries, and leak none', () => {
    const random = new Prng(3)
    for (let run = 0; run < scale(4, 20); run++) {
      const redis = new PureRedis()
      const [shard] = redis.shards as [Shard]
      for (let i = 0; i < 150; i++) {
        shard.nowMs += random.below(40_000)
        redis.call(randomCall(random, isKnown))
        if (i % 50 === 49) shard.sweep()
      }
      const rows = new MemoryRows()
      for (const [i, entry] of shard.entries.entries()) new StateMachine(rows, commands).apply(i + 1, entry)
      assert.equal(rowsOf(rows), rowsOf(shard.rows))
      redis.call(['DEL', ...(redis.call(['KEYS', '*']) as string[]), 'none'])
      while (shard.machine.nextExpiry() !== null) {
        shard.nowMs = Math.max(shard.nowMs, shard.machine.nextExpiry()!)
        assert.ok(shard.sweep() > 0)
      }
      assert.deepEqual(Object.keys(shard.dump()), ['cclock', 'ckeys'])
    }
  })

  it('get the same replies as from Redis', () => {
    const [writtenMs, ...sequences] = readFileSync(transcriptPath, 'utf8').trimEnd().split('\n\n')
    for (const sequence of sequences) {
      const redis = new PureRedis()
      redis.nowMs = Number(writtenMs)
      const before: string[] = []
      for (const line of sequence.split('\n')) {
        const [call, response] = JSON.parse(line) as [string[], Seen]
        before.push(call.join(' '))
        const ours = redis.call(call)
        if (differs(call, ours, response)) assert.deepEqual(ours, response, before.join('\n'))
      }
    }
  })
})
