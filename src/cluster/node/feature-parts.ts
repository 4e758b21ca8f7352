import { threadCursors } from '../../core/commands/shared/numeric-cursors.ts'
import type { Replica } from '../shard/replica/replica.ts'
import { ImageInstalls } from './backup/image-installs.ts'
import { ShardCopies } from './backup/shard-copies.ts'
import { ClusterParts } from './cluster-parts.ts'
import { Administration } from './control/administration.ts'
import { MetricsSampler } from './control/metrics.ts'
import { PlacementChanges } from './control/placement-changes.ts'
import { Replication } from './control/replication.ts'
import { StopCheck } from './control/stop-check.ts'
import { Termination } from './control/termination.ts'
import { Databases } from './eviction/databases.ts'
import { Evictor } from './eviction/evictor.ts'
import { Fences } from './geo/fences.ts'
import { GeoWatches } from './geo/watches.ts'
import type { NodeOptions } from './node-options.ts'
import type { Call, CallResult } from './ports.ts'
import { ProducerCoordinator } from './producers/coordinator.ts'
import { ProducerTimeouts } from './producers/timeouts.ts'
import { Channels } from './pubsub/channels.ts'
import { KeyNotifications } from './pubsub/key-notifications.ts'
import { PromptExpiry } from './pubsub/prompt-expiry.ts'
import { WaitingPops } from './pubsub/waiting-pops.ts'
import { LeaderContact } from './routing/leader-contact.ts'
import { Router } from './routing/router.ts'
import { ScanCursors } from './routing/scan-cursors.ts'
import { ScriptKill } from './scripts/kill.ts'
import { Scripts } from './scripts/scripts.ts'
import { readSlowCalls } from './slow-log/cluster-log.ts'
import type { SlowCalls, SlowCallsQuery } from './slow-log/ports.ts'
import { SlowLog } from './slow-log/slow-log.ts'
import { Streams } from './streams/streams.ts'
import { sampleCluster } from './top/cluster-sample.ts'
import type { ClusterSample, TopQuery } from './top/ports.ts'
import { Sampler } from './top/sampler.ts'
import { Tracking } from './tracking/tracking.ts'
import { geoChanges } from './watch/watched-changes.ts'
import { Watches } from './watch/watches.ts'

/** Creates and connects the components that serve clients: routing, and one or two for each feature. */
export abstract class FeatureParts extends ClusterParts {
  readonly router: Router
  readonly leaderContact: LeaderContact
  readonly evictor: Evictor
  readonly databases: Databases
  readonly streams: Streams
  readonly producers: ProducerCoordinator
  readonly producerTimeouts: ProducerTimeouts
  readonly fences: Fences
  readonly watches: Watches
  readonly geoWatches: GeoWatches
  readonly movements: Watches
  readonly channels: Channels
  readonly scripts: Scripts
  readonly pops: WaitingPops
  readonly keyNotifications: KeyNotifications
  readonly tracking: Tracking
  readonly promptExpiry: PromptExpiry
  readonly termination: Termination
  readonly stopCheck: StopCheck
  readonly copies: ShardCopies
  readonly images: ImageInstalls
  readonly staging: Streams['staging']
  readonly metrics: MetricsSampler
  readonly placement: PlacementChanges
  readonly administration: Administration
  readonly replication: Replication
  readonly scanCursors: ScanCursors
  readonly slowLog: SlowLog
  readonly slowCalls: (query: SlowCallsQuery) => Promise<SlowCalls>
  readonly top: (query: TopQuery) => Promise<ClusterSample>
  readonly scriptKill: ScriptKill

