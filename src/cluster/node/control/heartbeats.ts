import type { Detector } from '../../../core/gossip/detector.ts'
import {
  failuresMax,
  isMissing,
  type Leadership,
  type Load,
  lagsMax,
  leadsMax,
  type OverdueLocks,
  textCharsMax,
} from '../../../core/gossip/member.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { Host } from '../../shard/loop/host.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component, every, type Part } from '../part.ts'
import type { Heartbeat } from '../ports.ts'
import { ledReplicas } from '../require.ts'
import type { LeaderWaits } from '../routing/leader-waits.ts'
import type { ClusterClock } from './cluster-clock.ts'
import type { Controller } from './controller.ts'
import type { Gathering } from './gathering.ts'
import type { LoadMeter } from './load-meter.ts'
import type { Membership } from './membership.ts'
import { MoveMeter } from './move-meter.ts'
import type { MovePace } from './move-pace.ts'
import type { NodeTable } from './node-table.ts'
import type { ProcessGuard } from './process-guard.ts'
import type { Reachability } from './reachability.ts'
import type { SizeSurvey } from './size-survey.ts'
import type { ClusterView } from './status.ts'
import { StuckReplicas } from './stuck-replicas.ts'

/** The maximum number of addresses to try per gossip round while a member is missing. */
const searchAddressesMax = 4
/** New leaders are announced together after this long, because their elections usually end in consecutive turns. */
const announceMs = 10

/** What gossip reports about the components that serve clients. */
export interface Usage {
  /** The calls and reads of records that this node has served since it started. */
  operations(): number
  overdueLocks(): readonly OverdueLocks[]
  /** See `MemberDetails`. Null stands for work that succeeds. */
  failures(): readonly (string | null)[]
}

interface HeartbeatsOptions extends Usage {
  readonly node: NodeOptions
  readonly host: Host
  readonly controller: Controller
  readonly detector: Detector
  readonly nodes: NodeTable
  readonly membership: Membership
  readonly processGuard: ProcessGuard
  readonly clusterClock: ClusterClock
  readonly view: ClusterView
  readonly pace: MovePace
  readonly reachability: Reachability
  readonly leaderWaits: LeaderWaits
  readonly sizes: SizeSurvey
  readonly loadMeter: LoadMeter
  readonly gathering: Gathering
}

/**
 * Heartbeats between nodes. A heartbeat carries the sender's view of all members (gossip) and its clocks, and the
 * response carries the receiver's. While a member is missing, heartbeats also go to addresses to which it may have
 * moved.
 */
export class Heartbeats extends Component<HeartbeatsOptions> implements Part {
  readonly periodic = [every(this.options.node.heartbeatIntervalMs, () => this.tick())]
  private readonly moveMeter = new MoveMeter(this.options)
  private readonly stuck = new StuckReplicas()
  private isSearching = false
  private isAnnouncementDue = false
  /** The tick in which `probe` last sent heartbeats to all quiet members. */
  private probedAllTick = -1
  /** The count of `Usage.operations` in the last round. */
  private operations = 0
  /** Whether this node reached no quorum of any shard in the last round. */
  isPartitioned = false

  /** Runs one round of gossip. */
  tick(): void {
    const { node, host, detector, nodes, membership, view, reachability, processGuard } = this.options
    const unsaved = [...host.all()].filter(replica => replica.isDiverged).length
    const disk = nodes.diskOf(node.nodeId)
    const rules = node.rules?.() ?? ''
    const tls = node.certificateExpiresMs && { certificateExpiresMs: node.certificateExpiresMs() }
    nodes.logChanges(
      detector.update({
        load: this.load(),
        leads: this.leads(),
        disk,
        rules,
        hasQuietClients: node.hasQuietClients?.() ?? false,
        overdueLocks: this.options.overdueLocks(),
        failures: this.options
          .failures()
          .flatMap(each => each?.slice(0, textCharsMax) ?? [])
          .slice(0, failuresMax),
        stuckGroups: this.stuck.find(host.all(), node.clock.now()).slice(0, leadsMax),
        lags: host.catchUp.lags.slice(0, lagsMax),
        moves: this.moveMeter.measure(this.options.controller.plan()?.moves ?? []),
        pace: this.options.pace.report(),
        work: this.options.loadMeter.summary(),
        ...this.options.gathering.report(),
        ...tls,
        duplicateAddress: processGuard.duplicateAddress ?? '',
        failedReloads: node.failedReloads?.().join(', ') ?? '',
        divergedReplicas: unsaved + node.quarantine.count(),
      }),
    )
    view.checkLeaders()
    const { probe, changes } = detector.tick(node.clock.now())
    nodes.logChanges(changes)
    // In a large cluster, a peer would otherwise stay unreachable until gossip happens to choose it again.
    const doubted = nodes.others.filter(
      each => (reachability.isInDoubt(each) || reachability.hasMissed(each)) && detector.isResponsive(each),
    )
    for (const nodeId of new Set([...probe, ...doubted])) {
      const address = nodes.lastAddressOf(nodeId)
      if (address === null) continue
      membership.checkRemoval(address, detector.view.self.heartbeat)
      this.send(nodeId, address)
    }
    void this.search()
    const isPartitioned = !view.hasAnyQuorum()
    if (isPartitioned === this.isPartitioned) return
    this.isPartitioned = isPartitioned
    if (isPartitioned) node.log.warn('cut off: this node cannot reach a quorum of any shard')
    else node.log.info('this node can reach a quorum again')
  }

