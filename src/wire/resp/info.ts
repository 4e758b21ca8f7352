/** INFO: what clients and monitors of Redis read of a server. */
import { plainCall } from '../../node/ports.ts'
import type { Conversation } from './conversation.ts'
import { redisVersion } from './values.ts'

/** Clients read INFO before they begin: it does not wait for a shard without a leader. */
const keysMsMax = 200

export async function infoText(
  { dispatcher, principal, mode }: Conversation,
  wanted: readonly string[],
): Promise<string> {
  const names = wanted.map(name => name.toLowerCase())
  const isAll = names.length === 0 || names.some(name => ['all', 'default', 'everything'].includes(name))
  const isWanted = (name: string) => isAll || names.includes(name.toLowerCase())
  const { service } = principal
  const { clock } = dispatcher.options
  const stats = service.stats()
  const mayRead = principal.may('monitor')
  const clients = [...dispatcher.conversations.values()]
  const { user, system } = process.cpuUsage()
  const ofCluster = ['Clients', 'Memory', 'Stats', 'CPU']
  const sections: Readonly<Record<string, Readonly<Record<string, string | number>>>> = {
    Server: {
      redis_version: redisVersion,
      redis_mode: mode,
      server_name: 'roundhouse',
      process_id: process.pid,
      uptime_in_seconds: Math.floor(process.uptime()),
    },
    Clients: {
      connected_clients: clients.length,
      blocked_clients: clients.filter(({ isBlocked }) => isBlocked).length,
    },
    Memory: { used_memory: process.memoryUsage.rss(), maxmemory: 0, maxmemory_policy: 'noeviction' },
    Persistence: { loading: 0, aof_enabled: 1 },
    Stats: { total_commands_processed: stats.calls ?? 0 },
    Replication: { role: 'master', connected_slaves: 0 },
    CPU: { used_cpu_sys: (system / 1e6).toFixed(6), used_cpu_user: (user / 1e6).toFixed(6) },
    Cluster: { cluster_enabled: mode === 'cluster' ? 1 : 0 },
    Keyspace: isWanted('Keyspace') ? keyspaceFacts(await countKeys()) : {},
  }
  return Object.entries(sections)
    .filter(([name]) => isWanted(name) && (mayRead || !ofCluster.includes(name)))
    .map(([name, facts]) => {
      const lines = Object.entries(facts).map(([key, value]) => `${key}:${value}\r\n`)
      return `# ${name}\r\n${lines.join('')}`
    })
    .join('\r\n')

  function countKeys(): Promise<number> {
    return new Promise(resolve => {
      const cancel = clock.after(keysMsMax, () => resolve(0))
      const settle = (count: number) => {
        cancel()
        resolve(count)
      }
      service.execute(plainCall('DBSIZE', [], keysMsMax)).then(
        ({ reply }) => settle(reply.kind === 'count' ? Number(reply.count) : 0),
        () => settle(0),
      )
    })
  }
}

/** Redis has no line for a database without keys. */
function keyspaceFacts(keys: number): Readonly<Record<string, string>> {
  return keys === 0 ? {} : { db0: `keys=${keys},expires=0,avg_ttl=0` }
}
