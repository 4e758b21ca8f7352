import { thisRelease } from '../commands/machine/release.ts'
import { withoutLongKeys } from '../commands/shared/long-keys.ts'
import { hasCode, RoundhouseError } from '../errors.ts'
import { Detector, defaultSettings } from '../gossip/detector.ts'
import type { Bytes } from '../lib/bytes.ts'
import { sleep } from '../lib/clock.ts'
import { type Deferred, deferred } from '../lib/deferred.ts'
import { Intervals } from '../lib/intervals.ts'
import { rejectWhileRestoring } from '../metadata/backups.ts'
import { metaCommands } from '../metadata/commands.ts'
import { type ClusterMetadata, metaGroup } from '../metadata/metadata.ts'
import { Host } from '../shard/loop/host.ts'
import type { PeerMessage, RoundFrame } from '../shard/ports.ts'
import { ImageInstalls } from './backup/image-installs.ts'
import { ShardCopies } from './backup/shard-copies.ts'
import { Administration } from './cluster/administration.ts'
import { ClusterClock } from './cluster/cluster-clock.ts'
import { Controller } from './cluster/controller.ts'
import { Heartbeats } from './cluster/heartbeats.ts'
import { Membership } from './cluster/membership.ts'
import { MetricsSampler } from './cluster/metrics.ts'
import { NodeTable } from './cluster/node-table.ts'
import { PlacementChanges } from './cluster/placement-changes.ts'
import { ProcessGuard } from './cluster/process-guard.ts'
import { Replication } from './cluster/replication.ts'
import { SizeSurvey } from './cluster/size-survey.ts'
import { ClusterView } from './cluster/status.ts'
import { StopCheck } from './cluster/stop-check.ts'
import { Termination } from './cluster/termination.ts'
import { dueCheckMs, Verifier } from './cluster/verifier.ts'
import { EventLog } from './event-log/event-log.ts'
import { Observer } from './event-log/observer.ts'
import { replicaEvent } from './event-log/replica-events.ts'
import { Fences } from './geo/fences.ts'
import { GeoWatches } from './geo/watches.ts'
import type { NodeEnd, NodeOptions } from './node-options.ts'
import type { NodeService } from './node-service.ts'
import { type PeerCommands, peerCommands } from './peer-commands.ts'
import { callPeer } from './peer-methods.ts'
import { PeerRequests } from './peer-requests.ts'
import type {
  Call,
  CallReceiver,
  CallResult,
  ClusterStatus,
  Heartbeat,
  Identity,
  PeerService,
  StopBlocker,
  Transfer,
} from './ports.ts'
import { Channels } from './pubsub/channels.ts'
import { executeOnNode } from './pubsub/commands.ts'
import { KeyNotifications } from './pubsub/key-notifications.ts'
import { PromptExpiry } from './pubsub/prompt-expiry.ts'
import { WaitingPops } from './pubsub/waiting-pops.ts'
import { requireAddress } from './require.ts'
import type { NodeContext } from './routing/context.ts'
import { Router } from './routing/router.ts'
import { ScanCursors } from './routing/scan-cursors.ts'
import { ScriptKill } from './scripts/kill.ts'
import { Scripts } from './scripts/scripts.ts'
import { SessionPressure } from './session-pressure.ts'
import { readSlowCalls } from './slow-log/cluster-log.ts'
import type { SlowCalls, SlowCallsQuery } from './slow-log/ports.ts'
import { SlowLog } from './slow-log/slow-log.ts'
import { Trace } from './slow-log/trace.ts'
import { Streams } from './streams/streams.ts'
import { Ticker } from './ticker.ts'
import { Tracking } from './tracking/tracking.ts'
import { Transactions } from './transactions/transactions.ts'
import { geoChanges } from './watch/watched-changes.ts'
import { Watches } from './watch/watches.ts'

