/**
 * Creates and connects the components that make a node a member of its cluster: gossip, the metadata, the event log and the
 * replicas. They depend on each other in cycles, so a component reaches those created after it through callbacks, which
 * no constructor may call.
 */

import { Intervals } from '../../base/lib/intervals.ts'
import { thisRelease } from '../../core/commands/machine/release.ts'
import { Detector, defaultSettings } from '../../core/gossip/detector.ts'
import { metaCommands } from '../../core/metadata/commands.ts'
import { levelIn } from '../../core/metadata/feature-level.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import { Host } from '../shard/loop/host.ts'
import type { Replica } from '../shard/replica/replica.ts'
import { Archives } from './archive/archives.ts'
import { ClusterClock } from './control/cluster-clock.ts'
import { Controller } from './control/controller.ts'
import { Gathering } from './control/gathering.ts'
import { Heartbeats, type Usage } from './control/heartbeats.ts'
import { LoadMeter, type LoadMeterOptions } from './control/load-meter.ts'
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
import { callNode } from './peer-methods.ts'
import { SubscriberDirectory } from './pubsub/subscriber-directory.ts'
import { ReplicaUpkeep } from './replica-upkeep.ts'
import { requireAddress } from './require.ts'
import type { NodeContext } from './routing/context.ts'
import { LeaderWaits } from './routing/leader-waits.ts'
import { SessionPressure } from './session-pressure.ts'
import { Ticker } from './ticker.ts'

/** The longest time for which an idle node delays its periodic tasks (ticker.ts). */
const restMsMax = 250
const requestTimeoutMs = 3_000

/** How the components that serve clients learn of changes, and report what they are doing. */
export interface NodeHooks extends Usage, Pick<LoadMeterOptions, 'forwarded' | 'otherUs'> {
  onFatal(error: Error): void
  onLeft(): void
  onMetadata(metadata: ClusterMetadata): void
  /** Called when a replica of a data shard has made progress. */
  onProgress(replica: Replica): void
  /** Called when a parent has applied its last entry. */
  onSplit(): void
  hasCalls(): boolean
}

export type ClusterParts = Readonly<ReturnType<typeof createClusterParts>>

