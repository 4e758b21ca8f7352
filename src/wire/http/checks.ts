/**
 * `/livez` and `/readyz`, for what starts and stops nodes and sends them traffic. A process that answers is alive: a restart
 * would mend nothing else. Ready is a node that has joined and can serve, whatever the others do: a quorum that is lost must
 * not take all nodes out of service at once.
 */
import type { NodeView } from '../shared/options.ts'
import { text } from './exchange.ts'
import type { Route } from './service.ts'

export function checkRoutes(service: NodeView): readonly Route[] {
  const checks = () => {
    const { clusterId, nodes } = service.status()
    const own = nodes.find(({ nodeId }) => nodeId === service.nodeId)
    return [
      { name: 'joined', why: clusterId === '' ? 'it has not joined a cluster yet' : null },
      { name: 'serving', why: service.isWell() ? null : 'it is starting, stopping or busy' },
      { name: 'member', why: own?.state === 'left' ? 'it has left the cluster' : null },
    ]
  }
  return [
    {
      method: 'GET',
      path: '/livez',
      summary: 'Whether the process answers',
      gives: ['text/plain'],
      need: 'anyone',
      serve: () => text('ok\n'),
    },
    {
      method: 'GET',
      path: '/readyz',
      summary: 'Whether the node can serve',
      query: { verbose: 'Each check a line' },
      gives: ['text/plain'],
      need: 'anyone',
      serve({ query }) {
        const found = checks()
        const isReady = found.every(({ why }) => why === null)
        const lines = found.map(({ name, why }) =>
          why === null ? `[+] ${name} ok\n` : `[-] ${name} failed: ${why}\n`,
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
