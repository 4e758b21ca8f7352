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
import { Heartbeats } from './control/heartbeats.ts'
import { LoadMeter } from './control/load-meter.ts'
import { Membership } from './control/membership.ts'
import { MetaRequests } from './control/meta-requests.ts'
import { MovePace } from './control/move-pace.ts'
import { NodeTable } from './control/node-table.ts'
import { ProcessGuard } from './control/process-guard.ts'
import { Reachability } from './control/reachability.ts'
import { isOneMachine } from './control/rebalancer.ts'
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
import { requireAddress } from './require.ts'
import type { NodeContext } from './routing/context.ts'
import { LeaderWaits } from './routing/leader-waits.ts'
import { SessionPressure } from './session-pressure.ts'
import { Ticker } from './ticker.ts'
import type { Resolver } from './transactions/resolver.ts'

/** The longest time for which an idle node delays its periodic tasks (ticker.ts). */
const restMsMax = 250
const requestTimeoutMs = 3_000

/** What the components that serve clients are doing. */
export interface Activity {
  /** Called when a replica of a data shard has made progress. */
  progressed(replica: Replica): void
  /** Called when a parent has applied its last entry. */
  split(): void
  hasCalls(): boolean
  operations(): number
  forwarded(): number
  otherUs(): number
  overdueLocks(): ReturnType<Resolver['overdueLocks']>
  /** See `MemberDetails`. Null stands for work that succeeds. */
  failures(): readonly (string | null)[]
}

export interface NodeHooks {
  fail(error: Error): void
  left(): void
  onMetadata(metadata: ClusterMetadata): void
  activity(): Activity
}

/** The components that are used by some that are created before them. */
type Later = () => {
  readonly context: NodeContext
  readonly host: Host
  readonly controller: Controller
  readonly view: ClusterView
  readonly archives: Archives
  readonly heartbeats: Heartbeats
}

type BaseParts = ReturnType<typeof createBaseParts>
export type ClusterParts = Readonly<
  BaseParts & { host: Host; context: NodeContext } & ReturnType<typeof createControlParts>
>

export function createClusterParts(options: NodeOptions, hooks: NodeHooks): ClusterParts {
  const later = () => parts
  const base = createBaseParts(options, hooks, later)
  const host = createHost(base, hooks, later)
  const context = contextOf(base, host, later)
  options.peers.doublings = context.doublings
  const parts: ClusterParts = { host, context, ...base, ...createControlParts(base, context, hooks) }
  return parts
}

/** The components that the replicas need: the failure detector, the clocks and the event log. */
function createBaseParts(options: NodeOptions, hooks: NodeHooks, later: Later) {
  const { clock, random, peers, nodeId } = options
  const { level } = options.release ?? thisRelease
  const phase = { isReady: false, isStopping: false }
  const intervals = new Intervals(clock)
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
  const detector = new Detector(self, gossip, random, clock.now())
  const nodes = new NodeTable(
    options,
    detector,
    () => later().controller.metadata,
    () => later().host.isDiskHung,
  )
  const { electionTicks } = options.raft
  const reachability = new Reachability({ ticks: () => later().host.ticks, electionTicks })
  const leaderWaits = new LeaderWaits(clock)
  const clusterClock = new ClusterClock({
    ...options,
    stampedMs: () => later().host.stampedMs,
    jumpMsMax: options.clockJumpMsMax,
    hasOthers: () => nodes.others.length > 0,
    isOneMachine: () => isOneMachine(later().controller.metadata),
    memory: options.clockMemory,
  })
  const eventLog = new EventLog({
    ...options,
    version: options.version ?? '',
    store: options.eventBacklog,
    timeMs: () => clusterClock.timeMs,
    level: () => levelIn(later().controller.metadata),
    rows: key => later().controller.row(key),
    hasLeader: () => {
      const leader = later().host.group(metaGroup)?.leaderNode ?? null
      return leader !== null && !reachability.isUnreachable(leader) && later().view.hasQuorum(metaGroup)
    },
    send: reports => later().controller.execute('META.EVENTS', { reports }),
  })
  const observer = new Observer({
    node: options,
    events: eventLog,
    detector,
    metadata: () => later().controller.metadata,
    disk: () => nodes.diskOf(nodeId),
    hasQuorum: group => later().view.hasQuorum(group),
    isUnreachable: node => reachability.isUnreachable(node) || reachability.isOneWay(node),
  })
  const silentLeaders = new SilentLeaders({
    node: options,
    events: eventLog,
    leadsOf: node => detector.view.member(node)?.leads ?? [],
    leaderOf: shard => later().view.leaderOf(shard),
    downCause: node => observer.downCause(node),
  })
  const pace = new MovePace({
    view: detector.view,
    metadata: () => later().controller.metadata,
    plan: () => later().controller.plan(),
    downloads: () => later().host.snapshotReceiver.stages,
  })
  const ticker = new Ticker({
    ...options,
    intervals,
    // A rest must not delay gossip or sweeps by more than a fraction of their interval.
    restMsMax: Math.min(restMsMax, options.heartbeatIntervalMs / 4, options.cleanupIntervalMs / 4),
    host: () => later().host,
    hasWork: () => hooks.activity().hasCalls() || later().controller.hasOpenWork,
    onTick: (nowMs, lateMs) => pace.own.sample(nowMs, lateMs, later().host.syncMs),
    onPause: ms => phase.isReady && observer.paused(ms),
  })
  const { pauses } = ticker
  const metaRequests = new MetaRequests({
    ...options,
    pauses,
    timeoutMsMax: options.messageTimeoutMs,
    timeMs: () => clusterClock.timeMs,
    send: (command, request, once) => later().controller.execute(command, request, 0, once),
  })
  const subscribers = new SubscriberDirectory({ clock, random, peers, others: () => nodes.liveAddresses })
  return {
    nodeId,
    options,
    phase,
    /** They run from `start` until the node stops. */
    intervals,
    detector,
    nodes,
    reachability,
    leaderWaits,
    clusterClock,
    eventLog,
    observer,
    silentLeaders,
    pace,
    ticker,
    pauses,
    metaRequests,
    subscribers,
    /** Former leaders whose writes wait to learn from the next leader whether they have committed. */
    deposed: new Set<Replica>(),
  }
}