const pollIntervalMs = 50
/** The longest time for which an idle node delays its periodic tasks (ticker.ts). */
const restMsMax = 250
const requestTimeoutMs = 3_000
/** The longest delay of a snapshot chunk while the journal is slow. */
const chunkPauseMsMax = 100
/** Time limits of a graceful stop: for leadership transfer, and in total, including the final checkpoints. */
const handOverMsMax = 2_000
const stopMsMax = 3_500

/**
 * A node: creates the components, connects them, and starts and stops them. Client protocols use it as `Service` and
 * other nodes as `PeerService`. All I/O is injected through its options, so a simulation can run many nodes in one
 * process.
 */
export class Node implements NodeService, PeerService {
  readonly nodeId: string
  readonly host: Host
  readonly controller: Controller
  readonly router: Router
  readonly detector: Detector
  readonly streams: Streams
  readonly fences: Fences
  readonly watches: Watches
  readonly geoWatches: GeoWatches
  private readonly movements: Watches
  readonly channels: Channels
  readonly scripts: Scripts
  readonly pops: WaitingPops
  readonly keyNotifications: KeyNotifications
  readonly tracking: Tracking
  private readonly promptExpiry: PromptExpiry
  private readonly termination: Termination
  private readonly stopCheck: StopCheck
  readonly copies: ShardCopies
  readonly images: ImageInstalls
  readonly metrics: MetricsSampler
  readonly placement: PlacementChanges
  readonly replication: Replication
  readonly scanCursors: ScanCursors
  readonly eventLog: EventLog
  private readonly observer: Observer
  readonly slowLog: SlowLog
  readonly slowCalls: (query: SlowCallsQuery) => Promise<SlowCalls>
  /** They run from `start` until the node stops. */
  readonly intervals: Intervals
  /** Resolves when the node has left the cluster or failed. */
  readonly ended: Promise<NodeEnd>
  private readonly options: NodeOptions
  private readonly end: Deferred<NodeEnd> = deferred<NodeEnd>()
  private readonly nodes: NodeTable
  private readonly view: ClusterView
  private readonly membership: Membership
  private readonly heartbeats: Heartbeats
  readonly administration: Administration
  private readonly peerCommands: PeerCommands
  private readonly peerRequests: PeerRequests
  private readonly sizes: SizeSurvey
  private readonly verifier: Verifier
  private readonly sessionPressure: SessionPressure
  private readonly clusterClock: ClusterClock
  private readonly ticker: Ticker
  private isStopping = false
  private isReady = false

