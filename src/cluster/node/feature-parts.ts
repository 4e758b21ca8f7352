/** Creates and connects the components that serve clients: routing, and one or two for each feature. */

import { threadCursors } from '../../core/commands/shared/numeric-cursors.ts'
import { ClientHold } from './backup/client-hold.ts'
import { ImageInstalls } from './backup/image-installs.ts'
import { Rewinds } from './backup/rewinds.ts'
import { ShardCopies } from './backup/shard-copies.ts'
import type { Activity, ClusterParts } from './cluster-parts.ts'
import { Administration } from './control/administration.ts'
import { MetricsSampler } from './control/metrics.ts'
import { PlacementChanges } from './control/placement-changes.ts'
import { Replication } from './control/replication.ts'
import { StopCheck } from './control/stop-check.ts'
import { Termination } from './control/termination.ts'
import { CallPause } from './doubling/call-pause.ts'
import { Driver } from './doubling/driver.ts'
import { Splits } from './doubling/splits.ts'
import { Databases } from './eviction/databases.ts'
import { Evictor } from './eviction/evictor.ts'
import { Fences } from './geo/fences.ts'
import { GeoWatches } from './geo/watches.ts'
import { type Call, type CallResult, execute } from './ports.ts'
import { ProducerCoordinator } from './producers/coordinator.ts'
import { ProducerTimeouts } from './producers/timeouts.ts'
import { Channels } from './pubsub/channels.ts'
import { KeyNotifications } from './pubsub/key-notifications.ts'
import { WaitingPops } from './pubsub/waiting-pops.ts'
import { Router } from './router.ts'
import { LeaderContact } from './routing/leader-contact.ts'
import { ScanCursors } from './routing/scan-cursors.ts'
import { killEverywhere } from './scripts/kill.ts'
import { Scripts } from './scripts/scripts.ts'
import { readSlowCalls } from './slow-log/cluster-log.ts'
import type { SlowCallsQuery } from './slow-log/ports.ts'
import { SlowLog } from './slow-log/slow-log.ts'
import { Streams } from './streams/streams.ts'
import { sampleCluster } from './top/cluster-sample.ts'
import type { TopQuery } from './top/ports.ts'
import { Sampler } from './top/sampler.ts'
import { Tracking } from './tracking/tracking.ts'
import { Listeners } from './watch/listeners.ts'
import { geoChanges } from './watch/watched-changes.ts'
import { Watches } from './watch/watches.ts'

interface FeatureHooks {
  fail(error: Error): void
  execute(call: Call): Promise<CallResult>
  stats(): Readonly<Record<string, number>>
}

type DataParts = ReturnType<typeof createDataParts>
export type NodeParts = ClusterParts & Readonly<DataParts & ReturnType<typeof createAdminParts>>

export function addFeatureParts(cluster: ClusterParts, hooks: FeatureHooks): NodeParts {
  const data = createDataParts(cluster, hooks)
  return { ...cluster, ...data, ...createAdminParts(cluster, data, hooks) }
}