export function createClusterParts(options: NodeOptions, hooks: NodeHooks) {
  const { clock, random, peers, log, nodeId, memory } = options
  const { level, commands } = options.release ?? thisRelease
  const phase = { isReady: false, isStopping: false }
  /** These tasks run from `start` until the node stops. */
  const intervals = new Intervals(clock)

  // What this node knows about the others.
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
    ...(options.busyLoadMin !== undefined && { startedMs: Math.max(0, Math.floor(clock.wall())) }),
    incarnation: options.startCount,
  }
  const gossip = defaultSettings(options.heartbeatIntervalMs, options.gossipPeerCount)
  const detector = new Detector(self, gossip, random, clock.now())
  const metadata = (): ClusterMetadata | null => controller.metadata
  const nodes: NodeTable = new NodeTable(options, detector, metadata, () => host.isDiskHung)
  const { electionTicks } = options.raft
  const reachability: Reachability = new Reachability({ ticks: () => host.ticks, electionTicks })
  const others = () => nodes.liveAddresses
  const subscribers = new SubscriberDirectory({ clock, random, peers, others })
  const shared: Omit<NodeContext, 'host'> = {
    nodeId,
    peers,
    clock,
    random,
    log,
    commands,
    hash64: options.hash64,
    subscribers: subscribers.counts,
    writeMebibytes: () => nodes.writeMebibytes,
    metadata,
    level: () => levelIn(controller.metadata),
    sharding: () => controller.sharding,
    meta: (command, request) => metaRequests.execute(command, request),
    decide: (session, plan) => metaRequests.decide(session, plan),
    candidates: shard => view.candidates(shard),
    leaderOf: shard => view.leaderOf(shard)?.nodeId ?? null,
    hasQuorum: group => view.hasQuorum(group),
    others,
    isDown: node => nodes.isDown(node),
    isLost: node => nodes.isLost(node),
    isFull: node => nodes.isDiskFull(node),
    isSilent: node => !detector.isResponsive(node) || reachability.isUnreachable(node),
    addressOf: node => nodes.addressOf(node),
    clientAddressOf: node => nodes.clientAddressOf(node),
    timeMs: () => clusterClock.timeMs,
    timeoutMsMax: options.messageTimeoutMs,
    onEvent: event => eventLog.note(event),
    onFatal: hooks.onFatal,
  }
  peers.sharding = shared.sharding

  // The clocks, the event log and the replicas.
  const leaderWaits = new LeaderWaits({ clock })
  const clusterClock: ClusterClock = new ClusterClock({
    ...shared,
    stampedMs: () => host.stampedMs,
    jumpMsMax: options.clockJumpMsMax,
    hasOthers: () => nodes.others.length > 0,
    memory: options.clockMemory,
  })
  const eventLog: EventLog = new EventLog({
    ...shared,
    startCount: options.startCount,
    version: options.version ?? '',
    store: options.eventBacklog,
    rows: key => controller.row(key),
    hasLeader: () => {
      const leader = host.group(metaGroup)?.leaderNode ?? null
      return leader !== null && !reachability.isUnreachable(leader) && view.hasQuorum(metaGroup)
    },
    send: reports => controller.execute('META.EVENTS', { reports }),
  })
  const observer = new Observer({
    ...shared,
    node: options,
    events: eventLog,
    detector,
    disk: () => nodes.diskOf(nodeId),
    isUnreachable: node => reachability.isUnreachable(node) || reachability.isOneWay(node),
  })
  const silentLeaders: SilentLeaders = new SilentLeaders({
    node: options,
    events: eventLog,
    leadsOf: node => detector.view.member(node)?.leads ?? [],
    leaderOf: shard => view.leaderOf(shard),
    downCause: node => observer.downCause(node),
  })
  const pace: MovePace = new MovePace({
    view: detector.view,
    metadata,
    plan: () => controller.plan(),
    downloads: () => host.snapshotReceiver.stages,
  })
  const ticker: Ticker = new Ticker({
    ...options,
    intervals,
    // A rest of the ticker must not delay gossip or sweeps by more than a fraction of their interval.
    restMsMax: Math.min(restMsMax, options.heartbeatIntervalMs / 4, options.cleanupIntervalMs / 4),
    host: () => host,
    hasWork: () => hooks.hasCalls() || controller.hasOpenWork,
    onTick: (nowMs, lateMs) => pace.own.sample(nowMs, lateMs, host.syncMs),
    onPause: ms => phase.isReady && observer.paused(ms),
  })
  const metaRequests: MetaRequests = new MetaRequests({
    ...shared,
    pauses: ticker.pauses,
    send: (command, request, once) => controller.execute(command, request, 0, once),
  })
  const host: Host = new Host({
    ...shared,
    shardCount: () => controller.sharding.shardCount || null,
    journal: options.journal,
    state: options.state,
    outbox: peers,
    raft: options.raft,
    tickMs: options.tickMs,
    ...(options.hostLimits === undefined ? {} : { limits: options.hostLimits }),
    uncommittedBytesMax: memory?.uncommittedBytes,
    memtablesBytesMax: memory?.memtablesBytes,
    longRunner: options.scriptThreads,
    schedule: options.schedule,
    ticker,
    tableOf: group => (group === metaGroup ? metaCommands : commands),
    clusterMs: voters => clusterClock.nowMs(voters),
    fetch: async (node, request) =>
      peers.fetchChunk(requireAddress(node, nodes.addressOf(node)), request, requestTimeoutMs * 3),
    fetchBytesPerSecond: options.rebalanceBytesPerSecond,
    pace,
    // The metadata is small, and the node serves nothing until it has arrived.
    isHurried: group => group === metaGroup || view.isHurried(group),
    successorOrder: () => gathering.order(),
    hasMetadata: () => controller.metadata !== null,
    reportFailure(node, group, receiver) {
      callNode(shared, node, 'snapshot-failed', { group, receiver }, requestTimeoutMs).catch(() => {
        // The sender also notices when its snapshot is no longer being read.
      })
    },
    freeSpace: {
      isFull: () => options.disk?.state === 'full',
      freeBytes: () => options.disk?.freeBytes ?? Number.POSITIVE_INFINITY,
      isNearlyFull: node => nodes.isDiskFull(node),
      isExhausted: node => nodes.isDiskExhausted(node),
      freeBytesOf: node => nodes.freeBytesOf(node),
      isAbsent: (group, replica, node) =>
        nodes.isDown(node) ||
        nodes.diskOf(node) === 'hung' ||
        controller.metadata?.shards.get(group)?.unfit.includes(replica) === true,
      isOfUsers: group => group !== metaGroup,
      noteCheckpoint: why => options.disk?.noteCheckpoint?.(why),
    },
    archivedIndex: replica => archives.archivedIndex(replica),
    onNotice: notice =>
      notice.kind === 'election'
        ? silentLeaders.elected(notice)
        : eventLog.note(replicaEvent(nodeId, notice)),
    onLeader: replica => {
      if (!host.replicas.isCurrent(replica)) return
      leaderWaits.changed(replica.group)
      if (replica.leaderNode === null) leaderWaits.noteUnknown(replica.group)
      heartbeats.leaderChanged(replica)
      if (replica.leaderNode === null && replica.writes.isWaiting) upkeep.deposed.add(replica)
    },
    onProgress: replicas => {
      for (const replica of replicas) {
        if (replica.group === metaGroup) controller.refresh()
        else if (host.replicas.isCurrent(replica)) hooks.onProgress(replica)
        if (replica.children !== null) hooks.onSplit()
      }
    },
  })

  // The controller of the metadata, membership, heartbeats and surveys.
  const context = { ...shared, host }
  const upkeep: ReplicaUpkeep = new ReplicaUpkeep({ ...context, sweepMs: options.cleanupIntervalMs })
  const archives: Archives = new Archives({ ...context, journal: options.journal })
  const loadMeter = new LoadMeter({
    ...hooks,
    clock,
    replicas: () => host.all(),
    limitPercent: options.cpuLimitPercent,
    speedup: options.surveySpeedup,
  })
  const gathering: Gathering = new Gathering({ ...context, node: options, detector, loadMeter })
  const base = {
    gathering,
    phase,
    detector,
    nodes,
    reachability,
    clusterClock,
    pace,
    archives,
    loadMeter,
    leaderWaits,
  }
  const control = { ...context, ...hooks, ...base, node: options }
  const sizes: SizeSurvey = new SizeSurvey({
    ...control,
    hosts: () => controller.hosts(),
    isSlowStart: () => controller.slowStart.isActive,
    record: (command, request) => controller.execute(command, request),
  })
  const controller: Controller = new Controller({
    ...control,
    isStopping: node => detector.view.member(node)?.isStopping === true,
    isDiskUnusable: node => ['full', 'hung'].includes(nodes.diskOf(node)),
    movesMax: options.rebalanceMovesMax,
    yieldsToClients: () => pace.yieldsToClients,
    quarantine: options.quarantine,
    members: () => nodes.known,
    delaysRemoval: (leader, operation) => archives.delaysRemoval(leader, operation),
    measureFor: change => sizes.measureFor(change),
  })
  const processGuard: ProcessGuard = new ProcessGuard({
    ...control,
    onAdmitted: () => {
      if (phase.isStopping) return
      heartbeats.sendToAll()
      void heartbeats.search()
      if (phase.isReady) void membership.announce()
    },
  })
  const membership: Membership = new Membership({ ...control, controller, processGuard })
  const view = new ClusterView({ ...control, controller })
  const members = { sizes, controller, processGuard, membership, view }
  const heartbeats: Heartbeats = new Heartbeats({ ...control, ...members })
  peers.onRefused(node => {
    host.elections.noteDead(node)
    reachability.refused(node)
    observer.refused(node)
  })
  peers.onWrongNode?.(wrong => {
    // The member may have announced a new address since the call was sent.
    if (nodes.lastAddressOf(wrong.node) !== wrong.address) return
    reachability.misdirected(wrong.node)
    observer.reachedWrongNode(wrong)
  })
  return {
    ...base,
    ...members,
    nodeId,
    options,
    context,
    host,
    intervals,
    upkeep,
    heartbeats,
    subscribers,
    eventLog,
    observer,
    silentLeaders,
    ticker,
    pauses: ticker.pauses,
    metaRequests,
    verifier: new Verifier({ ...context, intervalMs: options.verifyIntervalMs }),
    sessionPressure: new SessionPressure({
      ...shared,
      leaders: () => [...host.all()].filter(replica => replica.isLeader),
    }),
  }
}
