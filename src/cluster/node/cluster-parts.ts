import { Intervals } from '../../base/lib/intervals.ts'
import { thisRelease } from '../../core/commands/machine/release.ts'
import { Detector, defaultSettings } from '../../core/gossip/detector.ts'
import { metaCommands } from '../../core/metadata/commands.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import { Host } from '../shard/loop/host.ts'
import type { Replica } from '../shard/replica/replica.ts'
import { Archives } from './archive/archives.ts'
import { ClusterClock } from './control/cluster-clock.ts'
import { Controller } from './control/controller.ts'
import { Heartbeats } from './control/heartbeats.ts'
import { LoadMeter } from './control/load-meter.ts'
import { Membership } from './control/membership.ts'
import { MetaRequests } from './control/meta-requests.ts'
import { MovePace } from './control/move-pace.ts'
import { NodeTable } from './control/node-table.ts'
import { ProcessGuard } from './control/process-guard.ts'
import { Reachability } from './control/reachability.ts'
import { SizeSurvey } from './control/size-survey.ts'
import { ClusterView } from './control/status.ts'
import { Verifier } from './control/verifier.ts'
import { EventLog } from './event-log/event-log.ts'
import { Observer } from './event-log/observer.ts'
import { replicaEvent } from './event-log/replica-events.ts'
import { SilentLeaders } from './event-log/silent-leaders.ts'
import type { NodeOptions } from './node-options.ts'
import type { Pauses } from './pauses.ts'
import { callPeer } from './peer-methods.ts'
import type { WrongNode } from './ports.ts'
import { SubscriberDirectory } from './pubsub/subscriber-directory.ts'
import { requireAddress } from './require.ts'
import type { NodeContext } from './routing/context.ts'
import { LeaderWaits } from './routing/leader-waits.ts'
import { SessionPressure } from './session-pressure.ts'
import { Ticker } from './ticker.ts'
import type { Resolver } from './transactions/resolver.ts'

/** The longest time for which an idle node delays its periodic tasks (ticker.ts). */
const restMsMax = 250
const requestTimeoutMs = 3_000

/**
 * Creates and connects the components that make a node a member of its cluster: gossip, the metadata, the event log and the
 * replicas. The constructor calls none of the abstract methods, because the subclasses do not exist yet.
 */
export abstract class ClusterParts {
  readonly nodeId: string
  readonly host: Host
  readonly controller: Controller
  readonly detector: Detector
  readonly eventLog: EventLog
  readonly archives: Archives
  readonly subscribers: SubscriberDirectory
  protected readonly observer: Observer
  protected readonly silentLeaders: SilentLeaders
  /** They run from `start` until the node stops. */
  readonly intervals: Intervals
  readonly options: NodeOptions
  readonly nodes: NodeTable
  protected readonly view: ClusterView
  protected readonly reachability: Reachability
  protected readonly leaderWaits: LeaderWaits
  readonly membership: Membership
  protected readonly heartbeats: Heartbeats
  readonly metaRequests: MetaRequests
  readonly pauses: Pauses
  readonly pace: MovePace
  readonly sizes: SizeSurvey
  readonly loadMeter: LoadMeter
  readonly verifier: Verifier
  protected readonly sessionPressure: SessionPressure
  protected readonly clusterClock: ClusterClock
  protected readonly ticker: Ticker
  /** Former leaders whose writes wait to learn from the next leader whether they have committed. */
  private readonly deposed = new Set<Replica>()
  protected isStopping = false
  protected isReady = false
  readonly processGuard: ProcessGuard
  protected readonly context: NodeContext

