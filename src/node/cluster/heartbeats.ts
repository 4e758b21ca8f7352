import type { Detector } from '../../gossip/detector.ts'
import { isSuspected, type Leadership, type Load, type MemberDetails } from '../../gossip/member.ts'
import { metaGroup } from '../../metadata/metadata.ts'
import type { Host } from '../../shard/host.ts'
import type { NodeOptions } from '../node-options.ts'
import type { Heartbeat } from '../ports.ts'
import type { ClusterClock } from './cluster-clock.ts'
import type { Controller } from './controller.ts'
import type { Membership } from './membership.ts'
import type { NodeTable } from './node-table.ts'
import type { ProcessGuard } from './process-guard.ts'
import type { ClusterView } from './status.ts'

/** Addresses asked in one round of gossip for a node that is missing. */
const addressesAskedMax = 4

interface HeartbeatsOptions {
  readonly node: NodeOptions
  readonly host: Host
  readonly controller: Controller
  readonly detector: Detector
  readonly nodes: NodeTable
  readonly membership: Membership
  readonly processGuard: ProcessGuard
  readonly clusterClock: ClusterClock
  readonly view: ClusterView
}

/**
 * Heartbeats between nodes. Each carries the sender's view of all members (gossip) and its clocks, and is answered with the
 * receiver's. While a member is missing, heartbeats also go to addresses where it may be now.
 */
export class Heartbeats {
  private readonly options: HeartbeatsOptions
  private isSearching = false
  /** As it was logged last. */
  private isCutOff = false

  constructor(options: HeartbeatsOptions) {
    this.options = options
  }

  /** One round of gossip. */
  tick(): void {
    const { node, detector, nodes, membership, view } = this.options
    const disk = nodes.diskOf(node.nodeId)
    const rules = node.rules?.() ?? ''
    const tls = node.certificateExpiresMs && { certificateExpiresMs: node.certificateExpiresMs() }
    nodes.logChanges(
      detector.update({ load: this.load(), leads: this.leads(), disk, rules, ...tls, ...this.accidents() }),
    )
    view.checkLeaders()
    const { probe, changes } = detector.tick(node.clock.now())
    nodes.logChanges(changes)
    for (const nodeId of probe) {
      const address = nodes.addressOf(nodeId)
      if (address === null) continue
      membership.checkRemoval(address, detector.view.self.heartbeat)
      this.send(nodeId, address)
    }
    void this.search()
    const isCutOff = !view.hasAnyQuorum()
    if (isCutOff === this.isCutOff) return
    this.isCutOff = isCutOff
    if (isCutOff) node.log.warn('cut off: this node reaches no quorum of any shard')
    else node.log.info('reaches a quorum again')
  }

  /**
   * A member that does not answer may have a new address, or this node has one that the others don't know. So heartbeats go
   * to the seeds and to the addresses behind the cluster's DNS name: each that answers names itself and its address.
   */
  async search(): Promise<void> {
    const { node, controller, detector, nodes, membership } = this.options
    if (this.isSearching || !detector.isMemberMissing) return
    this.isSearching = true
    const addresses = new Set(await membership.findSeeds())
    this.isSearching = false
    // Nodes may have exchanged addresses: another one may answer at the missing node's.
    for (const { peerAddress } of controller.register?.nodes ?? []) addresses.add(peerAddress)
    for (const { nodeId, state } of detector.view.otherMembers())
      if (!isSuspected(state)) addresses.delete(nodes.addressOf(nodeId) ?? '')
    addresses.delete(node.peerAddress)
    const left = [...addresses]
    for (let asked = 0; asked < addressesAskedMax && left.length > 0; asked++) {
      const [address] = left.splice(node.random.below(left.length), 1)
      this.exchange(address!).then(
        answer => this.receive(answer),
        () => {},
      )
    }
  }

  private exchange(address: string): Promise<Heartbeat> {
    const { peers, heartbeatIntervalMs } = this.options.node
    return peers.heartbeat(address, this.heartbeat(), heartbeatIntervalMs * 2)
  }

