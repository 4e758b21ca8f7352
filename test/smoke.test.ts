/**
 * Runs the core workflow on real node processes, so that `npm test` shows that the program works. The e2e tier has the
 * details.
 */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { programVersion } from '../src/base/lib/version.ts'
import { type Client, connect } from '../src/client/entry.ts'
import { Cluster, eventually } from './support/cluster-harness.ts'
import type { NodeProcess } from './support/cluster-node.ts'

const keys = Array.from({ length: 100 }, (_, i) => `key:${i}`)
const values = keys.map(key => `value of ${key}`)

async function withClient<T>(node: NodeProcess, use: (client: Client) => Promise<T>): Promise<T> {
  const client = await connect({ addresses: [node.address], timeout: 30_000 })
  try {
    return await use(client)
  } finally {
    await client.destroy()
  }
}

const getAll = (node: NodeProcess) =>
  withClient(node, client => Promise.all(keys.map(key => client.get(key))))

describe('a cluster of three node processes', () => {
  const shared = Cluster.shared({ nodes: 3, shardCount: 8 })

  it(
    'returns the values that were set',
    shared(async cluster => {
      await withClient(cluster.node(1), client =>
        Promise.all(keys.map((key, i) => client.set(key, values[i]!))),
      )
      assert.deepEqual(await getAll(cluster.node(2)), values)
    }),
  )

  it(
    'moves shards to a new node and still returns every value',
    shared(async cluster => {
      const added = (await cluster.add()).start()
      await eventually('the new node has replicas', 40_000, async () =>
        (await cluster.status(added)).shards.some(({ voters }) => voters.includes(added.id)),
      )
      await cluster.settled()
      assert.deepEqual(await getAll(added), values)
      const { nodes } = await cluster.status(added)
      assert.deepEqual(
        nodes.map(({ version }) => version),
        Array(4).fill(programVersion),
      )
    }),
  )
})
