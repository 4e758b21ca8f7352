/** Selects the connection for a key: the one to its shard's leader or, if the plan says so, to a random node. */

import { shardOfSlot, slotOf } from '../../base/api/slot.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import type { Snapshot } from './cost.ts'
import type { BenchPlan } from './ports.ts'
import type { BenchCluster } from './shared/ports.ts'

/**
 * Leaders move. A client that used an old leader would measure forwarding, which runs a stream's commands one at a time
 * per shard.
 */
const mapEveryMs = 1_000

export class Router<Connection extends { close(): void }> {
  private readonly plan: BenchPlan
  private readonly cluster: BenchCluster
  private readonly map: MapResponse
  private readonly nodes: readonly { readonly id: string; readonly address: string }[]
  /** Indexed by client, then by node. */
  private readonly connections: readonly (readonly Connection[])[]
  /** For each shard, the index of its leader in `nodes`, or -1. */
  private leaders: readonly number[]
  private timer: NodeJS.Timeout | null = null
  private isRefreshing = false

  constructor(
    plan: BenchPlan,
    cluster: BenchCluster,
    map: MapResponse,
    open: (address: string) => Connection,
  ) {
    this.plan = plan
    this.cluster = cluster
    this.map = map
    this.nodes = map.nodes
      .filter(node => node.state === 'alive' && node.clientAddress !== '')
      .map(node => ({ id: node.nodeId, address: node.clientAddress }))
    if (this.nodes.length === 0) throw new Error('the cluster has no live nodes')
    this.connections = Array.from({ length: plan.clients }, () =>
      this.nodes.map(({ address }) => open(address)),
    )
    this.leaders = this.leadersOf(map)
  }

  /** Starts polling for leader changes. Nodes that join later receive no requests. */
  follow(): void {
    this.timer = setInterval(() => {
      if (this.isRefreshing || this.plan.route === 'any') return
      this.isRefreshing = true
      this.cluster
        .map()
        .then(
          map => {
            this.leaders = this.leadersOf(map)
          },
          () => {},
        )
        .finally(() => {
          this.isRefreshing = false
        })
    }, mapEveryMs)
  }

  /** Slots are assigned to clients round-robin. */
  connection(key: string, slot: number): Connection {
    const connections = this.connections[slot % this.connections.length]!
    return connections[this.shardOf(key)]!
  }

  /** Samples the cost counters of all nodes and of this process. */
  async snapshot(): Promise<Snapshot> {
    const cpu = process.cpuUsage()
    const nodes = await Promise.all(this.nodes.map(({ address }) => this.cluster.stats(address)))
    return { clientCpuUs: cpu.user + cpu.system, nodes }
  }

  close(): void {
    if (this.timer !== null) clearInterval(this.timer)
    for (const connection of this.connections.flat()) connection.close()
  }

  private leadersOf(map: MapResponse): number[] {
    return map.leaders.map(leader => this.nodes.findIndex(node => node.id === leader))
  }

  private shardOf(key: string): number {
    const anywhere = Math.floor(Math.random() * this.nodes.length)
    if (this.plan.route === 'any') return anywhere
    const leader = this.leaders[shardOfSlot(slotOf(Buffer.from(key)), this.map.shardCount)] ?? -1
    return leader === -1 ? anywhere : leader
  }
}
