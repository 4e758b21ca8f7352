import type { Detector } from '../../gossip/detector.ts'
import type { DiskState } from '../../gossip/member.ts'
import type { Change } from '../../gossip/view.ts'
import { type Register, type RegisteredNode, storeExpected } from '../../metadata/metadata.ts'
import type { NodeOptions } from '../node-options.ts'

/**
 * What this node knows of the cluster's nodes: their addresses, whether they run, and how their disks are. Two sources: the
 * register (who is a member) and gossip (what a member says of itself, which is newer).
 */
export class NodeTable {
  private readonly options: NodeOptions
  private readonly detector: Detector
  private readonly register: () => Register | null
  private readonly isDiskHung: () => boolean
  /** From the register, or from a heartbeat while there is no current register. */
  private readonly addresses = new Map<string, { readonly peer: string; readonly client: string }>()

  constructor(
    options: NodeOptions,
    detector: Detector,
    register: () => Register | null,
    isDiskHung: () => boolean,
  ) {
    this.options = options
    this.detector = detector
    this.register = register
    this.isDiskHung = isDiskHung
  }

  /** Nodes with a known address. */
  get known(): readonly string[] {
    return [...this.addresses.keys()]
  }

  get others(): readonly string[] {
    return this.known.filter(node => node !== this.options.nodeId)
  }

  note(nodes: readonly Pick<RegisteredNode, 'nodeId' | 'peerAddress' | 'clientAddress'>[]): void {
    for (const { nodeId, peerAddress, clientAddress } of nodes)
      this.addresses.set(nodeId, { peer: peerAddress, client: clientAddress })
  }

  /** Follows a change of the register. */
  update({ nodes }: Register): void {
    const { nodeId: self } = this.options
    const members = nodes.filter(node => node.state !== 'left')
    for (const node of nodes) {
      if (node.state === 'left') {
        this.logChanges(this.detector.unregister(node.nodeId))
        continue
      }
      this.logChanges(this.detector.register(node))
      if (node.nodeId === self)
        this.logChanges(this.detector.update({ state: node.state === 'leaving' ? 'leaving' : 'alive' }))
    }
    this.addresses.clear()
    this.note(members)
  }

  logChanges(changes: readonly Change[]): void {
    for (const change of changes) {
      if (change.kind !== 'state') continue
      const { nodeId, from, to } = change
      const level = to === 'dead' || to === 'suspect' ? 'warn' : 'info'
      this.options.log[level]('member state', { member: nodeId, from, to })
    }
  }

  /**
   * Where other nodes reach a node. What the node says of itself counts before what the register says: a new address gets
   * into the register by a quorum, and a quorum is found by the new addresses.
   */
  addressOf(node: string): string | null {
    return this.detector.view.member(node)?.peerAddress ?? this.addresses.get(node)?.peer ?? null
  }

  clientAddressOf(node: string): string | null {
    return this.detector.view.member(node)?.clientAddress ?? this.addresses.get(node)?.client ?? null
  }

  isDown(node: string): boolean {
    const state = this.detector.view.member(node)?.state
    return state === 'dead' || state === 'left' || this.isBeingReplaced(node)
  }

  /** Down for longer than `node_down_after`: its replicas go to others. */
  isLost(node: string): boolean {
    const { nodeDownAfterMs, clock } = this.options
    const since = this.detector.downSince(node)
    return nodeDownAfterMs > 0 && since !== null && clock.now() - since > nodeDownAfterMs
  }

  /** Its data directory was given up, and it has not come back with an empty one yet. */
  private isBeingReplaced(node: string): boolean {
    return this.register()?.nodes.find(each => each.nodeId === node)?.storeId === storeExpected
  }

  diskOf(node: string): DiskState {
    if (node !== this.options.nodeId) return this.detector.view.member(node)?.disk ?? 'ok'
    return this.isDiskHung() ? 'hung' : (this.options.disk?.state ?? 'ok')
  }

  isDiskFull(node: string): boolean {
    return ['nearly_full', 'full'].includes(this.diskOf(node))
  }
}
