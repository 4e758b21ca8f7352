/** One in-process cluster with its model and its connections. */

import { once } from 'node:events'
import { Redis } from 'ioredis'
import { Kafka, logLevel } from 'kafkajs'
import { Nodes } from '../../src/cli/core/connection.ts'
import { type Client, connect } from '../../src/client/client.ts'
import { type Cluster, type ClusterNode, startCluster } from '../../src/testing.ts'
import type { Dice } from './dice.ts'
import { patienceMs } from './fault.ts'
import { Model } from './model.ts'

export interface Shape {
  readonly nodes: number
  readonly shardCount: number
  readonly settings?: Readonly<Record<string, string>>
}

const settings = {
  raft_tick: '50ms',
  heartbeat_interval: '500ms',
  cleanup_interval: '1s',
  disk_reserve: '1MiB',
  message_timeout: '30s',
}

export class Site {
  readonly model = new Model()
  readonly cluster: Cluster
  readonly shardCount: number
  /** The directory of its continuous backup. */
  readonly archive: string | undefined
  replicationFactor = 3
  /** The node that each pinned shard is pinned to. */
  readonly pins = new Map<number, string>()
  /** The nodes that have not been told to leave. */
  members: readonly ClusterNode[]
  private readonly open = new Map<string, { readonly connection: unknown; close(): unknown }>()

  static async start(shape: Shape, onLog: (line: string) => void): Promise<Site> {
    const options = { ...shape, settings: { ...settings, ...shape.settings }, timeout: patienceMs, onLog }
    return new Site(await startCluster({ ...options, logLevel: 'info' }), shape)
  }

  private constructor(cluster: Cluster, { shardCount, settings }: Shape) {
    this.cluster = cluster
    this.shardCount = shardCount
    this.archive = settings?.backup_dir
    this.members = [...cluster.nodes]
  }

  get addresses(): string[] {
    return this.members.map(each => each.address)
  }

  native(): Promise<Client> {
    const open = () => connect({ addresses: this.addresses, timeout: patienceMs })
    return this.shared('native', open, async client => (await client).destroy())
  }

  /** For the calls of one node that the client has no method for. */
  node(address: string): Nodes {
    const open = () => new Nodes([address], patienceMs, new AbortController().signal)
    return this.shared(address, open, nodes => nodes.close())
  }

  /** The connection never repeats a command. Once it is closed, the next call connects to another node. */
  redis(user: string, database: number): Promise<Redis> {
    const name = `redis ${user} ${database}`
    const open = async () => {
      const running = this.members.filter(each => each.isRunning)
      const port = Number(
        (running[this.open.size % running.length] ?? this.members[0]!).address.split(':')[1],
      )
      const redis = new Redis(port, '127.0.0.1', {
        db: database,
        retryStrategy: null,
        enableReadyCheck: false,
      })
      redis.on('error', () => {}).on('end', () => this.open.delete(name))
      await once(redis, 'ready')
      return redis
    }
    return this.shared(name, open, async redis => (await redis).disconnect())
  }

  /** A retry by this client could append a record twice. */
  kafka(retries: number): Kafka {
    const timeouts = { connectionTimeout: patienceMs, requestTimeout: patienceMs }
    const retry = { retries, initialRetryTime: 20, maxRetryTime: 2_000 }
    return new Kafka({ brokers: this.addresses, logLevel: logLevel.NOTHING, retry, ...timeouts })
  }

  shared<Connection>(
    name: string,
    open: () => Connection,
    close: (connection: Connection) => unknown,
  ): Connection {
    if (!this.open.has(name)) {
      const connection = open()
      this.open.set(name, { connection, close: () => close(connection) })
      if (connection instanceof Promise) connection.catch(() => this.open.delete(name))
    }
    return this.open.get(name)!.connection as Connection
  }

  /** Needed after a node has left, because a node of another run may get its port. */
  async disconnect(): Promise<void> {
    const all = [...this.open.values()]
    this.open.clear()
    await Promise.allSettled(all.map(async each => each.close()))
  }

  async stop(): Promise<void> {
    await this.disconnect()
    await this.cluster.stop()
  }
}

/** Most clusters are small, because the cost of a run grows with its nodes. */
export const someShape = (dice: Dice): Shape => ({
  nodes: dice.pick([1, 1, 1, 2, 3, 3]),
  shardCount: dice.pick([1, 2, 4]),
})