  constructor(options: NodeOptions) {
    super(options)
    const { clock, peers, log, nodeId, memory } = options
    const { context, host, nodes } = this
    const sampler = new Sampler({ ...context, streamName: id => this.streams.known(id)?.name })
    this.top = query => sampleCluster(context, sampler, query)
    const slowLog = new SlowLog({
      sampler,
      nodeId,
      clock,
      delays: host.delays,
      thresholdMs: options.slowlogThresholdMs,
      level: () => this.controller.metadata?.level ?? 1,
      hasQuorum: shard => this.view.hasQuorum(shard),
      notePause: () => this.ticker.notePause(),
    })
    this.slowLog = slowLog
    this.slowCalls = query => readSlowCalls(context, slowLog, query)
    const leaderTerm = (shard: number) => this.view.leaderOf(shard)?.term ?? 0
    const evictor = new Evictor({
      ...context,
      leaderTerm,
      space: () => options.disk?.cacheSpace?.(),
      recencyBytesMax: memory?.recencyBytes,
      onFatal: error => this.fail(error),
    })
    this.evictor = evictor
    this.router = new Router({
      ...context,
      evictor,
      slowLog,
      callBytesMax: memory?.callsBytes,
      replyBytesMax: memory?.repliesBytes,
      recentWritesBytesMax: memory?.recentWritesBytes,
      leaderTerm,
      hasQuorum: shard => this.view.hasQuorum(shard),
      // A stopping node refuses connections, but still responds on the open ones.
      isGone: node => context.isSilent(node) && this.detector.view.member(node)?.isStopping !== true,
      hasRefused: node => this.reachability.hasRefused(node),
      probe: node => this.heartbeats.probe(node),
      leaderWaits: this.leaderWaits,
      catalog: (command, args, session) => this.fences.execute(command, args, session),
      pauses: this.pauses,
    })
    this.copies = new ShardCopies(context, this.router.transactions.coordinator.admission)
    this.images = new ImageInstalls(context)
    const contact = new LeaderContact({ ...context, electionMs: options.raft.electionTicks * options.tickMs })
    this.leaderContact = contact
    this.streams = new Streams({
      ...context,
      contact,
      router: this.router,
      slowLog,
      onEvent: event => this.eventLog.note(event),
    })
    this.staging = this.streams.staging
    this.producers = new ProducerCoordinator({ ...context, router: this.router, streams: this.streams })
    this.producerTimeouts = new ProducerTimeouts(context, this.producers.calls)
    this.fences = new Fences({
      ...context,
      execute: call => this.router.execute(call),
      isDecided: session => this.metaRequests.isDecided(session),
      streamInAllShards: (name, maySpread) => this.streams.changes.inAllShards(name, maySpread),
    })
    const watching = { ...context, contact, router: this.router, ringsBytesMax: memory?.changesBytes }
    this.watches = new Watches(watching)
    this.movements = new Watches(watching, geoChanges)
    this.geoWatches = new GeoWatches({ ...context, watches: this.movements, router: this.router })
    const others = () => nodes.liveAddresses
    this.termination = new Termination({ clock, peers, others })
    this.stopCheck = new StopCheck({
      ...context,
      status: () => this.view.status(),
      isStopping: () => this.detector.view.self.isStopping === true,
    })
    this.channels = new Channels({
      clock,
      peers,
      others,
      log,
      directory: this.subscribers,
      sampler,
      backlogBytesMax: memory?.publishedBytes,
      overloadBytes: memory?.allConnectionsBytes,
    })
    this.scriptKill = new ScriptKill({ threads: options.scriptThreads, peers, others })
    this.scripts = new Scripts({
      ...context,
      evictor,
      slowLog,
      recallPosition: id => this.scanCursors.recall(id),
      kill: () => this.scriptKill.killEverywhere(),
      channels: this.channels,
      execute: (call, run) => this.router.execute(call, run),
      interact: interaction => this.router.transactions.interact(interaction),
      noteBusy: shard => this.router.shards.busy.note(shard),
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
      survey: () => this.sizes.collect(),
    })
    this.databases = new Databases({
      ...context,
      evictor,
      shards: this.router.shards,
      catchUp: () => this.placement.catchUp(),
      sizes: this.sizes,
    })
    this.administration = new Administration(this)
    this.replication = new Replication({ ...context, execute: call => this.router.execute(call) })
    this.scanCursors = new ScanCursors({
      ...context,
      others,
      cache: threadCursors,
      execute: call => this.router.execute(call),
    })
  }

  abstract execute(call: Call): Promise<CallResult>

  protected progressed(replica: Replica): void {
    this.controller.progressed(replica)
    this.router.shards.gate.progressed(replica)
    this.router.transactions.resolver.progressed(replica)
    this.streams.tails.progressed(replica)
    this.watches.progressed(replica)
    this.movements.progressed(replica)
    this.evictor.progressed(replica)
  }

  protected hasCalls(): boolean {
    return this.router.callsInFlight > 0
  }

  protected otherUs(): number {
    return this.channels.spentUs + this.scripts.spentUs
  }

  protected forwarded(): number {
    return this.router.counters.forwarded
  }

  protected operations(): number {
    return this.router.counters.calls - this.router.restoreCalls + this.streams.counters.reads
  }

  protected overdueLocks() {
    return this.router.transactions.resolver.overdueLocks()
  }

  stats(): Readonly<Record<string, number>> {
    const { turns, messagesIn, messagesDropped, messagesWithoutSpace, leaderChanges } = this.host.counters
    return {
      ...this.options.processStats(),
      loop_turns: turns,
      messages_in: messagesIn,
      messages_dropped: messagesDropped,
      messages_without_space: messagesWithoutSpace,
      messages_without_room: messagesWithoutSpace,
      leader_changes: leaderChanges,
      checkpoints: this.host.checkpointer.count,
      entries_applied: this.host.applier.count,
      keys_expired: this.host.applier.expiredKeys,
      sweep_backlog_ms: this.host.sweepBacklogMs(),
      proposals: this.router.shards.local.proposals.count,
      calls: this.router.counters.calls,
      calls_in_flight: this.router.callsInFlight,
      calls_under_way: this.router.callsInFlight,
      calls_forwarded: this.router.counters.forwarded,
      replies_delayed: this.router.shards.replies.waits,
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
      ...this.channels.stats(),
      blocked_pops: this.pops.size,
      stream_waiting: this.streams.tails.size,
      stream_maintenance_failing: this.streams.maintenance.failing,
      watches: this.watches.size + this.movements.size,
      snapshots_sent: this.host.snapshotter.counters.sent,
      snapshots_received: this.host.snapshotReceiver.counters.received,
      snapshot_bytes_sent: this.host.snapshotter.counters.bytesSent,
      snapshot_bytes_received: this.host.snapshotReceiver.counters.bytesReceived,
      snapshot_bytes_reused: this.host.snapshotReceiver.counters.bytesReused,
    }
  }
}