function createHost(parts: BaseParts, hooks: NodeHooks, later: Later): Host {
  const { options, nodes, leaderWaits, clusterClock } = parts
  const { clock, random, peers, log, nodeId, memory } = options
  const { commands } = options.release ?? thisRelease
  const reportFailure = (node: string, group: number, receiver: number) => {
    callNode(later().context, node, 'snapshot-failed', { group, receiver }, requestTimeoutMs).catch(() => {
      // The sender also notices when its snapshot is no longer being read.
    })
  }
  return new Host({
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
    subscribers: parts.subscribers.counts,
    schedule: options.schedule,
    ticker: parts.ticker,
    tableOf: group => (group === metaGroup ? metaCommands : commands),
    clusterMs: voters => clusterClock.nowMs(voters),
    level: () => levelIn(later().controller.metadata),
    shardCount: () => later().controller.metadata?.settings.shardCount ?? null,
    fetch: async (node, request) =>
      peers.fetchChunk(requireAddress(node, nodes.addressOf(node)), request, requestTimeoutMs * 3),
    fetchBytesPerSecond: options.rebalanceBytesPerSecond,
    pace: parts.pace,
    // The metadata is small, and the node serves nothing until it has arrived.
    isHurried: group => group === metaGroup || later().view.isHurried(group),
    hasMetadata: () => later().controller.metadata !== null,
    reportFailure,
    freeSpace: {
      isFull: () => options.disk?.state === 'full',
      freeBytes: () => options.disk?.freeBytes ?? Number.POSITIVE_INFINITY,
      isNearlyFull: node => nodes.isDiskFull(node),
      isExhausted: node => nodes.isDiskExhausted(node),
      freeBytesOf: node => nodes.freeBytesOf(node),
      isAbsent: (group, replica, node) =>
        nodes.isDown(node) ||
        nodes.diskOf(node) === 'hung' ||
        later().controller.metadata?.shards.get(group)?.unfit.includes(replica) === true,
      isOfUsers: group => group !== metaGroup,
      noteCheckpoint: why => options.disk?.noteCheckpoint?.(why),
    },
    archivedIndex: replica => later().archives.archivedIndex(replica),
    onFatal: error => hooks.fail(error),
    onNotice: notice =>
      notice.kind === 'election'
        ? parts.silentLeaders.elected(notice)
        : parts.eventLog.note(replicaEvent(nodeId, notice)),
    onLeader: replica => {
      if (!later().host.replicas.isCurrent(replica)) return
      leaderWaits.changed(replica.group)
      if (replica.leaderNode === null) leaderWaits.noteUnknown(replica.group)
      later().heartbeats.leaderChanged(replica)
      if (replica.leaderNode === null && replica.writes.isWaiting) parts.deposed.add(replica)
    },
    onProgress: replicas => {
      for (const replica of replicas) {
        if (replica.group === metaGroup) later().controller.refresh()
        else if (later().host.replicas.isCurrent(replica)) hooks.activity().progressed(replica)
        if (replica.children !== null) hooks.activity().split()
      }
    },
  })
}

