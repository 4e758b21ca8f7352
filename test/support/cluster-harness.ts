/**
 * A cluster of real processes on this machine, for the tests in test/processes. Tests create it, grow it, damage it and
 * wait for it. It is removed with all of its files afterward.
 */

import { join } from 'node:path'
import { after, before, type TestContext } from 'node:test'
import { unsettledReason } from '../../src/base/api/cluster-readiness.ts'
import type { StatusResponse } from '../../src/base/gen/roundhouse/v1/admin.ts'
import { Client } from './cluster-client.ts'
import { freePort, NodeProcess, removeDirectory, temporaryDirectory } from './cluster-node.ts'
import { shortRunFlags } from './program.ts'
import type { Secured } from './secured.ts'

export interface ClusterOptions {
  readonly nodes?: number
  readonly shardCount?: number
  /** Extra `serve` flags for all nodes. */
  readonly flags?: readonly string[]
  /** Flags that take a port. Each node gets a free one. */
  readonly portFlags?: readonly string[]
  /** Environment variables besides PATH, for all nodes. */
  readonly env?: Readonly<Record<string, string>>
  /** Node.js options for all nodes. */
  readonly runtime?: readonly string[]
  /** The `main.js` that nodes start with. Defaults to the program under test. */
  readonly program?: string
  /** How long the nodes may take to form the cluster. */
  readonly startMsMax?: number
  readonly secured?: Secured
}

type SharedTest = (cluster: Cluster, t: TestContext) => Promise<void>

/** Short gossip and Raft intervals, so that what takes seconds by default takes tenths of a second. */
export const fastFlags = ['--heartbeat-interval', '200ms', '--raft-tick', '25ms'] as const

/** The number of lines of each node's log in a failure report. */
const reportLines = 25

export class Cluster {
  readonly directory: string = temporaryDirectory()
  readonly secured: Secured | undefined
  readonly client: Client
  readonly nodes: NodeProcess[] = []
  private readonly count: number
  private readonly flags: readonly string[]
  private readonly portFlags: readonly string[]
  private readonly env: Readonly<Record<string, string>>
  private readonly runtime: readonly string[]
  private readonly program: string | undefined
  private readonly startMsMax: number | undefined

  private constructor(options: ClusterOptions) {
    const { nodes = 3, shardCount = 16, flags = fastFlags, env = {}, runtime = shortRunFlags } = options
    this.secured = options.secured
    this.client = new Client(options.secured?.grpcCredentials())
    this.count = nodes
    this.portFlags = options.portFlags ?? []
    this.flags = ['--shard-count', String(shardCount), '--log-level', 'info', ...flags]
    this.env = env
    this.runtime = runtime
    this.program = options.program
    this.startMsMax = options.startMsMax
  }

  /** Starts a cluster, runs `test`, and removes the cluster however the test ends. */
  static async with(options: ClusterOptions, test: (cluster: Cluster) => Promise<void>): Promise<void> {
    const cluster = new Cluster(options)
    try {
      await cluster.start()
      await cluster.reported(test)
    } finally {
      await cluster.end()
    }
  }

  /**
   * Shares one cluster among the tests of a `describe`, in order, because starting three nodes costs more than most
   * tests. The returned function wraps a test for `it`.
   */
  static shared(options: ClusterOptions): (test: SharedTest) => (t: TestContext) => Promise<void> {
    const cluster = new Cluster(options)
    before(() => cluster.start())
    after(() => cluster.end())
    return test => t => cluster.reported(() => test(cluster, t))
  }

  private async start(): Promise<void> {
    await this.reported(async () => {
      for (let number = 1; number <= this.count; number++) (await this.add()).start()
      if (this.count > 0) await this.settled(this.startMsMax)
    })
  }

  /** Adds the end of every node's log to a failure. */
  private async reported(test: (cluster: Cluster) => Promise<void>): Promise<void> {
    try {
      await test(this)
    } catch (error) {
      throw new Error(`${(error as Error).message}\n${this.report()}`, { cause: error })
    }
  }

  /**
   * Adds a node without starting it. The first node bootstraps the cluster, and the others join through earlier nodes.
   */
  async add(): Promise<NodeProcess> {
    const id = `node${this.nodes.length + 1}`
    const seeds = this.nodes.map(node => node.address).join(',')
    const joinFlags = seeds === '' ? ['--bootstrap'] : ['--seed', seeds]
    const flags = [...this.flags, ...joinFlags, ...(this.secured?.flagsOf(id) ?? [])]
    for (const flag of this.portFlags) flags.push(flag, String(await freePort()))
    const node = new NodeProcess(id, await freePort(), join(this.directory, id), flags)
    node.env = this.env
    node.runtime = this.runtime
    node.program = this.program
    this.nodes.push(node)
    return node
  }

  /** node1, node2, … */
  node(number: number): NodeProcess {
    const node = this.nodes[number - 1]
    if (node === undefined) throw new Error(`there is no node${number}`)
    return node
  }

  /** The nodes that can respond. */
  get awake(): NodeProcess[] {
    return this.nodes.filter(node => node.isAwake)
  }

  /** Returns the address of a random node that can respond. */
  readonly anyNode = (): string => {
    const awake = this.awake
    const node = awake[Math.floor(Math.random() * awake.length)] ?? this.nodes[0]!
    return node.address
  }

  status(node: NodeProcess): Promise<StatusResponse> {
    return this.client.status(node.address)
  }

  /**
   * Waits until every responsive node reports a settled cluster, and returns the first node's status. Polling stops at
   * the first node that does not, because a status with many shards is expensive to build and to read.
   */
  async settled(withinMs = 40_000): Promise<StatusResponse> {
    const members = this.awake.map(({ id }) => id)
    return await eventually('the cluster is in place', withinMs, async () => {
      let first: StatusResponse | null = null
      for (const node of this.awake) {
        const status = await this.status(node)
        const failure =
          status.nodes.length === members.length
            ? unsettledReason(status, members)
            : `the cluster has ${status.nodes.length} members, expected ${members.length}`
        if (failure !== null) throw new Error(`${node.id}: ${failure}`)
        first ??= status
      }
      return first
    })
  }

  /** The node that leads the most shards. */
  async busiestLeader(): Promise<NodeProcess> {
    const status = await this.status(this.awake[0]!)
    const max = [...status.nodes].sort((a, b) => b.leaders - a.leaders)[0]!
    return this.nodes.find(node => node.id === max.nodeId)!
  }

  /** The end of every node's log. */
  report(): string {
    return this.nodes
      .map(node => `--- ${node.id} (${node.address})\n${lastLines(node.output, reportLines)}`)
      .join('\n')
  }

  private async end(): Promise<void> {
    this.client.close()
    await Promise.all(this.nodes.map(node => node.kill()))
    removeDirectory(this.directory)
  }
}

/** Polls until `condition` neither throws nor returns false or null. Rejects with the last failure at the deadline. */
export async function eventually<T>(
  description: string,
  withinMs: number,
  condition: () => Promise<T> | T,
): Promise<NonNullable<Exclude<T, false>>> {
  const untilMs = Date.now() + withinMs
  let last = 'it is not so'
  for (;;) {
    try {
      const value = await condition()
      if (value !== false && value !== null && value !== undefined)
        return value as NonNullable<Exclude<T, false>>
    } catch (error) {
      last = (error as Error).message
    }
    if (Date.now() > untilMs) throw new Error(`not within ${withinMs} ms: ${description}; last: ${last}`)
    await new Promise(resolve => setTimeout(resolve, 50))
  }
}

function lastLines(text: string, count: number): string {
  return text.trimEnd().split('\n').slice(-count).join('\n')
}
