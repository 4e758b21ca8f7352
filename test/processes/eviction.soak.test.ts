import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Queue, Worker } from 'bullmq'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { fill, toolsOf } from './eviction-tools.ts'

it('a queue loses no job while a cache is offered ten times its limit, a node is killed and another joins', t =>
  Cluster.with({ nodes: 3, shardCount: 4 }, async cluster => {
    const { roundhouse, redisIn } = toolsOf(t, cluster.node(1).address)
    assert.match(await roundhouse('database change 0 --max-size 1MiB --eviction allkeys-lru --yes'), /^0 /)
    const cache = redisIn(0)
    const queue = new Queue('jobs', { connection: redisIn(1) })
    const done = new Set<string>()
    const worker = new Worker('jobs', async job => void done.add(job.name), {
      connection: redisIn(1),
      concurrency: 8,
    })
    const [rounds, jobsPerRound] = [22, 5]
    try {
      for (let round = 0; round < rounds; round++) {
        const jobs = Array.from({ length: jobsPerRound }, (_, i) => queue.add(`${round}.${i}`, {}))
        const fault =
          round === 6
            ? cluster.node(2).kill()
            : round === 12
              ? cluster.add().then(node => node.start())
              : null
        await Promise.all([fill(cache, `page${round}`, 500), fault, ...jobs])
      }
      await eventually(
        'all jobs are completed',
        60_000,
        async () => (await queue.getCompletedCount()) === rounds * jobsPerRound,
      )
    } finally {
      await Promise.all([worker.close(true), queue.close()])
    }
    await eventually('the new node has replicas', 60_000, async () =>
      (await cluster.status(cluster.node(1))).nodes.some(
        ({ nodeId, replicas }) => nodeId === cluster.node(4).id && replicas > 0,
      ),
    )
    assert.equal(done.size, rounds * jobsPerRound)
    await eventually('the cache is within its limit', 30_000, async () => {
      const [pages, jobs] = JSON.parse((await roundhouse('database list -o json')).slice(2)).databases
      assert.deepEqual([pages.keys + pages.evicted_keys, jobs.evicted_keys], [rounds * 500, 0])
      return pages.bytes <= 2 ** 20
    })
  }))
