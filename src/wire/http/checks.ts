/**
 * `/livez` and `/readyz`, for orchestrators and load balancers. A process that responds is live, because a restart would fix nothing else.
 * A node is ready if it has joined and can serve, even if other nodes are down: a lost quorum must not take all nodes out of service at
 * once. A node whose credentials the other nodes reject is not ready.
 */
import { missingVoters } from '../../base/api/cluster-readiness.ts'
import { clockJump } from '../../base/api/health/clocks.ts'
import { stopText } from '../../base/api/health/lag.ts'
import { isLoopback } from '../../base/net/networks.ts'
import { worthWaiting } from '../../cluster/node/control/stop-check.ts'
import { blockerMessage, statusMessage } from '../admin/status-messages.ts'
import type { NodeView, ProtocolOptions } from '../shared/options.ts'
import { text } from './exchange.ts'
import type { Route } from './service.ts'

interface Check {
  readonly name: string
  /** Null if the check passes. */
  readonly reason: string | null
}

export function checkRoutes({
  node: service,
  isNewNode,
  isLockedOut,
}: Pick<ProtocolOptions, 'node' | 'isNewNode' | 'isLockedOut'>): readonly Route[] {
  let hasHadVoters = !isNewNode
  /**
   * The check `voters`. A new node is not ready until the voters that its arrival makes possible exist, so that the last node of a new
   * cluster is ready only when the cluster tolerates a failure. The check never waits for another node to start, which would block a
   * bootstrap. It always passes on a restarted node, and on a node that has been ready once. Otherwise it could take all nodes out of
   * service during a long rebalancing.
   */
  const votersCheck = (isOtherwiseReady: boolean): Check => {
    const status = hasHadVoters ? null : statusMessage(service.status())
    const reason = status?.rebalance?.state === 'running' ? missingVoters(status) : null
    hasHadVoters ||= isOtherwiseReady && reason === null
    return { name: 'voters', reason }
  }
  const checks = async () => {
    const status = service.status()
    const { clusterId, nodes, meta } = status
    const jump = status.timeMs === 0 ? clockJump(statusMessage(status)) : null
    const own = nodes.find(({ nodeId }) => nodeId === service.nodeId)
    const peers = nodes.filter(each => each !== own && each.state !== 'left').map(({ address }) => address)
    // If two halves of the cluster reject each other, the half with the meta shard's leader still works, so that leader stays ready.
    const isRejected = meta?.leader !== service.nodeId && (await isLockedOut?.(peers)) === true
    return [
      { name: 'joined', reason: clusterId === '' ? 'it has not joined a cluster yet' : null },
      {
        name: 'serving',
        reason: service.isHealthy() ? null : (jump?.message ?? 'it is starting, stopping or busy'),
      },
      { name: 'member', reason: own?.state === 'left' ? 'it has left the cluster' : null },
      ...(isRejected
        ? [{ name: 'credentials', reason: 'its peers reject its peer secret or certificate' }]
        : []),
    ]
  }
  return [
    {
      method: 'GET',
      path: '/livez',
      summary: 'Liveness check: whether the process responds',
      produces: ['text/plain'],
      need: 'anyone',
      serve: () => text('ok\n'),
    },
    {
      method: 'GET',
      path: '/readyz',
      summary: 'Readiness check: whether the node can serve requests',
      query: {
        verbose: 'Print one line per check',
        quorum:
          'Also fail unless the node reaches a quorum of at least one shard, as the gRPC health check does',
        voters:
          'Also fail while a new node’s cluster is still creating the voters that it needs to tolerate a failure',
        peers:
          'Also fail while one of the node’s shards would have no majority in sync without it, so that stopping the node is unsafe. A local caller that is about to stop the node passes the value “terminating”. Other nodes then count the node as stopping once the check has passed, and it also passes if all running nodes are being stopped',
      },
      produces: ['text/plain'],
      need: 'anyone',
      async serve({ query, connection }) {
        // This route needs no credentials, so `terminating` is accepted only from localhost. Only the node's own container can know that
        // the node is being stopped.
        const isTerminating =
          query.get('peers') === 'terminating' && isLoopback(connection.socket.remoteAddress ?? '')
        const isClusterTerminating = isTerminating && (await service.announceTermination())
        const found: Check[] = await checks()
        if (query.has('voters')) found.push(votersCheck(found.every(({ reason }) => reason === null)))
        if (query.has('quorum'))
          found.push({
            name: 'quorum',
            reason: service.isServing() ? null : 'it reaches no quorum of any shard',
          })
        if (query.has('peers') && !isClusterTerminating) found.push(await peersCheck(service, isTerminating))
        const isReady = found.every(({ reason }) => reason === null)
        const lines = found.map(({ name, reason }) =>
          reason === null ? `[+] ${name} ok\n` : `[-] ${name} failed: ${reason}\n`,
        )
        const verdict = isReady ? 'ok\n' : 'not ready\n'
        return text(
          query.has('verbose') || !isReady ? `${lines.join('')}${verdict}` : verdict,
          isReady ? 200 : 503,
        )
      },
    },
  ]
}

async function peersCheck(service: NodeView, isTerminating: boolean): Promise<Check> {
  const blockers = isTerminating
    ? await service.claimStop()
    : worthWaiting(await service.checkStop(service.nodeId))
  return { name: 'peers', reason: blockers.length === 0 ? null : stopText(blockers.map(blockerMessage)) }
}