  /**
   * Looks for missing members. A silent member may have a new address, or may not know this node's new one. Heartbeats
   * therefore go to the seeds and to the addresses behind the cluster's DNS name, and each response identifies its
   * sender.
   */
  async search(): Promise<void> {
    const { node, controller, detector, nodes, membership } = this.options
    if (this.isSearching || !detector.isMemberMissing) return
    this.isSearching = true
    const addresses = new Set(await membership.findSeeds())
    this.isSearching = false
    // Nodes may have swapped addresses, so another member may respond at the missing node's address.
    // The metadata also lists every former member, whose address may belong to anyone by now.
    for (const { peerAddress, state } of controller.metadata?.nodes ?? [])
      if (state !== 'left') addresses.add(peerAddress)
    for (const member of detector.view.otherMembers())
      if (!isMissing(member)) addresses.delete(nodes.addressOf(member.nodeId) ?? '')
    addresses.delete(node.peerAddress)
    const left = [...addresses]
    for (let tried = 0; tried < searchAddressesMax && left.length > 0; tried++) {
      const [address] = left.splice(node.random.below(left.length), 1)
      void this.exchange(address!)
    }
  }

  /** Without `nodeId`, any member may respond. Resolves with the member that has responded, or with null if none has. */
  private exchange(address: string, nodeId?: string): Promise<string | null> {
    const { node, detector, nodes, reachability } = this.options
    // Missed heartbeats count against a quorum (status.ts), so the timeout is as long as Raft's, however short the interval is.
    const timeoutMs = 2 * Math.max(node.heartbeatIntervalMs, node.raft.electionTicks * node.tickMs)
    const sentMs = node.clock.now()
    return node.peers.heartbeat(address, this.heartbeat(), timeoutMs, nodeId).then(
      response => {
        this.receive(response)
        const [sender] = response.view
        // A node of another cluster, or a member with a new directory, may have a member's ID.
        if (sender === undefined || sender.storeId !== detector.view.member(sender.nodeId)?.storeId)
          return null
        nodes.noteResponse(sender.nodeId, address)
        this.options.gathering.noteRoundTrip(sender.nodeId, node.clock.now() - sentMs)
        if (nodes.addressOf(sender.nodeId) === address) reachability.responded(sender.nodeId)
        return sender.nodeId
      },
      () => null,
    )
  }

  private send(nodeId: string, address: string): void {
    const { detector, nodes, reachability } = this.options
    const missed = reachability.called(nodeId)
    void this.exchange(address, nodeId).then(responder => {
      detector.noteCall(nodeId, responder === nodeId)
      if (responder === nodeId || !missed()) return
      // The fault may be this node's own, and gossip can take many rounds to choose each of the other peers.
      this.sendTo(nodes.others.filter(each => !reachability.hasMissed(each)))
    })
  }

  sendToAll(): void {
    this.sendTo(this.options.nodes.others)
  }

  private sendTo(nodeIds: Iterable<string>): void {
    for (const nodeId of nodeIds) {
      const address = this.options.nodes.lastAddressOf(nodeId)
      if (address !== null) this.send(nodeId, address)
    }
  }

  /**
   * Handles a change of leader that cannot wait for the next round. If a replica has lost its leader, the node checks whether it can reach
   * the other members. A new leader announces itself, because Raft does not notify the nodes that have no replica or are losing theirs.
   */
  leaderChanged({ group, isLeader, leaderNode, configuration }: Replica): void {
    const { node, nodes, reachability } = this.options
    const isMember = (nodeId: string) => configuration.members.some(member => member.node === nodeId)
    if (leaderNode === null)
      this.sendTo(nodes.others.filter(each => isMember(each) && reachability.isQuiet(each)))
    if (!isLeader || group === metaGroup || this.isAnnouncementDue || nodes.others.length === 0) return
    this.isAnnouncementDue = true
    node.clock.after(announceMs, () => this.announceLeads())
  }

