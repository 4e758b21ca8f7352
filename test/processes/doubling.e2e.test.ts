import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { eventsSubcommand } from '../../src/tools/cli/cluster/events.ts'
import { rebalanceSubcommand } from '../../src/tools/cli/cluster/rebalance.ts'
import { shardCountSubcommand } from '../../src/tools/cli/cluster/shard-count.ts'
import { verifySubcommand } from '../../src/tools/cli/cluster/verify.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { KafkaLoad } from '../chaos/kafka.ts'
import { Cluster } from '../support/cluster-harness.ts'
import { scale } from '../support/scale.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'

const subcommands = [shardCountSubcommand, rebalanceSubcommand, eventsSubcommand, verifySubcommand]
const keys = Array.from({ length: scale(2_000, 100_000) }, (_, i) => `key${i}`)

async function run(cluster: Cluster, line: string): Promise<string> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.node(2).address })
  assert.equal(
    await runCli(line.split(' '), shell, subcommands),
    0,
    shell.stdout.text() + shell.stderr.text(),
  )
  return shell.stdout.text()
}

/** Increments counters in all shards until `work` is done. A call that fails or is applied twice fails the test. */
async function whileCounting(redis: Redis, work: () => Promise<void>): Promise<void> {
  let isDone = false
  const count = async (key: string) => {
    for (let expected = 1; !isDone; await sleep(20)) assert.equal(await redis.incr(key), expected++)
  }
  const counters = Array.from({ length: 8 }, (_, i) => count(`counter${i}`))
  await Promise.all([...counters, work().finally(() => (isDone = true))])
}

describe('a cluster with Redis and Kafka clients', () => {
  it('doubles its shards on request, and by itself for a new node, and no client sees an error', async () => {
    await Cluster.with({ nodes: 2, shardCount: 1 }, async cluster => {
      const redis = new Redis(`redis://${cluster.node(1).address}`, { retryStrategy: () => null })
      const kafka = new KafkaLoad(() => [cluster.node(1).address])
      try {
        await Promise.all([kafka.start(), ...keys.map(key => redis.set(key, key))])
        await whileCounting(redis, async () => {
          assert.match(
            await run(cluster, 'shard-count 4'),
            /done\n4 shards; the count changes only on request\n/,
          )
          assert.match(
            await run(cluster, 'shard-count auto'),
            /\n4 shards; the count doubles as the cluster grows\n/,
          )
          ;(await cluster.add()).start()
          assert.match(
            await run(cluster, 'rebalance --watch --nodes 3'),
            /the shards doubled from \d to 8 in /,
          )
          const { shards, rebalance } = await cluster.status(cluster.node(2))
          assert.deepEqual([shards.length, rebalance!.state], [8, 'idle'])
        })
        await kafka.finish()
        assert.equal(kafka.counts.failures, 0)
        assert.deepEqual(await Promise.all(keys.map(key => redis.get(key))), keys)
        assert.equal(await redis.dbsize(), keys.length + 8)
        assert.match(
          await run(cluster, 'events --kind doubling'),
          /from 1 to 2 .*an operator set .*from 2 to 4 .*from 4 to 8 .*4 shards for 3 nodes/s,
        )
        assert.match(await run(cluster, 'verify'), /9 of 9 shards: all replicas are equal/)
      } finally {
        redis.disconnect()
        await kafka.close()
      }
    })
  })
})
