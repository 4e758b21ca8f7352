/**
 * Runs a whole cluster in one process, for application tests: `import { startCluster } from 'roundhouse/testing'`. The
 * nodes are the same as those of `serve`, with the same disk format, protocols and real sockets. They use free ports on
 * 127.0.0.1, a temporary directory and shorter timers. A node can be stopped but not killed, because it shares the
 * process.
 */

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { notReadyReason, unsettledReason } from './base/api/cluster-readiness.ts'
import { isError } from './base/errors.ts'
import type { StatusResponse } from './base/gen/roundhouse/v1/admin.ts'
import { createLogger, loggerTo, silentLogger } from './base/lib/logger.ts'
import { freePort } from './base/net/free-port.ts'
import { readSettings } from './server/config/settings.ts'
import { type LocalNode, startNode } from './server/start-node.ts'

export interface ClusterOptions {
  /** The number of nodes. Defaults to 3. */
  readonly nodes?: number
  /** A power of two. Defaults to 8. */
  readonly shardCount?: number
  /** Additional node settings by key, such as `{ message_timeout: '1s' }`. */
  readonly settings?: Readonly<Record<string, string>>
  /** Paths of PEM files: the CA, and the certificate and key of the nodes. `admin` is optional, because the cluster does not use it. */
  readonly tls?: { readonly ca: string; readonly node: Pair; readonly admin?: Pair }
  /** Nodes log nothing by default. */
  readonly logLevel?: 'debug' | 'info' | 'warn' | 'error' | 'silent'
  /** Receives each line of the nodes' logs as JSON, instead of standard error. */
  readonly onLog?: (line: string) => void
  /** The startup timeout in milliseconds. Defaults to 30,000. */
  readonly timeout?: number
}

interface Pair {
  readonly cert: string
  readonly key: string
}

export interface ClusterNode {
  readonly id: string
  /** The `host:port` for clients. */
  readonly address: string
  readonly isRunning: boolean
  /** Transfers leadership and stops the node. Its data is preserved. */
  stop(): Promise<void>
  /** Restarts the node with its data. Resolves when its port is open. */
  start(): Promise<void>
}

const startMsMax = 30_000
const pollMs = 20
const portTriesMax = 5
/** Timers that are long enough for an event loop shared by all nodes and the test. */
const timers = { heartbeat_interval: '200ms', raft_tick: '25ms', journal_budget: '64MiB' }

/** Resolves when every shard has a leader and all its voters. On timeout, it cleans up and rejects. */
export async function startCluster(options: ClusterOptions = {}): Promise<Cluster> {
  const { nodes = 3, timeout = startMsMax } = options
  if (!Number.isInteger(nodes) || nodes < 1)
    throw new RangeError(`nodes: expected a positive integer, got ${nodes}`)
  const cluster = new Cluster(await mkdtemp(join(tmpdir(), 'roundhouse-testing-')), options)
  try {
    await cluster.add()
    // The first node must be ready before the others start, because a node that finds its seed still starting pauses before it retries.
    const startMs = performance.now()
    await cluster.settled(timeout)
    const leftMs = Math.max(0, Math.round(timeout - (performance.now() - startMs)))
    for (let count = 1; count < nodes; count++) await cluster.add()
    await cluster.settled(leftMs)
    return cluster
  } catch (error) {
    await cluster.stop()
    throw error
  }
}

export class Cluster {
  readonly nodes: readonly ClusterNode[]
  private readonly members: Member[] = []
  private readonly directory: string
  private readonly options: ClusterOptions
  private stopped: Promise<void> | null = null

  /** Use `startCluster` instead. */
  constructor(directory: string, options: ClusterOptions) {
    this.nodes = this.members
    this.directory = directory
    this.options = options
  }

  /** The `host:port` of each node, for `connect`. */
  get addresses(): string[] {
    return this.nodes.map(node => node.address)
  }

  /** Starts another node. Data is rebalanced to it in the background. */
  async add(): Promise<ClusterNode> {
    const id = `node${this.members.length + 1}`
    const seed = this.members.find(each => each.isRunning)?.address
    const joinFlags = seed === undefined ? { bootstrap: 'true', bootstrap_wait: '0' } : { seed }
    for (let attempt = 1; ; attempt++) {
      const member = new Member(id, (await freePort())!, join(this.directory, id), joinFlags, this.options)
      try {
        await member.start()
        this.members.push(member)
        return member
      } catch (error) {
        if (!isError(error, 'PORT_IN_USE') || attempt === portTriesMax) throw error
      }
    }
  }

