/** The sections of INFO that describe this node. A field of Redis that has no true meaning here is left out. */

import { createHash } from 'node:crypto'
import { arch, platform, release, totalmem, type } from 'node:os'
import { engineUsage } from '../../core/commands/scripts/engine.ts'
import type { RespClient } from './client.ts'
import { cpuTimes } from './cpu-times.ts'
import { selectedDatabase } from './maxmemory.ts'
import { redisVersion } from './values.ts'

export type Facts = Readonly<Record<string, string | number | undefined>>

export interface Section {
  readonly name: string
  /** What every client may see. Libraries check these fields when they connect. */
  readonly common?: (client: RespClient) => Facts
  /** What only a client that may monitor the cluster sees. */
  readonly measured?: (client: RespClient) => Facts
  /** Returned only by name, or for `all` and `everything`. */
  readonly isExtra?: true
}

/** Formats a size as Redis does, such as `1.50M`. */
function human(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10))
  return power === 0 ? `${bytes}B` : `${(bytes / 1024 ** power).toFixed(2)}${'BKMGT'[power]}`
}

const sizes = (all: Readonly<Record<string, number>>): Facts =>
  Object.fromEntries(
    Object.entries(all).flatMap(([name, bytes]) => [
      [name, bytes],
      [`${name}_human`, human(bytes)],
    ]),
  )

function server({ mode, connection, dispatcher }: RespClient): Facts {
  return {
    redis_version: redisVersion,
    // Redis reports these two values for a build that has no Git information.
    redis_git_sha1: '00000000',
    redis_git_dirty: 0,
    redis_build_id: createHash('sha1')
      .update(dispatcher.options.measured?.release ?? '')
      .digest('hex')
      .slice(0, 16),
    redis_mode: mode,
    arch_bits: arch().includes('64') || arch() === 's390x' ? 64 : 32,
    multiplexing_api: platform() === 'linux' ? 'epoll' : platform() === 'win32' ? 'iocp' : 'kqueue',
    server_name: 'roundhouse',
    process_id: process.pid,
    process_supervised: 'no',
    run_id: dispatcher.runId,
    tcp_port: connection.socket.localPort,
    server_time_usec: Math.floor(dispatcher.options.clock.wall()) * 1_000,
    uptime_in_seconds: Math.floor(process.uptime()),
    uptime_in_days: Math.floor(process.uptime() / 86_400),
    lru_clock: Math.floor(dispatcher.options.clock.wall() / 1_000) % 2 ** 24,
    io_threads_active: 0,
  }
}

function clients({ dispatcher }: RespClient): Facts {
  const totals = dispatcher.totals.read()
  return {
    connected_clients: dispatcher.clients.size,
    maxclients: dispatcher.connections.limits.connectionsMax,
    client_recent_max_input_buffer: totals.inputBytesMax,
    client_recent_max_output_buffer: totals.outputBytesMax,
    blocked_clients: totals.blocked,
    clients_in_timeout_table: totals.timed,
    tracking_clients: totals.tracking,
    pubsub_clients: totals.subscribed,
    watching_clients: totals.watching,
  }
}

function limit(client: RespClient): Facts {
  const { maxBytes, eviction } = selectedDatabase(client)
  return { maxmemory: maxBytes, maxmemory_policy: eviction }
}

function memory(client: RespClient): Facts {
  const { dispatcher } = client
  const { maxBytes, bytes } = selectedDatabase(client)
  const rss = process.memoryUsage.rss()
  const scripts = engineUsage()
  return {
    ...sizes({
      // Dashboards divide this by `maxmemory`.
      used_memory: maxBytes === 0 ? rss : bytes,
      used_memory_rss: rss,
      used_memory_peak: Math.max(rss, process.resourceUsage().maxRSS * 1024),
      total_system_memory: totalmem(),
      used_memory_lua: scripts.vmBytes,
      used_memory_scripts: scripts.programBytes,
    }),
    used_memory_startup: dispatcher.startupBytes,
    used_memory_vm_eval: scripts.vmBytes,
    used_memory_scripts_eval: scripts.programBytes,
    number_of_cached_scripts: scripts.programs,
    mem_clients_normal: dispatcher.totals.read().memoryBytes,
  }
}