  private send(nodeId: string, address: string): void {
    const { detector } = this.options
    this.exchange(address).then(
      answer => {
        // Another node may have this address now, or one of this name that has lost its directory: the member is gone.
        const [sender] = answer.view
        const { storeId } = detector.view.member(nodeId) ?? {}
        detector.noteCall(nodeId, sender?.nodeId === nodeId && sender.storeId === storeId)
        this.receive(answer)
      },
      () => detector.noteCall(nodeId, false),
    )
  }

  sendToAll(): void {
    const { nodes } = this.options
    for (const nodeId of nodes.others) {
      const address = nodes.addressOf(nodeId)
      if (address !== null) this.send(nodeId, address)
    }
  }

  /** Tells all nodes that this one stops. The next round of gossip would come too late for some. */
  announceStop(): void {
    const { detector, nodes } = this.options
    nodes.logChanges(detector.update({ isStopping: true }))
    detector.view.beat()
    this.sendToAll()
  }

  heartbeat(): Heartbeat {
    const { node, detector, membership, clusterClock, processGuard } = this.options
    return {
      // Nodes of every release respond to a heartbeat without a cluster ID but do not merge it.
      clusterId: processGuard.mayAnnounce ? (membership.clusterId ?? '') : '',
      view: detector.payload(),
      wallMs: node.clock.wall(),
      clusterMs: clusterClock.greetingMs,
    }
  }

  receive({ clusterId, view, wallMs, clusterMs }: Heartbeat): void {
    const { node, detector, nodes, membership, clusterClock, processGuard } = this.options
    const sender = view[0]
    processGuard.observe(view, clusterId === membership.clusterId)
    if (sender === undefined || clusterId === '' || clusterId !== membership.clusterId) return
    if (wallMs > 0 && detector.view.member(sender.nodeId)?.storeId === sender.storeId)
      clusterClock.receive(sender.nodeId, wallMs, clusterMs)
    const changes = detector.receive(view, node.clock.now())
    nodes.logChanges(changes)
    // Without a current register the sender is the way to one.
    if (this.isRegisterStale() && sender.nodeId !== node.nodeId) nodes.note([sender])
    for (const change of changes) {
      const isMoved = change.kind === 'address' && change.nodeId !== node.nodeId
      const address = isMoved ? nodes.addressOf(change.nodeId) : null
      // It may not know this node's address, nor the cluster's time.
      if (address !== null) this.send(change.nodeId, address)
    }
  }

  /** Whether this node's copy of the register may lack members: it knows no leader of the meta shard, or one that the copy lacks. */
  isRegisterStale(): boolean {
    const { controller, host } = this.options
    const { register } = controller
    const leader = host.group(metaGroup)?.leaderNode ?? null
    return register === null || leader === null || !register.nodes.some(node => node.nodeId === leader)
  }

  private accidents(): Pick<MemberDetails, 'duplicateAddress' | 'divergedReplicas'> {
    const { node, host, processGuard } = this.options
    const unsaved = [...host.all()].filter(replica => replica.isDiverged).length
    return {
      duplicateAddress: processGuard.duplicateAddress ?? '',
      divergedReplicas: unsaved + node.quarantine.count(),
    }
  }

  private leads(): Leadership[] {
    const leads: Leadership[] = []
    for (const replica of this.options.host.all())
      if (replica.isLeader && replica.group !== metaGroup)
        leads.push({ shard: replica.group, term: replica.raft.term })
    return leads.sort((a, b) => a.shard - b.shard)
  }

  private load(): Load {
    const { host, node } = this.options
    const replicas = [...host.all()].filter(replica => replica.group !== metaGroup)
    return {
      replicas: replicas.length,
      leaders: replicas.filter(replica => replica.isLeader).length,
      storedBytes: node.storedBytes(),
      freeBytes: node.disk?.freeBytes ?? 0,
      operationsPerSecond: 0,
    }
  }
}