  constructor(options: NodeOptions) {
    this.options = options
    this.nodeId = options.nodeId
    this.intervals = new Intervals(options.clock)
    this.ended = this.end.promise
    const { clock, random, peers, log, nodeId } = options
    const { commands, level } = options.release ?? thisRelease
    const self = {
      nodeId,
      storeId: options.storeId,
      peerAddress: options.peerAddress,
      clientAddress: options.clientAddress,
      zone: options.zone,
      ...(options.redisClusterPort ? { redisClusterPort: options.redisClusterPort } : {}),
      ...(level > (options.featureLevelMax ?? level) ? { releaseLevel: level } : {}),
      ...(options.version === undefined ? {} : { version: options.version }),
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
      hasLeader: () => this.host.group(metaGroup)?.leaderNode != null && this.view.hasQuorum(metaGroup),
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
    this.ticker = new Ticker({
      clock,
      tickMs: options.tickMs,
      intervals: this.intervals,
      // A rest must not delay gossip or sweeps by more than a fraction of their interval.
      restMsMax: Math.min(restMsMax, options.heartbeatIntervalMs / 4, options.cleanupIntervalMs / 4),
      host: () => this.host,
      hasWork: () => this.router.callsInFlight > 0 || this.controller.hasOpenWork,
    })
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
      tickMs: options.tickMs,
      ...(options.hostLimits === undefined ? {} : { limits: options.hostLimits }),
      uncommittedBytesMax: memory?.uncommittedBytes,
      memtablesBytesMax: memory?.memtablesBytes,
      longRunner: options.scriptThreads,
      schedule: options.schedule,
      ticker: this.ticker,
      tableOf: group => (group === metaGroup ? metaCommands : commands),
      clusterMs: voters => this.clusterClock.nowMs(voters),
      level: () => this.controller.metadata?.level ?? 1,
      fetch: (node, request) => this.fetch(node, request),
      fetchBytesPerSecond: options.rebalanceBytesPerSecond,
      yieldsToClients: () => this.view.yieldsToClients(),
      isHurried: group => this.view.isHurried(group),
      reportFailure: (node, group, receiver) => this.reportFailure(node, group, receiver),
      freeSpace: {
        isFull: () => options.disk?.state === 'full',
        freeBytes: () => options.disk?.freeBytes ?? Number.POSITIVE_INFINITY,
        // This comes from gossip, so a leader learns it a few rounds late. That is safe: what it sends in the meantime
        // fits between "nearly full" and "full", and a full node drops it.
        isNearlyFull: node => nodes.isDiskFull(node),
        isOfUsers: group => group !== metaGroup,
      },
      onFatal: error => this.fail(error),
      onNotice: notice => this.eventLog.note(replicaEvent(nodeId, notice)),
      onProgress: replicas => {
        for (const replica of replicas) {
          if (replica.group === metaGroup) this.controller.refresh()
          else {
            this.controller.progressed(replica)
            this.router.shards.gate.progressed(replica)
            this.router.transactions.resolver.progressed(replica)
            this.streams.progressed(replica)
            this.watches.progressed(replica)
            this.movements.progressed(replica)
          }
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
      metadata: () => this.controller.metadata,
      shardCount: () => this.controller.metadata?.settings.shardCount ?? null,
      meta: (command, request) => this.administration.execute(command, request),
      candidates: shard => this.view.candidates(shard),
      leaderOf: shard => this.view.leaderOf(shard)?.nodeId ?? null,
      isDown: node => nodes.isDown(node),
      isSilent: node => !this.detector.isResponsive(node, Number.POSITIVE_INFINITY),
      addressOf: node => nodes.addressOf(node),
      clientAddressOf: node => nodes.clientAddressOf(node),
      timeMs: () => this.clusterClock.timeMs,
      timeoutMsMax: options.messageTimeoutMs,
    }
    this.sizes = new SizeSurvey({
      ...context,
      bytesMin: options.sizedBytesMin ?? Number.POSITIVE_INFINITY,
      isLost: node => nodes.isLost(node),
      spareBytes: () => options.spareBytes?.() ?? null,
      fullestBytes: () => Math.max(...this.detector.view.records().map(({ load }) => load.storedBytes)),
      record: request => this.controller.execute('META.SIZES', request),
    })
    this.controller = new Controller({
      ...context,
      isLost: node => nodes.isLost(node),
      isFull: node => nodes.isDiskFull(node),
      isStopping: node => this.detector.view.member(node)?.isStopping === true,
      isDiskUnusable: node => ['full', 'hung'].includes(nodes.diskOf(node)),
      movesMax: options.rebalanceMovesMax,
      quarantine: options.quarantine,
      members: () => nodes.known,
      measureForJoin: () => (this.sizes.isNeeded ? this.sizes.update(true) : null),
      onMetadata: metadata => this.onMetadata(metadata),
      onEvent: event => this.eventLog.note(event),
    })
    const processGuard = new ProcessGuard({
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
      mayAnnounce: () => processGuard.mayAnnounce,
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
    this.view = new ClusterView(host, this.controller, this.detector, clock, this.clusterClock)
    this.heartbeats = new Heartbeats({
      processGuard,
      node: options,
      host,
      controller: this.controller,
      detector: this.detector,
      nodes,
      membership: this.membership,
      clusterClock: this.clusterClock,
      view: this.view,
      operations: () => this.router.counters.calls + this.streams.counters.reads,
      storedBytes: () => this.sizes.storedBytes(),
      overdueLocks: () => this.router.transactions.resolver.overdueLocks(),
    })
    this.administration = new Administration(options, this.controller, nodes, this.verifier)
    const slowLog = new SlowLog({
      nodeId,
      clock,
      delays: host.delays,
      thresholdMs: options.slowlogThresholdMs,
      level: () => this.controller.metadata?.level ?? 1,
      notePause: () => this.ticker.notePause(),
    })
    this.slowLog = slowLog
    this.slowCalls = query => readSlowCalls(context, slowLog, query)
    this.router = new Router({
      ...context,
      slowLog,
      callBytesMax: memory?.callsBytes,
      recentWritesBytesMax: memory?.recentWritesBytes,
      leaderTerm: shard => this.view.leaderOf(shard)?.term ?? 0,
      hasQuorum: shard => this.view.hasQuorum(shard),
      catalog: (command, args) => this.fences.execute(command, args),
    })
    this.copies = new ShardCopies(context, this.router.transactions.coordinator.admission)
    this.images = new ImageInstalls(context)
    this.streams = new Streams({ ...context, router: this.router, slowLog })
    this.fences = new Fences({
      ...context,
      execute: call => this.router.execute(call),
      streamInAllShards: (name, maySpread) => this.streams.inAllShards(name, maySpread),
    })
    this.watches = new Watches({ ...context, router: this.router, ringsBytesMax: memory?.changesBytes })
    this.movements = new Watches(
      { ...context, router: this.router, ringsBytesMax: memory?.changesBytes },
      geoChanges,
    )
    this.geoWatches = new GeoWatches({ ...context, watches: this.movements, router: this.router })
    const others = () =>
      nodes.others.filter(node => !nodes.isDown(node)).flatMap(node => nodes.addressOf(node) ?? [])
    this.termination = new Termination({ clock, peers, others })
    this.stopCheck = new StopCheck({
      ...context,
      status: () => this.view.status(),
      isStopping: () => this.detector.view.self.isStopping === true,
    })
    this.channels = new Channels({ peers, others, log, backlogBytesMax: memory?.publishedBytes })
    const scriptKill = new ScriptKill({ threads: options.scriptThreads, peers, others })
    this.scripts = new Scripts({
      ...context,
      slowLog,
      kill: () => scriptKill.killEverywhere(),
      channels: this.channels,
      execute: (call, run) => this.router.execute(call, run),
      interact: interaction => this.router.transactions.interact(interaction),
      cacheBytes: memory?.scriptBodiesBytes,
    })
    this.pops = new WaitingPops({
      execute: call => this.execute(call),
      watches: this.watches,
      clock,
      timeoutMs: options.messageTimeoutMs,
    })
    this.keyNotifications = new KeyNotifications({
      watches: this.watches,
      channels: this.channels,
      clock,
      onStart: () => this.promptExpiry.start(),
    })
    this.tracking = new Tracking({
      watches: this.watches,
      clock,
      bytesMax: memory?.trackingBytes,
      onStart: () => this.promptExpiry.start(),
    })
    this.promptExpiry = new PromptExpiry({
      clock,
      peers,
      others,
      hasListeners: () => this.keyNotifications.areWanted || this.tracking.isWanted,
      sweep: () => host.sweep(),
    })
    this.metrics = new MetricsSampler({
      ...context,
      router: this.router,
      clockAheadMs: () => this.clusterClock.offMs(nodeId),
      stats: () => this.stats(),
    })
    this.placement = new PlacementChanges({
      ...context,
      isLost: node => nodes.isLost(node),
      isFull: node => nodes.isDiskFull(node),
      movesMax: options.rebalanceMovesMax,
      bytesPerSecondMax: options.rebalanceBytesPerSecond,
      metrics: this.metrics,
      survey: () => this.sizes.collect(),
    })
    this.replication = new Replication({ ...context, execute: call => this.router.execute(call) })
    this.scanCursors = new ScanCursors({
      ...context,
      others,
      cacheBytesMax: memory?.scanCursorsBytes,
      execute: call => this.router.execute(call),
    })
    this.peerCommands = peerCommands(this.router, this.channels)
    this.peerRequests = new PeerRequests({
      scriptKill,
      slowLog,
      processGuard,
      host,
      controller: this.controller,
      membership: this.membership,
      verifier: this.verifier,
      metrics: this.metrics,
      sizes: this.sizes,
      replication: this.replication,
      resolver: this.router.transactions.resolver,
      scanCursors: this.scanCursors,
      copies: this.copies,
      images: this.images,
      streams: this.streams,
      watches: this.watches,
      movements: this.movements,
      channels: this.channels,
      promptExpiry: this.promptExpiry,
      termination: this.termination,
      stopCheck: this.stopCheck,
      isMetadataCurrent: () => this.isReady && !this.heartbeats.isMetadataStale(),
    })
    peers.onRefused(node => {
      host.onConnectionRefused(node)
      this.view.noteRefused(node)
      this.observer.refused(node)
    })
  }

  // --- Start and stop -----------------------------------------------------------------------------------------------

  /**
   * Recovers from disk, then bootstraps, joins or resumes. Resolves once the node is a member, or rejects if it cannot
   * be.
   */
  async start(): Promise<void> {
    const { options, controller, membership, intervals } = this
    this.host.recover(options.recovered)
    if (options.clusterId !== null) void membership.checkSeeds()
    this.ticker.start()
    intervals.every(options.heartbeatIntervalMs, () => this.heartbeats.tick())
    intervals.every(options.heartbeatIntervalMs, () => this.observer.check())
    intervals.every(pollIntervalMs, () => controller.tick())
    intervals.every(pollIntervalMs, () => this.router.shards.forwarded.review())
    intervals.every(pollIntervalMs, () => this.router.shards.gate.review())
    intervals.every(Transactions.reviewMs, () => this.router.transactions.review())
    intervals.every(options.cleanupIntervalMs, () => this.host.sweep())
    intervals.every(dueCheckMs, () => this.verifier.verifyDue())
    intervals.every(SizeSurvey.intervalMs, () => this.sizes.tick())
    intervals.every(ClusterClock.tickMs, () => this.clusterClock.tick())
    intervals.every(SessionPressure.checkMs, () => this.sessionPressure.check())
    intervals.every(Streams.retainMs, () => this.streams.retain())
    intervals.every(Streams.sweepMs, () => this.streams.sweep())
    intervals.every(Fences.sweepMs, () => void this.fences.sweep())
    intervals.every(Watches.fitMs, () => {
      this.watches.fit()
      this.movements.fit()
    })
    intervals.every(ShardCopies.idleCheckMs, () => {
      this.copies.dropIdle()
      this.images.dropIdle()
    })
    intervals.every(MetricsSampler.pollMs, () => this.metrics.sample())
    if (this.host.group(metaGroup) === undefined || membership.clusterId === null) await membership.enter()
    controller.refresh()
    this.observer.started()
    // A leader needs the other nodes' clocks before it timestamps its first entry.
    this.heartbeats.sendToAll()
    if (!this.isStopping) void this.heartbeats.search()
    for (let waited = 0; !this.isStopping && !this.isMember(); waited++) {
      await sleep(options.clock, 20)
      if (waited % 150 === 149 && controller.metadata === null) await membership.enterAgain()
    }
    membership.rejectOlderRelease()
    await membership.rejectOtherSettings()
    membership.reportOtherFactor()
    membership.reportHold()
    this.isReady = true
    this.eventLog.start()
    void membership.announce()
  }

  private isMember(): boolean {
    const own = this.controller.metadata?.nodes.find(node => node.nodeId === this.nodeId)
    return own !== undefined && own.state !== 'joining'
  }

  /**
   * Transfers leadership and stops. The node keeps forwarding calls until `lastCalls` resolves, while clients are
   * directed to other nodes. The caller owns the journal, state store and peers, and must close them.
   */
  async stop(lastCalls = async (): Promise<void> => {}): Promise<void> {
    if (this.isStopping) return
    const { clock } = this.options
    const startedMs = clock.now()
    this.observer.stopping()
    this.isReady = false
    this.streams.stop()
    this.watches.stop()
    this.movements.stop()
    this.copies.stop()
    this.promptExpiry.stop()
    this.host.standDown()
    this.heartbeats.announceStop()
    // `handOver` returns 0 immediately if no follower can take over.
    while (this.controller.handOver() > 0 && clock.now() < startedMs + handOverMsMax) await sleep(clock, 50)
    const drained = lastCalls()
    // Stop this only after the protocols have ended their own waits in the way that their clients expect.
    this.pops.stop()
    await Promise.all([drained, this.host.checkpointer.checkpointAll(startedMs + stopMsMax)])
    await this.router.transactions.steps.drain(startedMs + stopMsMax)
    this.eventLog.stop('it was restarted after a shutdown')
    this.isStopping = true
    this.intervals.stop()
    await this.host.stop()
  }

  private fail(error: Error): void {
    if (this.isStopping) return
    if (hasCode(error)) this.options.log.error(error.message, { code: error.code })
    else this.options.log.error('stopping after a fatal error', { error })
    this.eventLog.stop(`its previous process failed: ${error.message}`)
    this.isReady = false
    this.isStopping = true
    this.intervals.stop()
    void this.host.stop()
    this.end.resolve({ kind: 'failed', error })
  }

  private left(): void {
    this.options.log.info('left the cluster')
    this.end.resolve({ kind: 'left', hadLeft: !this.membership.wasMember })
  }

  private onMetadata(metadata: ClusterMetadata): void {
    this.nodes.update(metadata)
    for (const { nodeId, storeId, state } of metadata.nodes) {
      if (state !== 'left') continue
      this.clusterClock.forget(nodeId)
      if (nodeId === this.nodeId && storeId === this.options.storeId) this.left()
    }
    this.streams.registered(metadata)
    if (!this.isReady) return
    this.membership.reportOtherFactor()
    void this.membership.announce()
  }

  // --- Snapshots between nodes --------------------------------------------------------------------------------------

  private async fetch(node: string, request: Transfer): Promise<Bytes> {
    const address = requireAddress(node, this.nodes.addressOf(node))
    return this.options.peers.fetchChunk(address, request, requestTimeoutMs * 3)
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

  // --- Service: called by client protocols ---------------------------------------------------------------------------

  execute(call: Call): Promise<CallResult> {
    if (this.isStopping) return Promise.reject(new RoundhouseError('SHUTTING_DOWN', {}))
    this.ticker.resume()
    try {
      // Forwarded calls were admitted by another node.
      if (call.hops === 0) rejectWhileRestoring(this.controller.metadata, call.command)
      else call.trace = new Trace()
    } catch (error) {
      return Promise.reject(error)
    }
    const serve = call.hops > 0 ? this.peerCommands.get(call.command) : undefined
    if (serve !== undefined) return this.slowLog.follow(call, () => serve(call))
    const fitted = this.withoutLongKeys(call)
    return executeOnNode(this, fitted) ?? this.scripts.execute(fitted) ?? this.router.execute(fitted)
  }

  submit(call: Call, receiver: CallReceiver): boolean {
    if (this.isStopping) return false
    this.ticker.resume()
    if (call.hops === 0) rejectWhileRestoring(this.controller.metadata, call.command)
    else call.trace = new Trace()
    return this.router.submit(this.withoutLongKeys(call), receiver)
  }

  /** This follows authorization, which must see the keys that the caller wrote. */
  private withoutLongKeys(call: Call): Call {
    const args = withoutLongKeys(call.command, call.args, thisRelease.commands)
    return args === call.args ? call : { ...call, args }
  }

  heartbeat(heartbeat: Heartbeat): Heartbeat {
    this.heartbeats.receive(heartbeat)
    return this.heartbeats.heartbeat()
  }

  /** Waits as long as a journal write takes now, so that receivers pull more slowly from a busy disk (shard/catch-up/pull-pace.ts). */
  async readChunk({ shard, snapshot, part, position, length }: Transfer): Promise<Bytes> {
    const image = this.host.images.read(shard, snapshot, part, position, length)
    if (image !== null) return image
    const { syncMs } = this.host
    if (syncMs > 0 && this.view.yieldsToClients() && !this.host.catchUp.isHurried(shard))
      await sleep(this.options.clock, Math.min(syncMs, chunkPauseMsMax))
    const source = this.copies.snapshotOf(snapshot) ?? this.host.snapshotter.snapshotOf(snapshot)
    const loading = source.load?.(part, position, length)
    if (loading != null) await loading
    const copied = this.copies.held(snapshot, part, position, length)
    return copied ?? this.host.snapshotter.read(snapshot, part, position, length)
  }

  status(): ClusterStatus {
    return { ...this.view.status(), timeMs: this.clusterClock.timeMs }
  }

  stats(): Readonly<Record<string, number>> {
    const { turns, messagesIn, messagesDropped, messagesWithoutSpace } = this.host.counters
    return {
      ...this.options.processStats(),
      loop_turns: turns,
      messages_in: messagesIn,
      messages_dropped: messagesDropped,
      messages_without_space: messagesWithoutSpace,
      messages_without_room: messagesWithoutSpace,
      checkpoints: this.host.checkpointer.count,
      entries_applied: this.host.applier.count,
      keys_expired: this.host.applier.expiredKeys,
      sweep_backlog_ms: this.host.sweepBacklogMs(),
      proposals: this.router.shards.proposals.count,
      calls: this.router.counters.calls,
      calls_in_flight: this.router.callsInFlight,
      calls_under_way: this.router.callsInFlight,
      calls_forwarded: this.router.counters.forwarded,
      calls_retried: this.router.counters.retried,
      calls_rejected: this.router.counters.rejected,
      calls_refused: this.router.counters.rejected,
      session_table_ratio: this.sessionPressure.usage.sessions,
      receipt_table_ratio: this.sessionPressure.usage.receipts,
      ...this.router.transactions.stats(),
      stream_batches: this.streams.counters.batches,
      stream_records: this.streams.counters.records,
      stream_reads: this.streams.counters.reads,
      ...this.tracking.stats(),
      blocked_pops: this.pops.size,
      stream_waiting: this.streams.waiting,
      watches: this.watches.size + this.movements.size,
      snapshots_sent: this.host.snapshotter.counters.sent,
      snapshots_received: this.host.snapshotReceiver.counters.received,
      snapshot_bytes_sent: this.host.snapshotter.counters.bytesSent,
      snapshot_bytes_received: this.host.snapshotReceiver.counters.bytesReceived,
      snapshot_bytes_reused: this.host.snapshotReceiver.counters.bytesReused,
    }
  }

  checkStop(node: string): Promise<readonly StopBlocker[]> {
    return this.stopCheck.check(node)
  }

  isHealthy(): boolean {
    return this.isReady && !this.host.isDiskHung && !this.host.isReplaying
  }

  announceTermination(): Promise<boolean> {
    return this.termination.announce()
  }

  isServing(): boolean {
    return this.isHealthy() && this.view.hasAnyQuorum()
  }

  // --- PeerService: called by other nodes ----------------------------------------------------------------------------

  /** Also used by the peer transport. */
  addressOf(node: string): string | null {
    return this.nodes.addressOf(node)
  }

  admit(from: Identity): void {
    this.peerRequests.admit(from)
  }

  receive(from: string, messages: readonly PeerMessage[]): void {
    this.host.receive(from, messages)
  }

  receiveRound(from: string, frame: RoundFrame): void {
    this.host.receiveRound(from, frame)
  }

  handleRequest(from: Identity, method: string, body: string): Promise<string> {
    return this.peerRequests.respond(from, method, body)
  }
}
