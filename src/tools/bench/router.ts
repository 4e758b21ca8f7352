/** Selects the connection for a key: the one to its shard's leader or, if the plan says so, to a random node. */

import { shardOfSlot, slotOf } from '../../base/api/slot.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import type { Snapshot } from './cost.ts'
import { LiveNodes } from './live-nodes.ts'
import type { BenchPlan } from './ports.ts'
import type { BenchCluster } from './shared/ports.ts'

export class Router<Connection extends { close(): void }> {
  private readonly plan: BenchPlan
  private readonly cluster: BenchCluster
  /** Leaders move, and a client that used an old one would measure forwarding. */
  private readonly live: LiveNodes
  /** Nodes that join later receive no requests. */
  private readonly nodes: readonly { readonly id: string; readonly address: string }[]
  /** Indexed by client, then by node. */
  private readonly connections: readonly (readonly Connection[])[]

  constructor(
    plan: BenchPlan,
    cluster: BenchCluster,
    map: MapResponse,
    open: (address: string) => Connection,
  ) {
    this.plan = plan
    this.cluster = cluster
    this.live = new LiveNodes(cluster, map)
    this.nodes = this.live.nodes()
    if (this.nodes.length === 0) throw new Error('the cluster has no live nodes')
    this.connections = Array.from({ length: plan.clients }, () =>
      this.nodes.map(({ address }) => open(address)),
    )
  }

  /** Slots are assigned to clients round-robin. */
  connection(key: string, slot: number): Connection {
    const connections = this.connections[slot % this.connections.length]!
    return connections[this.nodeOf(key)]!
  }

  /** Samples the cost counters of all nodes and of this process. */
  async snapshot(): Promise<Snapshot> {
    const cpu = process.cpuUsage()
    const nodes = await Promise.all(this.nodes.map(({ address }) => this.cluster.stats(address)))
    return { clientCpuUs: cpu.user + cpu.system, nodes }
  }

  close(): void {
    this.live.close()
    for (const connection of this.connections.flat()) connection.close()
  }

  private nodeOf(key: string): number {
    const anywhere = Math.floor(Math.random() * this.nodes.length)
    if (this.plan.route === 'any') return anywhere
    const { leaders, shardCount } = this.live.map
    const leaderId = leaders[shardOfSlot(slotOf(Buffer.from(key)), shardCount)]
    const leader = this.nodes.findIndex(({ id }) => id === leaderId)
    return leader === -1 ? anywhere : leader
  }
}
