import assert from 'node:assert/strict'
import { after, before, it, mock } from 'node:test'
import { Redis } from 'ioredis'
import { LocalShard } from '../../../../src/cluster/node/transactions/trial/local-shard.ts'
import { Participant } from '../../../../src/core/commands/transactions/participant.ts'
import { BlockCounts } from '../../../../src/core/keyspace/rows/ranks.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { setLimits } from '../../../support/limits/shrink.ts'

// The tags {a} and {b} are in different shards, and each shard is on only one of the nodes.
const keys = ['{a}set', '{b}set'] as const
const members = Array.from({ length: 3_000 }, (_, i) => `m${i}`)
const counts = mock.method(BlockCounts, 'of')
let cluster: Cluster
let clients: Redis[]
before(async () => {
  cluster = await startCluster({ nodes: 2, shardCount: 4, settings: { replication_factor: '1' } })
  clients = cluster.addresses.map(address => new Redis(`redis://${address}`))
})
after(async () => {
  for (const redis of clients) redis.disconnect()
  await cluster.stop()
})

const repliesOf = async (batch: ReturnType<Redis['multi']>) =>
  (await batch.exec())!.map(([error, reply]) => (error === null ? (reply as string[]) : assert.fail(error)))

const script = `redis.call('SRANDMEMBER', KEYS[1])
  return {redis.call('SPOP', KEYS[1], 20), redis.call('SPOP', KEYS[2], 20)}`

const ways: Record<string, (redis: Redis) => Promise<string[][]>> = {
  'a pipeline': redis => repliesOf(redis.pipeline().spop(keys[0], 20).spop(keys[1], 20)),
  'MULTI across shards': redis =>
    repliesOf(redis.multi().spop(keys[0], 20).spop(keys[1], 20).srandmember(keys[0])),
  'a script across shards': redis => redis.eval(script, 2, ...keys) as Promise<string[][]>,
}

for (const [name, pop] of Object.entries(ways))
  it(`concurrent pops in ${name} remove exactly what they return, without counting`, async () => {
    for (const key of keys) await clients[0]!.sadd(key, members)
    const replies = await Promise.all(Array.from({ length: 10 }, (_, i) => pop(clients[i % 2]!)))
    for (const [i, key] of keys.entries()) {
      const popped = replies.flatMap(reply => reply[i]!)
      assert.equal(popped.length, 200)
      assert.deepEqual([...popped, ...(await clients[1]!.smembers(key))].sort(), members.toSorted())
    }
    assert.equal(counts.mock.callCount(), 0)
  })

it('a draw across shards sees the earlier writes of its transaction', async () => {
  const batch = clients[0]!
    .multi()
    .sadd('{a}first', members)
    .rename('{a}first', '{a}new')
    .srandmember('{a}new', 100)
  const replies = await repliesOf(
    batch.hset('{b}hash', ...members.flatMap(name => [name, 'v'])).hrandfield('{b}hash', 100),
  )
  for (const drawn of [replies[2]!, replies[4]!]) {
    const early = drawn.filter(name => members.indexOf(name) < 1_500).length
    assert.ok(new Set(drawn).size === 100 && early > 15 && early < 85, `${early}`)
  }
})

it('a draw whose names do not fit in its piece runs without them', async t => {
  const long = members.map(name => name.padEnd(200, '.'))
  await clients[0]!.sadd('{a}long', long)
  t.after(setLimits(new Map([['core/keyspace/transactions/limits:transactionLimits.pieceBytesMax', 15_000]])))
  const [popped] = await repliesOf(clients[0]!.multi().spop('{a}long', 100).exists(keys[1]))
  assert.equal(popped!.length, 100)
  assert.deepEqual([...popped!, ...(await clients[1]!.smembers('{a}long'))].sort(), long.toSorted())
})

it('large draws across shards are complete, and neither a read nor a trial finishes one on the main thread', async t => {
  const many = Array.from({ length: 120_000 }, (_, i) => `m${i}`)
  await clients[0]!.del(keys[0])
  for (let at = 0; at < many.length; at += 20_000)
    await clients[0]!.sadd(keys[0], many.slice(at, at + 20_000))
  const reads = t.mock.method(Participant.prototype, 'read')
  const trials = t.mock.method(LocalShard.prototype, 'run')
  const popped: string[] = []
  for (const redis of clients) {
    const [drawn] = await repliesOf(redis.multi().srandmember(keys[0], 30_000).exists(keys[1]))
    assert.equal(new Set(drawn).size, 30_000)
    const body = `redis.call('EXISTS', KEYS[2]) return redis.call('SPOP', KEYS[1], 20000)`
    popped.push(...((await redis.eval(body, 2, ...keys)) as string[]))
  }
  assert.equal(popped.length, 40_000)
  assert.deepEqual([...popped, ...(await clients[1]!.smembers(keys[0]))].sort(), many.toSorted())
  assert.ok(reads.mock.calls.every(({ result }) => result?.kind !== 'value' || result.value.length < 1_000))
  assert.ok(trials.mock.calls.every(({ result }) => (result?.encoded.length ?? 0) < 1_000))
})