  constructor(options: NodeOptions) {
    this.options = options
    this.nodeId = options.nodeId
    this.intervals = new Intervals(options.clock)
    const { clock, random, peers, log, nodeId } = options
    const { commands, level } = options.release ?? thisRelease
    const self = {
      nodeId,
      storeId: options.storeId,
      peerAddress: options.peerAddress,
      clientAddress: options.clientAddress,
      zone: options.zone,
      ...(options.redisClusterPort ? { redisClusterPort: options.redisClusterPort } : {}),
      ...(options.backups && { backups: options.backups }),
      ...(level > (options.featureLevelMax ?? level) ? { releaseLevel: level } : {}),
      ...(options.version === undefined ? {} : { version: options.version }),
      ...(options.memoryBytes === undefined ? {} : { memoryBytes: options.memoryBytes }),
      incarnation: options.startCount,
    }
    const gossip = defaultSettings(options.heartbeatIntervalMs, options.gossipPeerCount)
    this.detector = new Detector(self, gossip, random, clock.now())
    const nodes = new NodeTable(
      options,
      this.detector,
      () => this.controller.metadata,
      () => this.host.isDiskHung,
    )
    this.nodes = nodes
    const { electionTicks } = options.raft
    this.reachability = new Reachability({ ticks: () => this.host.ticks, electionTicks })
    this.leaderWaits = new LeaderWaits(clock)
    this.clusterClock = new ClusterClock({
      nodeId,
      clock,
      log,
      stampedMs: () => this.host.stampedMs,
      hasOthers: () => nodes.others.length > 0,
      ...(options.clockMemory === undefined ? {} : { memory: options.clockMemory }),
    })
    this.eventLog = new EventLog({
      nodeId,
      startCount: options.startCount,
      version: options.version ?? '',
      clock,
      log,
      store: options.eventBacklog,
      timeMs: () => this.clusterClock.timeMs,
      level: () => this.controller.metadata?.level ?? 1,
      rows: key => this.controller.row(key),
      hasLeader: () => {
        const leader = this.host.group(metaGroup)?.leaderNode ?? null
        return leader !== null && !this.reachability.isUnreachable(leader) && this.view.hasQuorum(metaGroup)
      },
      send: reports => this.controller.execute('META.EVENTS', { reports }),
    })
    this.observer = new Observer({
      node: options,
      events: this.eventLog,
      detector: this.detector,
      metadata: () => this.controller.metadata,
      disk: () => nodes.diskOf(nodeId),
      hasQuorum: group => this.view.hasQuorum(group),
    })
    this.silentLeaders = new SilentLeaders({
      node: options,
      events: this.eventLog,
      leadsOf: node => this.detector.view.member(node)?.leads ?? [],
      leaderOf: shard => this.view.leaderOf(shard),
      downCause: node => this.observer.downCause(node),
    })
    this.pace = new MovePace({
      view: this.detector.view,
      metadata: () => this.controller.metadata,
      plan: () => this.controller.plan(),
      downloads: () => this.host.snapshotReceiver.stages,
    })
    this.ticker = new Ticker({
      clock,
      tickMs: options.tickMs,
      intervals: this.intervals,
      // A rest must not delay gossip or sweeps by more than a fraction of their interval.
      restMsMax: Math.min(restMsMax, options.heartbeatIntervalMs / 4, options.cleanupIntervalMs / 4),
      host: () => this.host,
      hasWork: () => this.hasCalls() || this.controller.hasOpenWork,
      onTick: (nowMs, lateMs) => this.pace.own.sample(nowMs, lateMs, this.host.syncMs),
      onPause: ms => this.isReady && this.observer.paused(ms),
    })
    this.pauses = this.ticker.pauses
    this.metaRequests = new MetaRequests({
      clock,
      random,
      pauses: this.pauses,
      timeoutMsMax: options.messageTimeoutMs,
      timeMs: () => this.clusterClock.timeMs,
      metadata: () => this.controller.metadata,
      send: (command, request, once) => this.controller.execute(command, request, 0, once),
    })
    this.subscribers = new SubscriberDirectory({
      clock,
      random,
      peers,
      others: () => nodes.liveAddresses,
      level: () => this.controller.metadata?.level ?? 1,
    })
    const subscribers = this.subscribers.counts
    const { memory } = options
    const host = new Host({
      nodeId,
      journal: options.journal,
      state: options.state,
      outbox: peers,
      clock,
      random,
      log,
      raft: options.raft,
      timeoutMsMax: options.messageTimeoutMs,
      tickMs: options.tickMs,
      ...(options.hostLimits === undefined ? {} : { limits: options.hostLimits }),
      uncommittedBytesMax: memory?.uncommittedBytes,
      memtablesBytesMax: memory?.memtablesBytes,
      longRunner: options.scriptThreads,
      subscribers,
      schedule: options.schedule,
      ticker: this.ticker,
      tableOf: group => (group === metaGroup ? metaCommands : commands),
      clusterMs: voters => this.clusterClock.nowMs(voters),
      level: () => this.controller.metadata?.level ?? 1,
      fetch: async (node, request) =>
        peers.fetchChunk(requireAddress(node, nodes.addressOf(node)), request, requestTimeoutMs * 3),
      fetchBytesPerSecond: options.rebalanceBytesPerSecond,
      pace: this.pace,
      // The metadata is small, and the node serves nothing until it has arrived.
      isHurried: group => group === metaGroup || this.view.isHurried(group),
      hasMetadata: () => this.controller.metadata !== null,
      reportFailure: (node, group, receiver) => this.reportFailure(node, group, receiver),
      freeSpace: {
        isFull: () => options.disk?.state === 'full',
        freeBytes: () => options.disk?.freeBytes ?? Number.POSITIVE_INFINITY,
        isNearlyFull: node => nodes.isDiskFull(node),
        isExhausted: node => nodes.isDiskExhausted(node),
        freeBytesOf: node => nodes.freeBytesOf(node),
        isAbsent: (group, replica, node) =>
          nodes.isDown(node) ||
          nodes.diskOf(node) === 'hung' ||
          this.controller.metadata?.shards.get(group)?.unfit.includes(replica) === true,
        isOfUsers: group => group !== metaGroup,
      },
      archivedIndex: group => this.archives.archivedIndex(group),
      onFatal: error => this.fail(error),
      onNotice: notice =>
        notice.kind === 'election'
          ? this.silentLeaders.elected(notice)
          : this.eventLog.note(replicaEvent(nodeId, notice)),
      onLeader: replica => {
        this.leaderWaits.changed(replica.group)
        if (replica.leaderNode === null) this.leaderWaits.noteUnknown(replica.group)
        this.heartbeats.leaderChanged(replica)
        if (replica.leaderNode === null && replica.writes.isWaiting) this.deposed.add(replica)
      },
      onProgress: replicas => {
        for (const replica of replicas) {
          if (replica.group === metaGroup) this.controller.refresh()
          else this.progressed(replica)
        }
      },
    })
    this.host = host
    const context: NodeContext = {
      nodeId,
      host,
      peers,
      clock,
      random,
      log,
      commands,
      hash64: options.hash64,
      subscribers,
      writeMebibytes: () => nodes.writeMebibytes,
      metadata: () => this.controller.metadata,
      shardCount: () => this.controller.metadata?.settings.shardCount ?? null,
      meta: (command, request) => this.metaRequests.execute(command, request),
      decide: (session, plan) => this.metaRequests.decide(session, plan),
      candidates: shard => this.view.candidates(shard),
      leaderOf: shard => this.view.leaderOf(shard)?.nodeId ?? null,
      isDown: node => nodes.isDown(node),
      isSilent: node => !this.detector.isResponsive(node) || this.reachability.isUnreachable(node),
      addressOf: node => nodes.addressOf(node),
      clientAddressOf: node => nodes.clientAddressOf(node),
      timeMs: () => this.clusterClock.timeMs,
      timeoutMsMax: options.messageTimeoutMs,
    }
    this.context = context
    this.archives = new Archives(context, options.journal)
    this.loadMeter = new LoadMeter({
      clock,
      replicas: () => host.all(),
      forwarded: () => this.forwarded(),
      otherUs: () => this.otherUs(),
      limitPercent: options.cpuLimitPercent,
    })
    this.sizes = new SizeSurvey({
      ...context,
      bytesMin: options.sizedBytesMin ?? Number.POSITIVE_INFINITY,
      isSlowStart: () => this.controller.slowStart.isActive,
      isLost: node => nodes.isLost(node),
      spareBytes: () => options.spareBytes?.() ?? null,
      fullestBytes: () => Math.max(...this.detector.view.records().map(({ load }) => load.storedBytes)),
      loadMin: options.busyLoadMin ?? Number.POSITIVE_INFINITY,
      bytesPerSecondMax: options.rebalanceBytesPerSecond,
      loadMeter: this.loadMeter,
      busiestPercent: () => Math.max(...this.detector.view.records().map(({ work }) => work?.percent ?? 0)),
      record: (command, request) => this.controller.execute(command, request),
    })
    this.controller = new Controller({
      ...context,
      isLost: node => nodes.isLost(node),
      isFull: node => nodes.isDiskFull(node),
      isStopping: node => this.detector.view.member(node)?.isStopping === true,
      isDiskUnusable: node => ['full', 'hung'].includes(nodes.diskOf(node)),
      movesMax: options.rebalanceMovesMax,
      yieldsToClients: () => this.pace.yieldsToClients,
      quarantine: options.quarantine,
      members: () => nodes.known,
      delaysRemoval: (leader, operation) => this.archives.delaysRemoval(leader, operation),
      measureForJoin: () => this.sizes.measureFor('join'),
      measureForLeave: () => this.sizes.measureFor('leave'),
      onMetadata: metadata => this.onMetadata(metadata),
      onEvent: event => this.eventLog.note(event),
    })
    this.processGuard = new ProcessGuard({
      node: options,
      detector: this.detector,
      metadata: () => this.controller.metadata,
      onAdmitted: () => {
        if (this.isStopping) return
        this.heartbeats.sendToAll()
        void this.heartbeats.search()
        if (this.isReady) void this.membership.announce()
      },
      onFatal: error => this.fail(error),
    })
    this.membership = new Membership({
      mayAnnounce: () => this.processGuard.mayAnnounce,
      node: options,
      host,
      controller: this.controller,
      isStopping: () => this.isStopping,
      addresses: () => nodes.known.flatMap(node => nodes.addressOf(node) ?? []),
      onMembers: members => nodes.note(members),
      onLeft: () => this.left(),
      onFatal: error => this.fail(error),
    })
    this.verifier = new Verifier({ ...context, intervalMs: options.verifyIntervalMs })
    this.sessionPressure = new SessionPressure({
      leaders: () => [...host.all()].filter(replica => replica.isLeader),
      level: () => this.controller.metadata?.level ?? 1,
      log,
    })
    this.view = new ClusterView(
      host,
      this.controller,
      this.detector,
      clock,
      this.clusterClock,
      this.pace,
      this.reachability,
    )
    this.heartbeats = new Heartbeats({
      processGuard: this.processGuard,
      node: options,
      host,
      controller: this.controller,
      detector: this.detector,
      nodes,
      membership: this.membership,
      clusterClock: this.clusterClock,
      view: this.view,
      pace: this.pace,
      reachability: this.reachability,
      onLeader: shard => this.leaderWaits.changed(shard),
      operations: () => this.operations(),
      loadMeter: this.loadMeter,
      stored: () => this.sizes.stored(),
      overdueLocks: () => this.overdueLocks(),
    })
    peers.onRefused(node => {
      host.elections.noteDead(node)
      this.reachability.refused(node)
      this.observer.refused(node)
    })
    peers.onWrongNode?.(wrong => this.reachedWrongNode(wrong))
  }