function traffic(client: RespClient): Facts {
  const { dispatcher, principal } = client
  const { stats, connections } = dispatcher
  const node = principal.service.stats()
  const { inputBytes, outputBytes, reads, writes } = dispatcher.totals.read()
  return {
    total_connections_received: stats.connections,
    total_commands_processed: dispatcher.commandCount,
    total_net_input_bytes: inputBytes,
    total_net_output_bytes: outputBytes,
    total_reads_processed: reads,
    total_writes_processed: writes,
    rejected_connections: connections.table.rejected,
    expired_keys: (node.keys_expired ?? 0) - stats.expiredBefore,
    evicted_keys: selectedDatabase(client).evictedKeys,
    keyspace_hits: stats.hits,
    keyspace_misses: stats.misses,
    pubsub_channels: node.pubsub_channels,
    pubsub_patterns: node.pubsub_patterns,
    pubsubshard_channels: node.pubsub_shard_channels,
    tracking_total_keys: node.tracking_keys,
    tracking_total_items: node.tracking_items,
    tracking_total_prefixes: node.tracking_prefixes,
    total_error_replies: stats.errorCount,
    client_output_buffer_limit_disconnections: connections.slowSubscribers,
  }
}

function commandStats({ dispatcher }: RespClient): Facts {
  const lines = [...dispatcher.stats.commands].map(([name, { calls, totalUs, rejections, failures }]) => [
    `cmdstat_${name.toLowerCase()}`,
    `calls=${calls},usec=${Math.round(totalUs)},usec_per_call=${(totalUs / Math.max(1, calls)).toFixed(2)},rejected_calls=${rejections},failed_calls=${failures}`,
  ])
  return Object.fromEntries(lines)
}

function errorStats({ dispatcher }: RespClient): Facts {
  return Object.fromEntries(
    [...dispatcher.stats.errors].map(([code, count]) => [`errorstat_${code}`, `count=${count}`]),
  )
}

function latencyStats({ dispatcher }: RespClient): Facts {
  const lines = [...dispatcher.stats.commands]
    .filter(([, { timedCalls }]) => timedCalls > 0)
    .map(([name, stat]) => [
      `latency_percentiles_usec_${name.toLowerCase()}`,
      [50, 99, 99.9].map(percent => `p${percent}=${stat.percentileUs(percent).toFixed(3)}`).join(','),
    ])
  return Object.fromEntries(lines)
}

export const sections: readonly Section[] = [
  {
    name: 'Server',
    common: server,
    measured: () => ({ os: `${type()} ${release()} ${arch()}`, executable: process.execPath }),
  },
  { name: 'Clients', measured: clients },
  { name: 'Memory', common: limit, measured: memory },
  {
    name: 'Persistence',
    // The journal is the append-only file. A node stops if it cannot write to it.
    // ioredis keeps its commands queued while `loading` is 1, and checks again after the estimate.
    common: ({ dispatcher }) => ({
      ...(dispatcher.connections.restoreHold() === null
        ? { loading: 0 }
        : { loading: 1, loading_eta_seconds: 1 }),
      async_loading: 0,
      aof_enabled: 1,
      aof_last_write_status: 'ok',
    }),
    measured: ({ principal }) => ({ aof_current_size: principal.service.stats().journal_used_bytes }),
  },
  { name: 'Stats', measured: traffic },
  // This describes Redis replication, which no server can join. Raft followers are counted by WAIT.
  {
    name: 'Replication',
    common: ({ mode }) => (mode === 'sentinel' ? {} : { role: 'master', connected_slaves: 0 }),
  },
  { name: 'CPU', measured: cpuTimes },
  { name: 'Commandstats', measured: commandStats, isExtra: true },
  { name: 'Errorstats', measured: errorStats },
  { name: 'Latencystats', measured: latencyStats, isExtra: true },
  { name: 'Cluster', common: ({ mode }) => ({ cluster_enabled: mode === 'cluster' ? 1 : 0 }) },
]
