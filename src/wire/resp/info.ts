/** INFO. Every number is measured; one that is not known is left out. */
import { expiring } from '../../commands/server/server.ts'
import { limits } from '../../keyspace/limits.ts'
import { fromLatin1 } from '../../lib/bytes.ts'
import { plainCall } from '../../node/ports.ts'
import type { Conversation } from './conversation.ts'
import { shardsCovered } from './cursors.ts'
import { redisVersion } from './values.ts'

/** Clients send a plain INFO when they connect, so it must not wait long for a shard without a leader. */
const keyspaceMsMax = 200
/** Expiring keys are counted one by one. In a large database, only this many rows per shard are read. */
const expiryRowsOfLargeMax = 100

type Facts = Readonly<Record<string, string | number>>

export async function infoText(conversation: Conversation, wanted: readonly string[]): Promise<string> {
  const { dispatcher, principal, mode } = conversation
  const names = wanted.map(name => name.toLowerCase())
  const isAll = names.length === 0 || names.some(name => ['all', 'default', 'everything'].includes(name))
  const isWanted = (name: string) => isAll || names.includes(name.toLowerCase())
  const timeoutMs = isAll ? keyspaceMsMax : dispatcher.options.messageTimeoutMs
  const keyspace = isWanted('Keyspace') ? await keyspaceFacts(conversation, timeoutMs) : null
  const rss = process.memoryUsage.rss()
  const mayRead = principal.may('monitor')
  const clients = [...dispatcher.conversations.values()]
  const { user, system } = process.cpuUsage()
  const ofCluster = ['Clients', 'Memory', 'Stats', 'CPU']
  const sections: Readonly<Record<string, Facts>> = {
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
    Memory: { used_memory: rss, used_memory_rss: rss, maxmemory: 0, maxmemory_policy: 'noeviction' },
    Persistence: { loading: 0, aof_enabled: 1 },
    Stats: { total_commands_processed: dispatcher.commandCount },
    // This describes Redis replication, which no server can join. Raft followers are counted by WAIT.
    Replication: { role: 'master', connected_slaves: 0 },
    CPU: { used_cpu_sys: (system / 1e6).toFixed(6), used_cpu_user: (user / 1e6).toFixed(6) },
    Cluster: { cluster_enabled: mode === 'cluster' ? 1 : 0 },
    ...(keyspace === null ? {} : { Keyspace: keyspace }),
  }
  return Object.entries(sections)
    .filter(([name]) => isWanted(name) && (mayRead || !ofCluster.includes(name)))
    .map(([name, facts]) => {
      const lines = Object.entries(facts).map(([key, value]) => `${key}:${value}\r\n`)
      return `# ${name}\r\n${lines.join('')}`
    })
    .join('\r\n')
}

/** Returns null if the keys cannot be counted, because an empty section would mean an empty database. */
async function keyspaceFacts(conversation: Conversation, timeoutMs: number): Promise<Facts | null> {
  const { dispatcher, principal } = conversation
  const shards = shardsCovered(conversation, 'DBSIZE', [])
  const count = (command: string, ...args: number[]) =>
    new Promise<number | null>(resolve => {
      const cancel = dispatcher.options.clock.after(timeoutMs, () => resolve(null))
      const call = plainCall(
        command,
        args.map(arg => fromLatin1(String(arg))),
        timeoutMs,
      )
      void principal.service
        .execute({ ...call, shards })
        .then(
          ({ reply }) => resolve(reply.kind === 'count' ? Number(reply.count) : null),
          () => resolve(null),
        )
        .finally(cancel)
    })
  const keys = await count('DBSIZE')
  if (keys === null) return null
  if (keys === 0) return {}
  const expires = await count(
    expiring.name,
    keys <= limits.rowsVisitedMax ? limits.rowsVisitedMax : expiryRowsOfLargeMax,
  )
  // The average TTL is not tracked. Redis defines it as 0 when no key expires.
  return {
    db0: `keys=${keys}${expires === null ? '' : `,expires=${expires}`}${expires === 0 ? ',avg_ttl=0' : ''}`,
  }
}
