import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'

const mapEveryMs = 1_000

/** The cluster's map and live nodes, refreshed until `close` because members and leaders change. */
export class LiveNodes {
  map: MapResponse
  private readonly cluster: { map(): Promise<MapResponse> }
  private readonly timer: NodeJS.Timeout
  private isRefreshing = false

  constructor(cluster: LiveNodes['cluster'], map: MapResponse) {
    this.cluster = cluster
    this.map = map
    this.timer = setInterval(() => {
      if (!this.isRefreshing) void this.refresh()
    }, mapEveryMs).unref()
  }

  nodes(): { readonly id: string; readonly address: string }[] {
    return this.map.nodes
      .filter(node => node.clientAddress !== '' && node.state === 'alive')
      .map(node => ({ id: node.nodeId, address: node.clientAddress }))
  }

  addresses(): string[] {
    return this.nodes().map(each => each.address)
  }

  /** `draw` is a random number in [0, 1). */
  pick(draw: number): string {
    const all = this.addresses()
    const among = all.length > 0 ? all : this.map.nodes.map(node => node.clientAddress)
    return among[Math.floor(draw * among.length)]!
  }

  /** Keeps the previous map if no node responds. */
  async refresh(): Promise<void> {
    this.isRefreshing = true
    this.map = await this.cluster.map().catch(() => this.map)
    this.isRefreshing = false
  }

  close(): void {
    clearInterval(this.timer)
  }
}
