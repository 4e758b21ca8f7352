import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Client, connect } from '../../src/client/entry.ts'
import { startCluster } from '../../src/testing.ts'
import { CertificateDirectory } from '../base/net/tls/certificates.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { errorOf } from './fake-nodes.ts'

/** Increments counters until `signal` aborts, and returns the replies for each counter. */
async function increment(
  client: Client,
  counters: readonly string[],
  signal: AbortSignal,
): Promise<number[][]> {
  return await Promise.all(
    counters.map(async counter => {
      const replies: number[] = []
      while (!signal.aborted) replies.push(await client.incr(counter))
      return replies
    }),
  )
}

/** Produces and consumes records until `signal` aborts, and returns what the consumer received. */
async function produceAndFollow(
  client: Client,
  signal: AbortSignal,
): Promise<{ sent: number; seen: string[] }> {
  await client.streams.create('trouble', { ifMissing: true })
  const seen: string[] = []
  const follower = client.consume('trouble', { follow: true })
  let sent = 0
  let isOver = false
  const following = (async () => {
    for await (const { offset, value } of follower) {
      assert.equal(offset, seen.length)
      seen.push(value)
      if (isOver && seen.length === sent) break
    }
  })()
  while (!signal.aborted) {
    const values = [0, 1, 2].map(i => `${sent + i}`)
    await Promise.all(values.map(value => client.produce('trouble', value)))
    sent += values.length
  }
  isOver = true
  await client.produce('trouble', `${sent++}`)
  await following
  return { sent, seen }
}

/** Asserts that every increment was applied once. Each counter has one writer, so its replies are 1, 2, 3, … */
function assertOnce(all: readonly number[][]): void {
  for (const replies of all)
    assert.deepEqual(
      replies,
      Array.from({ length: replies.length }, (_, index) => index + 1),
    )
}

const counters = Array.from({ length: 24 }, (_, number) => `counter:${number}`)

describe('the client of a failing cluster', () => {
  it('applies every increment and appends every record once while leaders are frozen, killed with -9 and restarted', async () => {
    await Cluster.with({ nodes: 3, shardCount: 8 }, async cluster => {
      const client = await connect({ addresses: cluster.nodes.map(node => node.address), timeout: 30_000 })
      const end = new AbortController()
      let written = 0
      const running = increment(client, counters, end.signal)
      const streaming = produceAndFollow(client, end.signal)
      streaming.catch(() => {})
      const probes = Array.from({ length: 8 }, (_, number) => `probe:${number}`)
      /** Resolves when all shards accept writes again. */
      const writes = () => Promise.all(probes.map(key => client.set(key, ++written)))
      try {
        await writes()
        const leader = await cluster.busiestLeader()
        leader.freeze()
        await writes()
        leader.resume()
        await writes()
        const next = await cluster.busiestLeader()
        await next.kill()
        await writes()
        next.start()
        await writes()
      } finally {
        end.abort()
      }
      const { sent, seen } = await streaming
      assert.deepEqual(
        seen,
        Array.from({ length: sent }, (_, i) => `${i}`),
      )
      const all = await running
      assertOnce(all)
      assert.deepEqual(
        (await client.mget(...counters)).map(Number),
        all.map(replies => replies.length),
      )
      await client.close()
    })
  })

  it('preserves the order of calls on a key, and reconnects to a restarted node', async () => {
    const cluster = await startCluster({ nodes: 3, settings: { replication_factor: '3' } })
    const client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
    try {
      const keys = Array.from({ length: 20 }, (_, number) => `order:${number}`)
      const lists = await Promise.all(
        keys.map(async key => {
          await Promise.all(Array.from({ length: 50 }, (_, index) => client.rpush(key, index)))
          return await client.lrange(key, 0, -1)
        }),
      )
      const expected = Array.from({ length: 50 }, (_, index) => String(index))
      for (const list of lists) assert.deepEqual(list, expected)
      await using(cluster, client)
    } finally {
      await client.close()
      await cluster.stop()
    }
  })

  it('supports TLS, even without an admin certificate, and explains a missing TLS configuration', async () => {
    const certificates = new CertificateDirectory()
    const { ca, ...node } = certificates.of('node1')
    const { cert, key } = certificates.of('admin')
    const cluster = await startCluster({ nodes: 1, tls: { ca, node, admin: { cert, key } } })
    try {
      const addresses = cluster.addresses
      for (const name of ['admin', 'root']) {
        const client = await connect({ addresses, tls: certificates.of(name) })
        assert.equal(await client.set('who', name), true)
        assert.equal(await client.get('who'), name)
        await client.close()
      }
      const plain = await errorOf(connect({ addresses, timeout: 200 }))
      assert.match(plain.message, /the node requires TLS: pass the tls option to connect/)
      const other = new CertificateDirectory()
      const outsider = await errorOf(connect({ addresses, timeout: 200, tls: { ca: other.of('root').ca } }))
      assert.match(outsider.message, /the handshake failed/)
    } finally {
      await cluster.stop()
    }
  })
})

/** Checks that the client reconnects to a restarted node, which has the writes that it missed. */
async function using(cluster: Awaited<ReturnType<typeof startCluster>>, client: Client): Promise<void> {
  const [, second] = cluster.nodes
  await second!.stop()
  assert.equal(second!.isRunning, false)
  await Promise.all(counters.map(counter => client.incr(counter)))
  await second!.start()
  await cluster.settled()
  await Promise.all(counters.map(counter => client.incr(counter)))
  assert.deepEqual(
    await client.mget(...counters),
    counters.map(() => '2'),
  )
  await eventually('the node that came back serves', 10_000, async () => {
    const only = await connect([second!.address])
    const value = await only.stale.get(counters[0]!)
    await only.close()
    return value === '2'
  })
}
