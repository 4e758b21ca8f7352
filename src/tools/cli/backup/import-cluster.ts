/** `import roundhouse://HOST:PORT`: copies another cluster, whatever its number of shards. */
import { setMaxListeners } from 'node:events'
import { ClusterSource } from '../../../backup/import/cluster/source.ts'
import type { VanishedRule } from '../../../backup/import/follow/vanished.ts'
import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import { fetchStatus } from '../core/calls.ts'
import { Nodes, parseNodes } from '../core/connection.ts'
import { type Input, type Shell, UsageError } from '../core/shell.ts'
import { followOrCompare, keysOf } from './import-follow.ts'

const uptimeWaitMs = 2_000
const scheme = /^roundhouse:\/\//i

export const isClusterUrl = (source: string | undefined): source is string =>
  source !== undefined && scheme.test(source)

export async function importCluster(url: string, input: Input, shell: Shell): Promise<number> {
  const hosts = url.replace(scheme, '').replace(/\/$/, '')
  // The message omits the URL, which may contain a password.
  if (/[@/?#]/.test(hosts))
    throw new UsageError([
      'invalid URL: expected roundhouse://HOST:PORT[,HOST:PORT…]; to log in, set ROUNDHOUSE_FROM_USER and ROUNDHOUSE_FROM_PASSWORD',
    ])
  if (input.options.database !== undefined)
    throw new UsageError(['--database does not apply to a cluster, which is copied with all its databases'])
  const addresses = parseNodes(hosts, 'source')
  let source: Nodes | undefined
  try {
    return await followOrCompare(input, shell, async ({ nodes: target, signal, filter, ledgerOf, log }) => {
      // Each call in flight has a listener.
      setMaxListeners(0, signal)
      const nodes = Nodes.ofSource(addresses, input, { ...shell, signal }, target.timeoutMs)
      source = nodes
      const { clusterId, nodes: members } = await fetchStatus(nodes).catch(error => {
        // The usual advice is about --node, which selects the destination.
        if (!hasCode(error, 'UNREACHABLE')) throw error
        throw new RoundhouseError('UNREACHABLE', { address: `the source ${hosts}`, why: 'no node responds' })
      })
      const others = members.flatMap(({ clientAddress }) => clientAddress || [])
      nodes.also(others)
      const uptimeMsOf = async (node: Nodes) => (await node.admin('stats', {})).uptimeS * 1_000
      async function* uptimesMs() {
        yield await uptimeMsOf(nodes)
        for (const address of others) {
          const node = Nodes.ofSource([address], input, { ...shell, signal }, uptimeWaitMs)
          yield await uptimeMsOf(node)
            .catch(() => 0)
            .finally(() => node.close())
        }
      }
      await Promise.all([nodes.connected(), target.connected()])
      return new ClusterSource({
        source: nodes,
        target,
        clusterId,
        mayReorderEvents: input.options['reorder-events'] === true,
        overwrites: input.options.overwrite === true,
        vanished: (input.options.vanished ?? 'stop') as VanishedRule,
        uptimesMs,
        ledgerOf,
        log,
        filter,
        keysOf: until => keysOf(nodes, until),
      })
    })
  } finally {
    source?.close()
  }
}
