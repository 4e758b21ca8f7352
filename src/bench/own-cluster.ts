/**
 * A cluster of ours that the bench starts for itself: one process a node, free ports of 127.0.0.1, a temporary directory,
 * and the defaults of the product whatever the environment says. Its nodes can be killed and started again one by one,
 * which those of `dev start` can't. Everything is gone when it is stopped.
 */

import { join } from 'node:path'
import { expectedReplicas, whyNotSettled } from '../api/cluster-readiness.ts'
import { NodeLink } from '../client/core/node-link.ts'
import { securityWith } from '../client/core/tls.ts'
import type { Stub, UnaryMethod } from '../client/core/wire.ts'
import { AdminClient, type StatusResponse } from '../gen/roundhouse/v1/admin.ts'
import { StreamsClient } from '../gen/roundhouse/v1/streams.ts'
import { OwnProcess, ownPort, removeDirectory, temporaryDirectory } from './own-process.ts'
import type { BenchCluster } from './ports.ts'

const pollMs = 100
const callMsMax = 3_000
const streamMsMax = 15_000
/** A machine that others use too may take its time. */
const readyMsMax = 180_000
const plain = securityWith(() => null)
const linkOptions = { security: plain, userAgent: 'roundhouse-bench', retry: { attemptMs: callMsMax } }

export interface OwnClusterOptions {
  /** What starts a node, to be followed by `serve …`. */
  readonly program: readonly string[]
  readonly nodes: number
  readonly shardCount: number
  /** More flags of `serve`. */
  readonly flags?: readonly string[]
  /** … and those of one node, by its id. */
  readonly flagsOf?: (id: string) => readonly string[]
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
      stats: address => this.ask(address, AdminClient, admin => admin.stats, {}).catch(() => null),
      createStream: async (name, partitions) => {
        const request = { name, partitions, ifMissing: false }
        const { stream } = await this.ofStreams(streams => streams.create, request)
        return stream?.slots ?? []
      },
      deleteStream: async name => {
        await this.ofStreams(streams => streams.delete, { name })
      },
    }
  }

  /** Resolves when every shard has its voters and a leader. Rejects, with nothing left behind, when that does not come. */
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

  node(id: string): OwnNode {
    const node = this.members.find(each => each.id === id)
    if (node === undefined) throw new Error(`there is no ${id}`)
    return node
  }

  /** One node more; resolves when its process has started. */
  addNode(): Promise<OwnNode> {
    return this.spawn(this.members.length + 1)
  }

  async kill(id: string): Promise<void> {
    await this.node(id).process.kill()
  }

  /** A node that has ended, with its data. */
  restart(id: string): void {
    const place = this.members.findIndex(each => each.id === id)
    const { address } = this.members[place]!
    const seeds = this.members.filter(each => each.id !== id).map(each => each.address)
    const known = seeds.length === 0 ? [] : ['--seed', seeds.join(',')]
    const node = { id, address, process: this.process(id, address, known) }
    this.members[place] = node
  }

  status(): Promise<StatusResponse> {
    return this.anywhere(admin => admin.status)
  }

  /** As one node sees it. */
  statusOf(node: OwnNode): Promise<StatusResponse> {
    return this.ask(node.address, AdminClient, admin => admin.status, {})
  }

  /**
   * Waits until every node that runs says that all are members, every shard has its voters and a leader, and nothing is on
   * its way: one that has just come back learns it last.
   */
  async ready(msMax = readyMsMax): Promise<void> {
    const untilMs = performance.now() + msMax
    for (;;) {
      const trouble = await this.trouble()
      if (trouble === null) return
      this.options.signal.throwIfAborted()
      const ended = this.members.find(({ process }) => !process.isRunning)
      if (ended !== undefined) throw new Error(`${ended.id} has ended:\n${ended.process.lastLines()}`)
      if (performance.now() > untilMs)
        throw new Error(`the cluster is not ready after ${msMax / 1_000} s: ${trouble}`)
      await new Promise(resolve => setTimeout(resolve, pollMs))
    }
  }

  async stop(): Promise<void> {
    for (const link of this.links.values()) link.close()
    this.links.clear()
    await Promise.all(this.members.map(({ process }) => process.stop()))
    removeDirectory(this.directory)
  }

  /** What is not in place; null: nothing. */
  private async trouble(): Promise<string | null> {
    try {
      const running = this.running()
      const all = await Promise.all(running.map(node => this.statusOf(node)))
      return all.map(status => missingIn(status, running)).find(each => each !== null) ?? null
    } catch (error) {
      return (error as Error).message
    }
  }

  // --- Small parts --------------------------------------------------------------------------------------------------

  private running(): OwnNode[] {
    return this.members.filter(({ process }) => process.isRunning)
  }

  private async spawn(number: number): Promise<OwnNode> {
    const id = `node${number}`
    const address = `127.0.0.1:${await ownPort()}`
    const seeds = this.running().map(each => each.address)
    const place = seeds.length === 0 ? ['--bootstrap'] : ['--seed', seeds.join(',')]
    const node = { id, address, process: this.process(id, address, place) }
    this.members.push(node)
    return node
  }

  private process(id: string, address: string, place: readonly string[]): OwnProcess {
    const { program, shardCount, flags = [], flagsOf = () => [] } = this.options
    const [host, port] = address.split(':')
    const own = ['--node-id', id, '--host', host!, '--port', port!, '--data-dir', join(this.directory, id)]
    const settings = ['--shard-count', String(shardCount), '--log-level', 'warn', ...flags, ...flagsOf(id)]
    return new OwnProcess({
      name: id,
      command: [...program, 'serve', ...own, ...settings, ...place],
      env: { PATH: process.env.PATH ?? '' },
      // Not the .env of the directory where the bench runs.
      directory: this.directory,
      isSupervised: true,
    })
  }

  private anywhere<Answer>(method: (admin: AdminClient) => UnaryMethod<object, Answer>): Promise<Answer> {
    const tried = this.running().map(({ address }) => this.ask(address, AdminClient, method, {}))
    return Promise.any(tried).catch((error: AggregateError) => {
      throw error.errors[0] ?? new Error('no node runs')
    })
  }

  private ofStreams<Request, Answer>(
    method: (streams: StreamsClient) => UnaryMethod<Request, Answer>,
    request: Request,
  ): Promise<Answer> {
    return this.ask(this.running()[0]!.address, StreamsClient, method, request, streamMsMax)
  }

  /** One call to one node. Rejects with the node's error. */
  async ask<Service, Request, Answer>(
    address: string,
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Answer>,
    request: Request,
    msMax = callMsMax,
  ): Promise<Answer> {
    const link = this.links.get(address) ?? new NodeLink(address, linkOptions)
    this.links.set(address, link)
    const attempt = await link.call(service, method, request, msMax)
    if (attempt.ok) return attempt.answer
    // A node that was killed is back soon: a new connection does not wait for the next try of the old one.
    if (!attempt.failure.isHeard && this.links.get(address) === link) {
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
  return whyNotSettled(status, ids) ?? (waiting && hasEnough ? `${waiting.nodeId} has no replica yet` : null)
}
