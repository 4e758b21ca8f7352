/**
 * With TEST_REMOTE_SHARDS=1, tests get this instead of src/testing.ts (bundle.mjs). A cluster then has at least three nodes and
 * one replica of each shard, so a node lacks most shards. Tests that count nodes or replicas, or stop a node, cannot pass.
 */
import { unsettledReason } from '../../src/base/api/cluster-readiness.ts'
import { type Cluster, type ClusterOptions, startCluster as start } from '../../src/testing.ts'

const nodesMin = 3

export async function startCluster(options: ClusterOptions = {}): Promise<Cluster> {
  // A certificate identifies only one node, and a test that sets the replication factor places its replicas itself.
  if (options.tls !== undefined || options.settings?.replication_factor !== undefined) return start(options)
  const settings: Record<string, string> = { ...options.settings, replication_factor: '1' }
  const cluster = await start({ ...options, settings })
  try {
    // The test's own node has these ports.
    for (const key of Object.keys(settings)) if (key.endsWith('_port')) delete settings[key]
    while (cluster.nodes.length < nodesMin) await cluster.add()
    const unspreadReason: typeof unsettledReason = (status, ids) => {
      const own = status.shards.filter(({ voters }) => voters.includes(ids[0]!))
      if (own.length > Math.ceil(status.shards.length / nodesMin)) return 'the shards are not spread'
      return unsettledReason(status, ids)
    }
    // biome-ignore lint/complexity/useLiteralKeys: the method is private
    await cluster['waitFor'](unspreadReason, 90_000)
    return cluster
  } catch (error) {
    await cluster.stop()
    throw error
  }
}
