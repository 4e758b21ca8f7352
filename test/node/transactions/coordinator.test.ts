import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../src/api/slot.ts'
import { encodeEnvelope } from '../../../src/commands/machine/envelope.ts'
import { atomicArgs, repliesOf } from '../../../src/commands/server/atomic.ts'
import { count } from '../../../src/commands/shared/replies.ts'
import { commands, parseSpanningCall } from '../../../src/commands/table.ts'
import { commit } from '../../../src/commands/transactions/commands.ts'
import { RoundhouseError } from '../../../src/errors.ts'
import { fromLatin1 } from '../../../src/lib/bytes.ts'
import { Prng } from '../../../src/lib/prng.ts'
import { type Call, type CallResult, plainCall } from '../../../src/node/ports.ts'
import type { Part } from '../../../src/node/routing/parts.ts'
import type { ShardCalls } from '../../../src/node/routing/shard-calls.ts'
import type { TransactionOptions } from '../../../src/node/transactions/steps.ts'
import { Transactions } from '../../../src/node/transactions/transactions.ts'
import { Shard, sessionId } from '../../commands/shard.ts'

/** One key in each of two shards. */
const keys = [0, 1].map(
  shard => [...'abcdefgh'].find(key => shardOfSlot(slotOf(fromLatin1(key)), 2) === shard)!,
)

/** Increments both keys in one EXEC. The first `lostCommits` responses to COMMIT are lost after it was applied. */
function incrementBoth(lostCommits: number) {
  const shards = keys.map(() => new Shard())
  for (const [i, key] of keys.entries()) shards[i]!.call('SET', key, '41')
  const { nowMs } = shards[0]!
  const run = async ({ shard, command, args }: Part, { session }: Call): Promise<CallResult> => {
    const operations = [{ command: command.name, args }]
    const applied = shards[shard]!.apply(
      encodeEnvelope({ timestampMs: nowMs, session, operations, level: 4 }),
    )
    if (applied.kind === 'refused') throw applied.error
    if (command === commit && lostCommits-- > 0) throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'lost' })
    return { reply: applied.replies[0]!, revision: applied.revision, lagMs: 0 }
  }
  const options = {
    commands,
    clock: { now: () => 0, wall: () => nowMs },
    random: new Prng(1),
    host: { group: () => undefined },
    shardCount: () => shards.length,
    timeoutMsMax: 5_000,
  }
  const transactions = new Transactions(options as unknown as TransactionOptions, { run } as ShardCalls)
  const increments = keys.map(key => ({ command: 'INCR', args: [fromLatin1(key)] }))
  const args = atomicArgs(fromLatin1(keys[0]!), increments)
  const session = { id: sessionId(nowMs), sequence: 2, ackedBelow: 0 }
  const call: Call = { ...plainCall('KEY.EXEC', args, 5_000), session, isSessionOwn: true }
  return { shards, result: transactions.execute(parseSpanningCall(call.command, args), call) }
}

describe('a transaction whose response to COMMIT is lost', () => {
  it('returns the replies that its session has stored', async () => {
    const { shards, result } = incrementBoth(1)
    assert.deepEqual(repliesOf((await result).reply), [count(42), count(42)])
    assert.deepEqual(
      keys.map((key, i) => shards[i]!.call('GET', key)),
      ['42', '42'],
    )
  })

  it('reports an unknown outcome if they cannot be fetched', async () => {
    await assert.rejects(incrementBoth(2).result, { code: 'OUTCOME_UNKNOWN' })
  })
})