/** The components that read and write data. */
function createDataParts(cluster: ClusterParts, hooks: FeatureHooks) {
  const { options, context, host, view, detector, reachability, heartbeats } = cluster
  const { ticker, pauses, leaderWaits, eventLog, metaRequests, subscribers } = cluster
  const { clock, memory } = options
  const sampler = new Sampler({ ...context, streamName: id => streams.known(id)?.name })
  const top = (query: TopQuery) => sampleCluster(context, sampler, query)
  const slowLog = new SlowLog({
    ...context,
    sampler,
    delays: host.delays,
    thresholdMs: options.slowlogThresholdMs,
    hasQuorum: shard => view.hasQuorum(shard),
    notePause: () => ticker.notePause(),
  })
  const slowCalls = (query: SlowCallsQuery) => readSlowCalls(context, slowLog, query)
  const leaderTerm = (shard: number) => view.leaderOf(shard)?.term ?? 0
  const evictor = new Evictor({
    ...context,
    leaderTerm,
    space: () => options.disk?.cacheSpace?.(),
    recencyBytesMax: memory?.recencyBytes,
    onFatal: error => hooks.fail(error),
  })
  const router: Router = new Router({
    ...context,
    evictor,
    slowLog,
    callBytesMax: memory?.callsBytes,
    replyBytesMax: memory?.repliesBytes,
    recentWritesBytesMax: memory?.recentWritesBytes,
    leaderTerm,
    hasQuorum: shard => view.hasQuorum(shard),
    // A stopping node refuses connections, but still responds on the open ones.
    isGone: node => context.isSilent(node) && detector.view.member(node)?.isStopping !== true,
    hasRefused: node => reachability.hasRefused(node),
    probe: node => heartbeats.probe(node),
    leaderWaits,
    catalog: (command, args, session) => fences.execute(command, args, session),
    pauses,
    isWatched: shard => listeners.isWatched(shard),
  })
  const leaderContact = new LeaderContact({
    ...context,
    electionMs: options.raft.electionTicks * options.tickMs,
  })
  const clientHold = new ClientHold({
    ...context,
    hasCalls: () => router.callsInFlight > 0,
    isStopping: () => cluster.phase.isStopping,
  })
  const streams = new Streams({
    ...context,
    hold: clientHold,
    contact: leaderContact,
    router,
    slowLog,
    onEvent: event => eventLog.note(event),
  })
  const producers = new ProducerCoordinator({ ...context, router, streams })
  const producerTimeouts = new ProducerTimeouts(context, producers.calls)
  const fences: Fences = new Fences({
    ...context,
    execute: call => execute(router, call),
    isDecided: session => metaRequests.isDecided(session),
    streamInAllShards: (name, maySpread) => streams.changes.inAllShards(name, maySpread),
  })
  const watching = {
    ...context,
    contact: leaderContact,
    router,
    ringsBytesMax: memory?.changesBytes,
    onOpen: (shards: readonly number[], hasExpiries: boolean) => listeners.noteWatch(shards, hasExpiries),
  }
  const watches = new Watches(watching)
  const movements = new Watches(watching, geoChanges)
  const geoWatches = new GeoWatches({ ...context, watches: movements, router })
  const channels = new Channels({
    ...context,
    directory: subscribers,
    sampler,
    backlogBytesMax: memory?.publishedBytes,
    overloadBytes: memory?.allConnectionsBytes,
  })

  const scripts = new Scripts({
    ...context,
    evictor,
    slowLog,
    gate: router.gate,
    recallPosition: id => scanCursors.recall(id),
    kill: () => killEverywhere(context, options.scriptThreads?.killScripts() ?? 0),
    channels,
    execute: (call, run) => execute({ submit: (_, receiver) => router.submit(call, receiver, run) }, call),
    interact: interaction => router.transactions.interact(interaction),
    noteBusy: shard => router.shards.busy.note(shard),
    cacheBytes: memory?.scriptBodiesBytes,
  })
  const pops = new WaitingPops({
    hold: clientHold,
    execute: call => hooks.execute(call),
    watches,
    clock,
    timeoutMs: options.messageTimeoutMs,
  })
  const keyNotifications = new KeyNotifications({ watches, channels, clock })
  const tracking = new Tracking({ watches, clock, bytesMax: memory?.trackingBytes })
  const listeners: Listeners = new Listeners({
    ...context,
    reportsExpiries: () => watches.reportsExpiries || movements.reportsExpiries,
    watchedShards: () => [...watches.watchedShards, ...movements.watchedShards],
    sweep: () => host.sweep(),
  })
  const scanCursors = new ScanCursors({
    ...context,
    cache: threadCursors,
    execute: call => execute(router, call),
  })
  return {
    top,
    slowLog,
    slowCalls,
    evictor,
    router,
    leaderContact,
    clientHold,
    streams,
    staging: streams.staging,
    producers,
    producerTimeouts,
    fences,
    watches,
    movements,
    geoWatches,
    channels,
    scripts,
    pops,
    keyNotifications,
    tracking,
    listeners,
    scanCursors,
  }
}

