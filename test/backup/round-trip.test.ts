import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { clockOf } from '../../src/backup/dump/dump.ts'
import { isError } from '../../src/base/errors.ts'
import { type Bytes, fromUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { commands } from '../../src/core/commands/table.ts'
import { encodeRecord } from '../../src/core/keyspace/streams/record.ts'
import { randomCall } from '../core/commands/redis/random-calls.ts'
import { Shard } from '../core/commands/shard.ts'
import { scale } from '../support/scale.ts'
import { comparable, linesOf, restored } from './one-shard.ts'

const partitionArgs = ['s/0', '1', '0'] as const

/** Runs a random client command. A rejected command changes nothing. */
function attempt(shard: Shard, name: string, ...args: (string | Bytes)[]): void {
  try {
    shard.call(name, ...args)
  } catch (error) {
    if (!isError(error)) throw error
  }
}

function append(shard: Shard, random: Prng): void {
  const records = Array.from({ length: 1 + random.below(4) }, () => {
    const key = random.below(4) === 0 ? null : fromUtf8(`k${random.below(3)}`)
    const headers =
      random.below(3) === 0
        ? [
            { name: '2', value: fromUtf8('x') },
            { name: '1', value: random.bytes(2) },
          ]
        : []
    return encodeRecord({ value: random.bytes(random.below(5)), key, headers, type: random.below(2) })
  })
  shard.call('STREAM.APPEND', ...partitionArgs, ...records)
}

function compact(shard: Shard): void {
  const result = shard.read(
    'STREAM.COMPACTABLE',
    [...partitionArgs, String(shard.nowMs + 1), '0'],
    shard.nowMs,
  )
  assert.ok(result.kind === 'reply' && result.reply.kind === 'list')
  const [from, to] = Buffer.from(result.reply.cursor!).toString().split(' ')
  const retained = result.reply.items.flatMap(({ key, value }) => [key!, value!])
  shard.call('STREAM.COMPACT', ...partitionArgs, from!, to!, '0', ...retained)
}

describe('a restored shard', () => {
  it('has the later fields of a hash whose first line has only expired ones', async () => {
    const line = (value: unknown, more: boolean) =>
      JSON.stringify({ key: 'h', type: 'hash', value, more: more || undefined })
    const shard = await restored([line([['old', '1', 500]], true), line([['new', '2']], false)], 1_000)
    assert.deepEqual([shard.call('HLEN', 'h'), shard.call('HGET', 'h', 'new')], [1, '2'])
  })

  it('produces the same backup after any history, and keeps working', async () => {
    for (let seed = 1; seed <= scale(4, 25); seed++) {
      const random = new Prng(seed)
      const shard = new Shard()
      for (let i = 0; i < 200; i++) {
        shard.nowMs += random.below(300)
        const draw = random.below(20)
        if (draw === 0) append(shard, random)
        else if (draw === 1) compact(shard)
        else if (draw === 2) attempt(shard, 'STREAM.TRIM', ...partitionArgs, String(random.below(i)))
        else if (draw === 3)
          attempt(shard, 'HSET', 'h', `f${random.below(3)}`, 'v', String(1 + random.below(60)))
        else attempt(shard, ...(randomCall(random, name => commands.has(name)) as [string, ...string[]]))
      }
      // A restored compacted partition has no superseded records, so compact the original too.
      compact(shard)
      shard.nowMs = clockOf(shard.rows)
      const lines = linesOf(shard.rows)
      const again = await restored(lines, clockOf(shard.rows))
      assert.deepEqual(comparable(linesOf(again.rows)), comparable(lines), `seed ${seed}`)
      for (const name of [...shard.rows.range('k', 'l')].map(([row]) => row.slice(1)))
        assert.equal(
          again.call('PEXPIRETIME', name),
          shard.call('PEXPIRETIME', name),
          `seed ${seed}: ${name}`,
        )
      append(again, random)
    }
  })
})