  protected abstract fail(error: Error): void
  protected abstract left(): void
  protected abstract onMetadata(metadata: ClusterMetadata): void
  /** Called when a replica of a data shard has made progress. */
  protected abstract progressed(replica: Replica): void
  protected abstract hasCalls(): boolean
  protected abstract operations(): number
  protected abstract forwarded(): number
  protected abstract otherUs(): number
  protected abstract overdueLocks(): ReturnType<Resolver['overdueLocks']>

  /** A node that is cut off cannot learn the outcome of its writes, so their callers should not wait for it. */
  protected reviewDeposed(): void {
    for (const replica of this.deposed) {
      const { group, writes, leaderNode } = replica
      if (leaderNode !== null || !writes.isWaiting || this.host.group(group) !== replica)
        this.deposed.delete(replica)
      else if (!this.view.hasQuorum(group))
        writes.abandonUpTo(Number.POSITIVE_INFINITY, `this node has lost the quorum of shard ${group}`)
    }
  }

  private reachedWrongNode(wrong: WrongNode): void {
    // The member may have announced a new address since the call was sent.
    if (this.nodes.lastAddressOf(wrong.node) !== wrong.address) return
    this.reachability.misdirected(wrong.node)
    this.observer.reachedWrongNode(wrong)
  }

  private reportFailure(node: string, group: number, receiver: number): void {
    const address = this.nodes.addressOf(node)
    if (address === null) return
    callPeer(this.options.peers, address, 'snapshot-failed', { group, receiver }, requestTimeoutMs).catch(
      () => {
        // The sender also notices when its snapshot is no longer being read.
      },
    )
  }
}