/** The components behind the administrative calls and backups. */
function createAdminParts(
  cluster: ClusterParts,
  { router, evictor, streams, clientHold, pops }: DataParts,
  hooks: FeatureHooks,
) {
  const { options, context, view, detector, clusterClock, sizes } = cluster
  const termination = new Termination(context)
  const stopCheck = new StopCheck({
    ...context,
    status: () => view.status(),
    isStopping: () => detector.view.self.isStopping === true,
  })
  const copies = new ShardCopies(context, router.transactions.coordinator.admission)
  const images = new ImageInstalls(context)
  const rewinds = new Rewinds({
    ...context,
    clientHold,
    pops,
    tails: streams.tails,
    storage: options,
    router,
    catchUp: () => streams.catchUp(),
  })
  const metrics = new MetricsSampler({
    ...context,
    router,
    clockAheadMs: () => clusterClock.offMs(options.nodeId),
    stats: () => hooks.stats(),
  })
  const placement = new PlacementChanges({
    ...context,
    movesMax: options.rebalanceMovesMax,
    bytesPerSecondMax: options.rebalanceBytesPerSecond,
    survey: () => sizes.collect(),
  })
  const databases = new Databases({
    ...context,
    evictor,
    shards: router.shards,
    catchUp: () => placement.catchUp(),
    sizes,
  })
  const administration = new Administration({ ...cluster, placement, stopCheck })
  const replication = new Replication({ ...context, router })
  const splits = new Splits({
    ...context,
    spareBytes: () => options.spareBytes?.() ?? Number.POSITIVE_INFINITY,
    hasCopies: () => copies.isInUse,
    onFatal: error => hooks.fail(error),
  })
  const callPause = new CallPause({
    ...context,
    clients: clientHold,
    gate: router.gate,
    longCalls: router.longCalls,
    splits,
  })
  const doubling = new Driver({
    ...context,
    execute: (command, request) => cluster.controller.execute(command, request),
    shards: router.shards,
    splits,
    pause: callPause,
    longCalls: router.longCalls,
    archives: cluster.archives,
  })
  return {
    splits,
    callPause,
    doubling,
    termination,
    stopCheck,
    copies,
    images,
    rewinds,
    metrics,
    placement,
    databases,
    administration,
    replication,
  }
}

export function activityOf(parts: NodeParts): Activity {
  const { controller, router, streams, watches, movements, evictor, channels, scripts } = parts
  return {
    progressed(replica) {
      controller.progressed(replica)
      router.shards.gate.progressed(replica)
      router.transactions.resolver.progressed(replica)
      streams.tails.progressed(replica)
      watches.progressed(replica)
      movements.progressed(replica)
      evictor.progressed(replica)
    },
    split: () => parts.splits.review(),
    hasCalls: () => router.callsInFlight > 0,
    otherUs: () => channels.spentUs + scripts.spentUs,
    forwarded: () => router.counters.forwarded,
    operations: () => router.counters.calls - router.restoreCalls + streams.counters.reads,
    overdueLocks: () => router.transactions.resolver.overdueLocks(),
    failures: () => [
      parts.options.disk?.failure ?? null,
      ...parts.host.replicas.failures,
      streams.maintenance.failure,
      ...(parts.options.failures?.() ?? []),
    ],
  }
}

export function statsOf(parts: NodeParts): Readonly<Record<string, number>> {
  const { host, router, sessionPressure, streams, tracking, channels, pops, watches, movements } = parts
  const { turns, messagesIn, messagesDropped, messagesWithoutSpace, leaderChanges } = host.counters
  return {
    ...parts.options.processStats(),
    loop_turns: turns,
    messages_in: messagesIn,
    messages_dropped: messagesDropped,
    messages_without_space: messagesWithoutSpace,
    leader_changes: leaderChanges,
    checkpoints: host.checkpointer.count,
    entries_applied: host.applier.count,
    keys_expired: host.applier.expiredKeys,
    sweep_backlog_ms: host.sweepBacklogMs(),
    proposals: router.shards.local.proposals.count,
    calls: router.counters.calls,
    calls_in_flight: router.callsInFlight,
    calls_forwarded: router.counters.forwarded,
    replies_delayed: router.shards.replies.waits,
    calls_retried: router.counters.retried,
    calls_rejected: router.counters.rejected,
    session_table_ratio: sessionPressure.usage.sessions,
    receipt_table_ratio: sessionPressure.usage.receipts,
    ...router.transactions.stats(),
    stream_batches: streams.counters.batches,
    stream_records: streams.counters.records,
    stream_reads: streams.counters.reads,
    ...tracking.stats(),
    ...channels.stats(),
    blocked_pops: pops.size,
    stream_waiting: streams.tails.size,
    stream_maintenance_failing: streams.maintenance.failing,
    watches: watches.size + movements.size,
    snapshots_sent: host.snapshotter.counters.sent,
    snapshots_received: host.snapshotReceiver.counters.received,
    snapshot_bytes_sent: host.snapshotter.counters.bytesSent,
    snapshot_bytes_received: host.snapshotReceiver.counters.bytesReceived,
    snapshot_bytes_reused: host.snapshotReceiver.counters.bytesReused,
  }
}