function contextOf(parts: BaseParts, host: Host, later: Later): NodeContext {
  const { options, nodes, detector, reachability, clusterClock, metaRequests } = parts
  const { clock, random, peers, log, nodeId } = options
  const { commands } = options.release ?? thisRelease
  return {
    nodeId,
    host,
    peers,
    clock,
    random,
    log,
    commands,
    hash64: options.hash64,
    subscribers: parts.subscribers.counts,
    writeMebibytes: () => nodes.writeMebibytes,
    metadata: () => later().controller.metadata,
    shardCount: () => later().controller.metadata?.settings.shardCount ?? null,
    doublings: () => host.replicas.doublings,
    meta: (command, request) => metaRequests.execute(command, request),
    decide: (session, plan) => metaRequests.decide(session, plan),
    candidates: shard => later().view.candidates(shard),
    leaderOf: shard => later().view.leaderOf(shard)?.nodeId ?? null,
    others: () => nodes.liveAddresses,
    isDown: node => nodes.isDown(node),
    isLost: node => nodes.isLost(node),
    isFull: node => nodes.isDiskFull(node),
    isSilent: node => !detector.isResponsive(node) || reachability.isUnreachable(node),
    addressOf: node => nodes.addressOf(node),
    clientAddressOf: node => nodes.clientAddressOf(node),
    timeMs: () => clusterClock.timeMs,
    timeoutMsMax: options.messageTimeoutMs,
  }
}

/** The components that use the replicas: the controller of the metadata, membership, heartbeats and surveys. */
function createControlParts(parts: BaseParts, context: NodeContext, hooks: NodeHooks) {
  const { options, phase, nodes, detector, reachability, clusterClock, pace } = parts
  const { leaderWaits, eventLog, observer } = parts
  const { host, clock, peers, log } = context
  const archives = new Archives(context, options.journal)
  const loadMeter = new LoadMeter({
    clock,
    replicas: () => host.all(),
    forwarded: () => hooks.activity().forwarded(),
    otherUs: () => hooks.activity().otherUs(),
    limitPercent: options.cpuLimitPercent,
  })
  const sizes: SizeSurvey = new SizeSurvey({
    ...context,
    bytesMin: options.sizedBytesMin ?? Number.POSITIVE_INFINITY,
    isSlowStart: () => controller.slowStart.isActive,
    spareBytes: () => options.spareBytes?.() ?? null,
    fullestBytes: () => Math.max(...detector.view.records().map(({ load }) => load.storedBytes)),
    loadMin: options.busyLoadMin ?? Number.POSITIVE_INFINITY,
    bytesPerSecondMax: options.rebalanceBytesPerSecond,
    loadMeter,
    busiestPercent: () => Math.max(...detector.view.records().map(({ work }) => work?.percent ?? 0)),
    record: (command, request) => controller.execute(command, request),
  })
  const controller: Controller = new Controller({
    ...context,
    isStopping: node => detector.view.member(node)?.isStopping === true,
    isDiskUnusable: node => ['full', 'hung'].includes(nodes.diskOf(node)),
    movesMax: options.rebalanceMovesMax,
    yieldsToClients: () => pace.yieldsToClients,
    quarantine: options.quarantine,
    members: () => nodes.known,
    delaysRemoval: (leader, operation) => archives.delaysRemoval(leader, operation),
    measureForJoin: () => sizes.measureFor('join'),
    measureForLeave: () => sizes.measureFor('leave'),
    onMetadata: metadata => hooks.onMetadata(metadata),
    onEvent: event => eventLog.note(event),
  })
  const processGuard: ProcessGuard = new ProcessGuard({
    node: options,
    detector,
    metadata: () => controller.metadata,
    onAdmitted: () => {
      if (phase.isStopping) return
      heartbeats.sendToAll()
      void heartbeats.search()
      if (phase.isReady) void membership.announce()
    },
    onFatal: error => hooks.fail(error),
  })
  const membership = new Membership({
    mayAnnounce: () => processGuard.mayAnnounce,
    node: options,
    host,
    controller,
    isStopping: () => phase.isStopping,
    addresses: () => nodes.known.flatMap(node => nodes.addressOf(node) ?? []),
    onMembers: members => nodes.note(members),
    onLeft: () => hooks.left(),
    onFatal: error => hooks.fail(error),
  })
  const verifier = new Verifier({ ...context, intervalMs: options.verifyIntervalMs })
  const sessionPressure = new SessionPressure({
    leaders: () => [...host.all()].filter(replica => replica.isLeader),
    level: () => levelIn(controller.metadata),
    log,
  })
  const view = new ClusterView(host, controller, detector, clock, clusterClock, pace, reachability)
  const heartbeats = new Heartbeats({
    ...parts,
    processGuard,
    node: options,
    host,
    controller,
    membership,
    view,
    onLeader: shard => leaderWaits.changed(shard),
    operations: () => hooks.activity().operations(),
    loadMeter,
    stored: () => sizes.stored(),
    overdueLocks: () => hooks.activity().overdueLocks(),
    failures: () => hooks.activity().failures(),
  })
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
    archives,
    loadMeter,
    sizes,
    controller,
    processGuard,
    membership,
    verifier,
    sessionPressure,
    view,
    heartbeats,
  }
}
