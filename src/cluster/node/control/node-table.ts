import type { Detector } from '../../../core/gossip/detector.ts'
import { type DiskState, isSuspected } from '../../../core/gossip/member.ts'
import type { Change } from '../../../core/gossip/view.ts'
import { writeMebibytesOf } from '../../../core/keyspace/rows/write-size.ts'
import { type ClusterMetadata, type NodeRecord, storeExpected } from '../../../core/metadata/metadata.ts'
import type { NodeOptions } from '../node-options.ts'

/**
 * What this node knows about the cluster's nodes: their addresses, liveness and disk states. The cluster metadata
 * defines the membership, and gossip supplies each member's more recent reports about itself.
 */
export class NodeTable {
  /** The memory that one write may take, as of the last `noteMemory`. */
  writeMebibytes = 0
  private readonly options: NodeOptions
  private readonly detector: Detector
  private readonly metadata: () => ClusterMetadata | null
  private readonly isDiskHung: () => boolean
  /** Addresses from the metadata, or from heartbeats while the metadata is stale. */
  private readonly addresses = new Map<string, { readonly peer: string; readonly client: string }>()
  /** For a member whose address another member advertises too, and responds at: that member. */
  private readonly successors = new Map<string, string>()

  constructor(
    options: NodeOptions,
    detector: Detector,
    metadata: () => ClusterMetadata | null,
    isDiskHung: () => boolean,
  ) {
    this.options = options
    this.detector = detector
    this.metadata = metadata
    this.isDiskHung = isDiskHung
  }

  /** The nodes whose addresses are known. */
  get known(): readonly string[] {
    return [...this.addresses.keys()]
  }

  get knownAddresses(): string[] {
    return this.known.flatMap(node => this.addressOf(node) ?? [])
  }

  get others(): readonly string[] {
    return this.known.filter(node => node !== this.options.nodeId)
  }

  /** The addresses of the other nodes that are not down. */
  get liveAddresses(): string[] {
    return this.others.filter(node => !this.isDown(node)).flatMap(node => this.addressOf(node) ?? [])
  }

  get hasQuietPeers(): boolean {
    for (const { hasQuietClients, state } of this.detector.view.otherMembers())
      if (hasQuietClients === true && !isSuspected(state)) return true
    return false
  }

  note(nodes: readonly Pick<NodeRecord, 'nodeId' | 'peerAddress' | 'clientAddress'>[]): void {
    for (const { nodeId, peerAddress, clientAddress } of nodes)
      this.addresses.set(nodeId, { peer: peerAddress, client: clientAddress })
  }

  /** Applies a change of the cluster metadata. Returns the members that are new to this node, or have a new directory. */
  update({ nodes }: ClusterMetadata): string[] {
    const { nodeId: self } = this.options
    const added: string[] = []
    const members = nodes.filter(node => node.state !== 'left')
    for (const node of nodes) {
      if (node.state === 'left') {
        this.logChanges(this.detector.unregister(node.nodeId))
        this.successors.delete(node.nodeId)
        continue
      }
      const changes = this.detector.register(node)
      this.logChanges(changes)
      if (changes.some(({ kind }) => kind === 'added')) added.push(node.nodeId)
      if (node.nodeId === self)
        this.logChanges(this.detector.update({ state: node.state === 'leaving' ? 'leaving' : 'alive' }))
    }
    this.addresses.clear()
    this.note(members)
    this.noteMemory()
    return added
  }

  /**
   * A member that is down counts, because it will apply the same entries. Until its memory is known, it may be the smallest.
   * A node that is still joining has no shard yet.
   */
  noteMemory(): void {
    const members =
      this.metadata()?.nodes.filter(({ state }) => state === 'member' || state === 'leaving') ?? []
    const reported = members.map(({ nodeId }) => this.detector.view.member(nodeId)?.memoryBytes ?? 0)
    this.writeMebibytes = writeMebibytesOf(Math.min(this.options.memoryBytes ?? 0, ...reported))
  }

  logChanges(changes: readonly Change[]): void {
    for (const change of changes) {
      if (change.kind !== 'state') continue
      const { nodeId, from, to } = change
      const level = to === 'dead' || to === 'suspect' ? 'warn' : 'info'
      this.options.log[level]('member state', { member: nodeId, from, to })
    }
  }

  /** Where to send a node's messages. Null if that is unknown, or if another member has taken over the address. */
  addressOf(node: string): string | null {
    const address = this.lastAddressOf(node)
    const successor = this.successors.get(node)
    return successor !== undefined && this.lastAddressOf(successor) === address ? null : address
  }

  /** The member that has this address, or null if there is none or it is not known which of several. */
  nodeAt(address: string): string | null {
    const nodes = this.known.filter(node => this.addressOf(node) === address)
    return nodes.length === 1 ? nodes[0]! : null
  }

  /** Notes that a member has responded at its own address, which others may have had before it. */
  noteResponse(node: string, address: string): void {
    if (this.lastAddressOf(node) !== address) return
    this.successors.delete(node)
    for (const other of this.others)
      if (other !== node && this.lastAddressOf(other) === address) this.successors.set(other, node)
  }

  /**
   * The peer address that a node has advertised last. Gossip takes precedence over the metadata, because recording a new address needs a quorum,
   * and forming a quorum needs the new addresses.
   */
  lastAddressOf(node: string): string | null {
    return this.detector.view.member(node)?.peerAddress ?? this.addresses.get(node)?.peer ?? null
  }

  clientAddressOf(node: string): string | null {
    return this.detector.view.member(node)?.clientAddress ?? this.addresses.get(node)?.client ?? null
  }

  isDown(node: string): boolean {
    const state = this.detector.view.member(node)?.state
    return state === 'dead' || state === 'left' || this.isBeingReplaced(node)
  }

  /** Whether the node has been down for longer than `node_down_after`, so that its replicas move to other nodes. */
  isLost(node: string): boolean {
    const { nodeDownAfterMs, clock } = this.options
    const since = this.detector.downSince(node)
    return nodeDownAfterMs > 0 && since !== null && clock.now() - since > nodeDownAfterMs
  }

  /** Whether the node's data directory was abandoned and the node has not yet returned with an empty one. */
  private isBeingReplaced(node: string): boolean {
    return this.metadata()?.nodes.find(each => each.nodeId === node)?.storeId === storeExpected
  }

  diskOf(node: string): DiskState {
    if (node !== this.options.nodeId) return this.detector.view.member(node)?.disk ?? 'ok'
    return this.isDiskHung() ? 'hung' : (this.options.disk?.state ?? 'ok')
  }

  freeBytesOf(node: string): number {
    const { nodeId, disk } = this.options
    return (node === nodeId ? disk : this.detector.view.member(node)?.load)?.freeBytes ?? 0
  }

  /** Assumes that the node has the same reserve as this one. */
  isDiskExhausted(node: string): boolean {
    return this.diskOf(node) === 'full' && this.freeBytesOf(node) < (this.options.disk?.lastBytes ?? 0)
  }

  isDiskFull(node: string): boolean {
    const disk = this.diskOf(node)
    return disk === 'nearly_full' || disk === 'full'
  }
}
