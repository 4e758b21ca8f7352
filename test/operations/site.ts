/** One cluster with its model and its connections. */

import { equal, fail } from 'node:assert/strict'
import { once } from 'node:events'
import { Redis } from 'ioredis'
import { type ISocketFactory, Kafka, logLevel } from 'kafkajs'
import { notReadyReason } from '../../src/base/api/cluster-readiness.ts'
import { type Client, connect } from '../../src/client/client.ts'
import { authorizationOf } from '../../src/client/core/tls.ts'
import { fetchStatus } from '../../src/tools/cli/core/calls.ts'
import { Nodes } from '../../src/tools/cli/core/connection.ts'
import type { Dice } from './dice.ts'
import { eventually, patienceMs } from './fault.ts'
import { type Machines, type Member, machinesIn } from './machines.ts'
import { Model } from './model.ts'
import { passwordOf, type Setup, settingsOf, type User } from './setup.ts'

export interface Shape {
  readonly nodes: number
  readonly shardCount: number
  /** Gives each node a file system of this size. */
  readonly volumeBytes?: number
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
  readonly cluster: Machines
  readonly setup: Setup
  /** Has the files of users and rules. */
  readonly accessDirectory: string
  readonly shardCount: number
  /** The directory of its continuous backup. */
  readonly archive: string | undefined
  replicationFactor = 3
  /** The node that each pinned shard is pinned to. */
  readonly pins = new Map<number, string>()
  /** The nodes that have not been told to leave. */
  members: readonly Member[] = []
  private readonly open = new Map<string, { readonly connection: unknown; close(): unknown }>()

  /** The directory must not exist. */
  constructor(shape: Shape, setup: Setup, directory: string, onLog: (line: string) => void) {
    this.setup = setup
    this.shardCount = shape.shardCount
    this.archive = shape.settings?.backup_dir
    this.accessDirectory = `${directory}-access`
    const all = { ...settings, ...settingsOf(setup, this.accessDirectory), ...shape.settings }
    this.cluster = machinesIn(directory, setup.hasProcesses, { ...shape, settings: all, onLog })
  }

  /** Resolves when every shard has a leader and all its voters. */
  async start(count: number): Promise<void> {
    while (this.members.length < count) this.members = [...this.members, await this.cluster.add()]
    const ids = this.members.map(each => each.id)
    for (const address of this.addresses)
      await eventually('a cluster does not start', async () =>
        equal(notReadyReason(await fetchStatus(this.node(address)), ids), null),
      )
  }

  loginOf(user: User): { readonly user?: string; readonly password?: string } {
    return this.setup.hasUsers ? { user, password: passwordOf(user) } : {}
  }

  get addresses(): string[] {
    return this.members.map(each => each.address)
  }

  native(): Promise<Client> {
    const open = () =>
      connect({ addresses: this.addresses, timeout: patienceMs, ...this.loginOf('operator') })
    return this.shared('native', open, async client => (await client).destroy())
  }

  /** For the calls of one node that the client has no method for. */
  node(address: string): Nodes {
    const { user, password } = this.loginOf('operator')
    const { signal } = new AbortController()
    const open = () => new Nodes([address], patienceMs, signal, null, authorizationOf({}, user, password))
    return this.shared(address, open, nodes => nodes.close())
  }

  /** The connection never repeats a command. Once it is closed, the next call connects to another node. */
  redis(user: User, database: number): Promise<Redis> {
    const name = `redis ${user} ${database}`
    const open = async () => {
      const running = this.members.filter(each => each.isRunning)
      const port = Number(
        (running[this.open.size % running.length] ?? this.members[0]!).address.split(':')[1],
      )
      const redis = new Redis(port, '127.0.0.1', {
        ...(this.setup.hasUsers && { username: user, password: passwordOf(user) }),
        db: database,
        retryStrategy: null,
        enableReadyCheck: false,
      })
      redis.on('error', () => {}).on('end', () => this.open.delete(name))
      // A node that is killed may close the connection without an error.
      await Promise.race([
        once(redis, 'ready'),
        once(redis, 'end').then(() => fail('the connection is closed')),
      ])
      return redis
    }
    return this.shared(name, open, async redis => (await redis).disconnect())
  }

  /** A retry by this client could append a record twice. */
  kafka(retries: number, user: User, socketFactory?: ISocketFactory): Kafka {
    const timeouts = { connectionTimeout: patienceMs, requestTimeout: patienceMs }
    const retry = { retries, initialRetryTime: 20, maxRetryTime: 2_000 }
    const sasl = { mechanism: 'plain', username: user, password: passwordOf(user) } as const
    return new Kafka({
      brokers: this.addresses,
      logLevel: logLevel.NOTHING,
      retry,
      ...timeouts,
      ...(this.setup.hasUsers && { sasl, authenticationTimeout: patienceMs }),
      ...(socketFactory && { socketFactory }),
    })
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
