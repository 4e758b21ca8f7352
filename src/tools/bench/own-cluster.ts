/**
 * A temporary cluster for benchmarks: one process per node, free ports on 127.0.0.1, a temporary directory, and default
 * settings regardless of the environment. Unlike with `dev start`, nodes can be killed and restarted individually.
 * Stopping the cluster deletes its data.
 */

import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expectedReplicas, unsettledReason } from '../../base/api/cluster-readiness.ts'
import { AdminClient, type StatusResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import { StreamsClient } from '../../base/gen/roundhouse/v1/streams.ts'
import type { Stub, UnaryMethod } from '../../client/core/node-connection.ts'
import { NodeLink } from '../../client/core/node-link.ts'
import { securityWith } from '../../client/core/tls.ts'
import { OwnProcess, ownPort, removeDirectory, temporaryDirectory, untilReady } from './own-process.ts'
import type { BenchCluster } from './shared/ports.ts'

const callMsMax = 3_000
const streamMsMax = 15_000
/** The timeout is generous because a shared machine can be slow. */
const readyMsMax = 180_000
const verboseCharsMax = 1_000_000
const plain = securityWith(() => null)
const linkOptions = { security: plain, userAgent: 'roundhouse-bench', retry: { attemptMs: callMsMax } }

export interface OwnClusterOptions {
  /** The command that starts a node, without `serve …`. */
  readonly program: readonly string[]
  readonly nodes: number
  readonly shardCount: number
  /** Extra `serve` flags for all nodes. */
  readonly flags?: readonly string[]
  /** Extra `serve` flags for one node. */
  readonly flagsOf?: (id: string, port: number) => readonly string[]
  /** The nodes log at level info instead of warn, and more of their output is retained. */
  readonly isVerbose?: boolean
  /** The data directory of a stopped single node. The first node starts from a copy of it, which needs GNU cp. */
  readonly copyOf?: string
  readonly signal: AbortSignal
}

export interface OwnNode {
  readonly id: string
  readonly address: string
  readonly process: OwnProcess
}

export class OwnCluster {
  readonly bench: BenchCluster
  private readonly options: OwnClusterOptions
  private readonly directory = temporaryDirectory()
  private readonly members: OwnNode[] = []
  private readonly links = new Map<string, NodeLink>()

  private constructor(options: OwnClusterOptions) {
    this.options = options
    this.bench = {
      security: plain,
      map: () => this.anywhere(admin => admin.map),
      stats: address => this.call(address, AdminClient, admin => admin.stats, {}).catch(() => null),
      createStream: async (name, partitions) => {
        const request = { name, partitions, ifMissing: false, kafkaConfigs: {} }
        const { stream } = await this.ofStreams(streams => streams.create, request)
        return stream?.slots ?? []
      },
      deleteStream: async name => {
        await this.ofStreams(streams => streams.delete, { name })
      },
    }
  }

  /** Resolves when every shard has its voters and a leader. On failure, it cleans up and rejects. */
  static async start(options: OwnClusterOptions): Promise<OwnCluster> {
    const cluster = new OwnCluster(options)
    try {
      for (let number = 1; number <= options.nodes; number++) await cluster.spawn(number)
      await cluster.ready()
      return cluster
    } catch (error) {
      await cluster.stop()
      throw error
    }
  }

  get nodes(): readonly OwnNode[] {
    return this.members
  }

  dataDirectory(id: string): string {
    return join(this.directory, id)
  }

  node(id: string): OwnNode {
    const node = this.members.find(each => each.id === id)
    if (node === undefined) throw new Error(`unknown node ${id}`)
    return node
  }

  /** Adds a node, and resolves when its process has started. */
  addNode(): Promise<OwnNode> {
    return this.spawn(this.members.length + 1)
  }

  async kill(id: string): Promise<void> {
    await this.node(id).process.kill()
  }

  /** Restarts a stopped node with its existing data. */
  restart(id: string): void {
    const index = this.members.findIndex(each => each.id === id)
    const { address } = this.members[index]!
    const seeds = this.members.filter(each => each.id !== id).map(each => each.address)
    const known = seeds.length === 0 ? [] : ['--seed', seeds.join(',')]
    const node = { id, address, process: this.process(id, address, known) }
    this.members[index] = node
  }

  status(): Promise<StatusResponse> {
    return this.anywhere(admin => admin.status)
  }

  /** Returns the status as one node sees it. */
  statusOf(node: OwnNode): Promise<StatusResponse> {
    return this.call(node.address, AdminClient, admin => admin.status, {})
  }

  /**
   * Waits until every running node reports that all nodes have joined, every shard has its voters and a leader, and no
   * replica is moving. All nodes are checked because one that just restarted is the last to find out.
   */
  ready(msMax = readyMsMax): Promise<void> {
    const { members, options } = this
    return untilReady('the cluster', () => this.notReadyReason(), { members, msMax, signal: options.signal })
  }

  async stop(): Promise<void> {
    for (const link of this.links.values()) link.close()
    this.links.clear()
    await Promise.all(this.members.map(({ process }) => process.stop()))
    removeDirectory(this.directory)
  }

  /** Returns why the cluster is not ready, or null if it is. */
  private async notReadyReason(): Promise<string | null> {
    const running = this.running()
    const all = await Promise.all(running.map(node => this.statusOf(node)))
    return all.map(status => missingIn(status, running)).find(each => each !== null) ?? null
  }

  // --- Helpers ------------------------------------------------------------------------------------------------------

  private running(): OwnNode[] {
    return this.members.filter(({ process }) => process.isRunning)
  }

  private async spawn(number: number): Promise<OwnNode> {
    const { copyOf } = this.options
    const id = number === 1 && copyOf !== undefined ? await this.copyNode(copyOf) : `node${number}`
    const address = `127.0.0.1:${await ownPort()}`
    const seeds = this.running().map(each => each.address)
    const joinFlags =
      seeds.length === 0 ? ['--bootstrap', '--bootstrap-wait', '0'] : ['--seed', seeds.join(',')]
    const node = { id, address, process: this.process(id, address, joinFlags) }
    this.members.push(node)
    return node
  }

  /** Returns the node's ID. */
  private async copyNode(source: string): Promise<string> {
    const { nodeId } = JSON.parse(readFileSync(join(source, 'node.json'), 'utf8')) as { nodeId: string }
    const { signal } = this.options
    await promisify(execFile)('cp', ['-a', '--sparse=always', source, this.dataDirectory(nodeId)], { signal })
    return nodeId
  }

  private process(id: string, address: string, joinFlags: readonly string[]): OwnProcess {
    const { program, shardCount, flags = [], flagsOf = () => [], isVerbose = false } = this.options
    const [host, port] = address.split(':')
    const own = ['--node-id', id, '--host', host!, '--port', port!, '--data-dir', this.dataDirectory(id)]
    const settings = [
      '--shard-count',
      String(shardCount),
      '--log-level',
      isVerbose ? 'info' : 'warn',
      ...flags,
      ...flagsOf(id, Number(port)),
    ]
    return new OwnProcess({
      name: id,
      command: [...program, 'serve', ...own, ...settings, ...joinFlags],
      env: { PATH: process.env.PATH ?? '' },
      // Run in the temporary directory, so that the node does not read the .env of the current one.
      directory: this.directory,
      isSupervised: true,
      ...(isVerbose ? { outputCharsMax: verboseCharsMax } : {}),
    })
  }

  private anywhere<Response>(
    method: (admin: AdminClient) => UnaryMethod<object, Response>,
  ): Promise<Response> {
    const tried = this.running().map(({ address }) => this.call(address, AdminClient, method, {}))
    return Promise.any(tried).catch((error: AggregateError) => {
      throw error.errors[0] ?? new Error('no node is running')
    })
  }

  private ofStreams<Request, Response>(
    method: (streams: StreamsClient) => UnaryMethod<Request, Response>,
    request: Request,
  ): Promise<Response> {
    return this.call(this.running()[0]!.address, StreamsClient, method, request, streamMsMax)
  }

  /** Makes one call to one node. Rejects with the node's error. */
  async call<Service, Request, Response>(
    address: string,
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Response>,
    request: Request,
    msMax = callMsMax,
  ): Promise<Response> {
    const link = this.links.get(address) ?? new NodeLink(address, linkOptions)
    this.links.set(address, link)
    const attempt = await link.call(service, method, request, msMax)
    if (attempt.ok) return attempt.response
    // Drop the link, so that a call to a restarted node does not wait for the old connection's backoff.
    if (!attempt.failure.isFromNode && this.links.get(address) === link) {
      this.links.delete(address)
      link.close()
    }
    throw new Error(attempt.failure.text)
  }
}

function missingIn(status: StatusResponse, running: readonly OwnNode[]): string | null {
  const ids = running.map(({ id }) => id)
  // Rebalancing still looks idle just after a node has joined, before its first replica is assigned.
  const waiting = status.nodes.find(({ nodeId, replicas }) => ids.includes(nodeId) && replicas === 0)
  const hasEnough = status.shards.length * expectedReplicas(ids.length).replicas >= ids.length
  return (
    unsettledReason(status, ids) ?? (waiting && hasEnough ? `${waiting.nodeId} has no replica yet` : null)
  )
}