  /** Resolves when all running nodes are members, and every shard has its replicas and a leader on a running node. */
  settled(timeoutMs: number = startMsMax): Promise<void> {
    return this.waitFor(notReadyReason, timeoutMs)
  }

  /** Like `settled`, but also waits until no replica or leader remains to be moved. */
  balanced(timeoutMs: number = startMsMax): Promise<void> {
    return this.waitFor(unsettledReason, timeoutMs)
  }

  /** Stops all nodes and removes their data. */
  stop(): Promise<void> {
    this.stopped ??= this.end()
    return this.stopped
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  private async end(): Promise<void> {
    await Promise.all(this.members.map(member => member.stop()))
    await rm(this.directory, { recursive: true, force: true, maxRetries: 3 })
  }

  private async waitFor(rule: typeof notReadyReason, timeoutMs: number): Promise<void> {
    const deadline = performance.now() + timeoutMs
    for (;;) {
      const blocker = this.blockerOf(rule)
      if (blocker === null) return
      if (performance.now() > deadline)
        throw new Error(`the cluster is not ready after ${timeoutMs} ms: ${blocker}`)
      await new Promise(resolve => setTimeout(resolve, pollMs))
    }
  }

  /** Returns why the cluster is not ready, or null if it is. */
  private blockerOf(rule: typeof notReadyReason): string | null {
    const running = this.members.filter(member => member.isRunning)
    const ids = running.map(({ id }) => id)
    return (
      running.map(member => member.blockerOf(status => rule(status, ids))).find(each => each !== null) ?? null
    )
  }
}

class Member implements ClusterNode {
  readonly id: string
  readonly address: string
  private readonly flags: Readonly<Record<string, string>>
  private readonly onLog: ClusterOptions['onLog']
  private running: LocalNode | null = null

  constructor(
    id: string,
    port: number,
    dataDir: string,
    joinSettings: Readonly<Record<string, string>>,
    { shardCount = 8, settings = {}, tls, logLevel = 'silent', onLog }: ClusterOptions,
  ) {
    this.onLog = onLog
    this.id = id
    this.address = `127.0.0.1:${port}`
    const files =
      tls === undefined
        ? {}
        : { tls_ca_path: tls.ca, tls_cert_path: tls.node.cert, tls_key_path: tls.node.key }
    const own = { node_id: id, host: '127.0.0.1', port: `${port}`, data_dir: dataDir, log_level: logLevel }
    const all = { ...timers, shard_count: `${shardCount}`, ...settings, ...files, ...own, ...joinSettings }
    this.flags = Object.fromEntries(
      Object.entries(all).map(([key, value]) => [key.replaceAll('_', '-'), value]),
    )
  }

  get isRunning(): boolean {
    return this.running !== null
  }

  /** Reads the status within the process, which needs no credentials, whatever the access rules are. */
  blockerOf(rule: (status: StatusResponse) => string | null): string | null {
    const running = this.running!
    return rule(running.status()) ?? (running.isServing() ? null : `${this.id} does not serve yet`)
  }

  async start(): Promise<void> {
    if (this.running !== null) throw new Error(`${this.id} is already running`)
    const settings = readSettings(this.flags, {})
    const level = settings.logLevel
    const log =
      level === 'silent'
        ? silentLogger
        : this.onLog === undefined
          ? createLogger({ level, pretty: false })
          : loggerTo(level, this.onLog)
    const running = await startNode(settings, log.child({ node: this.id }), new AbortController().signal)
    this.running = running
    void running.finished.then(() => {
      if (this.running === running) this.running = null
    })
  }

  async stop(): Promise<void> {
    const { running } = this
    this.running = null
    // A node's timers do not keep the process alive, so without this one it could exit before the node has stopped.
    const alive = setInterval(() => {}, startMsMax)
    try {
      await running?.stop()
    } finally {
      clearInterval(alive)
    }
  }
}
