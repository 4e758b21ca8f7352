/**
 * One cluster for many test files. The runner gives the files that pass the same options one process (runner/batches.mjs), in
 * which they run in turn. They may neither inject a fault nor change the cluster's settings or members.
 */
import { after } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { connect } from '../../src/client/entry.ts'
import { type Cluster, type ClusterOptions, startCluster } from '../../src/testing.ts'

export type SharedCluster = Pick<Cluster, 'addresses'>

let running: { readonly options: ClusterOptions; readonly cluster: Cluster } | null = null

after(() => running?.cluster.stop())

/**
 * Returns a cluster without keys and streams, so a suite may use any name, and may count or list them. Consumer groups, cached
 * scripts and metrics remain from earlier suites. Call it in the `before` hook of a suite.
 */
export async function sharedCluster(options: ClusterOptions): Promise<SharedCluster> {
  if (running !== null && isDeepStrictEqual(running.options, options)) await empty(running.cluster)
  else {
    // An idle cluster costs more CPU time in a few seconds than its start does.
    await running?.cluster.stop()
    running = null
    running = { options, cluster: await startCluster(options) }
  }
  return running.cluster
}

async function empty({ addresses }: Cluster): Promise<void> {
  const client = await connect({ addresses, timeout: '30s' })
  try {
    await client.run('FLUSHALL')
    await Promise.all((await client.streams.list()).map(({ name }) => client.streams.delete(name)))
  } finally {
    await client.close()
  }
}