  /** Checks whether a node that is slow to respond can be reached. If it stays silent, checks the other nodes too. */
  probe(nodeId: string): void {
    const { host, nodes, reachability } = this.options
    if (reachability.isQuiet(nodeId)) this.sendTo([nodeId])
    if (!reachability.isLate(nodeId) || this.probedAllTick === host.ticks) return
    this.probedAllTick = host.ticks
    this.sendTo(nodes.others.filter(each => reachability.isQuiet(each)))
  }

  /** Called when the local metadata has changed. The leaders that gossip names under another shard count stop counting at once. */
  registered(): void {
    const { host, detector, nodes } = this.options
    const { shardEpoch } = host.replicas
    if (shardEpoch === (detector.view.self.shardEpoch ?? 0)) return
    nodes.logChanges(detector.update({ shardEpoch, leads: this.leads(), lags: [], overdueLocks: [] }))
    if (this.leads().length > 0) this.announceLeads()
  }

  private announceLeads(): void {
    const { host, detector, nodes, reachability } = this.options
    this.isAnnouncementDue = false
    if (host.isStopped) return
    nodes.logChanges(detector.update({ leads: this.leads() }))
    detector.view.beat()
    // A failed call costs more than a successful one, and the elections need the time.
    this.sendTo(nodes.others.filter(each => !reachability.isUnreachable(each)))
  }

  /** Notifies all nodes that this one is stopping. The next gossip round would be too late for some of them. */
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
      clusterMs: clusterClock.heartbeatTimeMs,
    }
  }

  receive(heartbeat: Heartbeat): void {
    const { clusterId, view, wallMs, clusterMs } = heartbeat
    const { node, detector, nodes, membership, clusterClock, processGuard, reachability } = this.options
    const sender = view[0]
    membership.observe(heartbeat)
    processGuard.observe(view, clusterId === membership.clusterId)
    if (sender === undefined || clusterId === '' || clusterId !== membership.clusterId) return
    const known = detector.view.member(sender.nodeId)
    if (known?.storeId === sender.storeId) {
      if (wallMs > 0) clusterClock.receive(sender.nodeId, wallMs, clusterMs)
      reachability.heard(sender.nodeId)
      // A node that has restarted may soon lead, and its followers must then be able to reach it.
      if (sender.incarnation > known.incarnation) {
        node.peers.redial?.(sender.nodeId)
        reachability.responded(sender.nodeId)
      }
    }
    const elected = sender.leads.filter(
      ({ shard, term }) => term > (detector.view.leaderHint(shard)?.term ?? 0),
    )
    const changes = detector.receive(view, node.clock.now())
    for (const { shard } of elected) this.options.leaderWaits.changed(shard)
    nodes.logChanges(changes)
    nodes.noteMemory()
    // If the local metadata is stale, the sender's address may be the only way to update it.
    if (this.isMetadataStale() && sender.nodeId !== node.nodeId) nodes.note([sender])
    const moved = changes.filter(({ kind, nodeId }) => kind === 'address' && nodeId !== node.nodeId)
    // The node that moved may know neither this node's address nor the cluster time.
    this.sendTo(moved.map(({ nodeId }) => nodeId))
  }

  /** Whether the local metadata may lack members, because the meta leader is unknown or is not listed in it. */
  isMetadataStale(): boolean {
    const { controller, host } = this.options
    const { metadata } = controller
    const leader = host.group(metaGroup)?.leaderNode ?? null
    return metadata === null || leader === null || !metadata.nodes.some(node => node.nodeId === leader)
  }

  private leads(): Leadership[] {
    const leads = ledReplicas(this.options.host).map(({ group, raft }) => ({ shard: group, term: raft.term }))
    return leads.sort((a, b) => a.shard - b.shard)
  }

  private load(): Load {
    const { host, node } = this.options
    const { replicas, storedBytes } = this.options.sizes.stored()
    const before = this.operations
    this.operations = this.options.operations()
    return {
      replicas,
      leaders: ledReplicas(host).length,
      storedBytes,
      freeBytes: node.disk?.freeBytes ?? 0,
      operationsPerSecond: Math.round((1_000 * (this.operations - before)) / node.heartbeatIntervalMs),
    }
  }
}
