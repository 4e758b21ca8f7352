/** Creates and connects the components that serve clients: routing, and one or two for each feature. */

import { threadCursors } from '../../core/commands/shared/numeric-cursors.ts'
import { ImageInstalls } from './backup/image-installs.ts'
import { RewindPause } from './backup/rewind-pause.ts'
import { Rewinds } from './backup/rewinds.ts'
import { ShardCopies } from './backup/shard-copies.ts'
import type { ClusterParts } from './cluster-parts.ts'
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
import { every } from './part.ts'
import { execute } from './ports.ts'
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
import type { Service } from './service.ts'
import { SlowLog } from './slow-log/slow-log.ts'
import { Streams } from './streams/streams.ts'
import { Sampler } from './top/sampler.ts'
import { Tracking } from './tracking/tracking.ts'
import { Listeners } from './watch/listeners.ts'
import { Watches } from './watch/watches.ts'

export type NodeParts = Readonly<ReturnType<typeof addFeatureParts>>

/** `node` returns the node that these parts make up. */
export function addFeatureParts(cluster: ClusterParts, node: () => Pick<Service, 'submit' | 'stats'>) {
  const { options, context, host, view, detector, reachability, heartbeats, clusterClock, sizes } = cluster
  const { ticker, pauses, leaderWaits, metaRequests, subscribers, nodes, verifier } = cluster
  const { clock, memory } = options
  const sampler = new Sampler({ ...context, streamName: id => streams.known(id)?.name })
  const slowLog = new SlowLog({
    ...context,
    sampler,
    delays: host.delays,
    thresholdMs: options.slowlogThresholdMs,
    notePause: () => ticker.notePause(),
  })
  const leaderTerm = (shard: number) => view.leaderOf(shard)?.term ?? 0
  const evictor = new Evictor({
    ...context,
    leaderTerm,
    space: () => options.disk?.cacheSpace?.(),
    recencyBytesMax: memory?.recencyBytes,
  })
  const router: Router = new Router({
    ...context,
    evictor,
    slowLog,
    callBytesMax: memory?.callsBytes,
    replyBytesMax: memory?.repliesBytes,
    recentWritesBytesMax: memory?.recentWritesBytes,
    leaderTerm,
    // A stopping node refuses connections, but still responds on the open ones.
    isGone: node => context.isSilent(node) && detector.view.member(node)?.isStopping !== true,
    hasRefused: node => reachability.hasRefused(node),
    isOverdue: node => reachability.isOverdue(node),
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
  const clientHold = router.gate.requests
  const rewindPause = new RewindPause({
    ...context,
    requests: clientHold,
    hasCalls: () => router.callsInFlight > 0,
    isStopping: () => cluster.phase.isStopping,
  })
  const streams = new Streams({ ...context, hold: clientHold, contact: leaderContact, router, slowLog })
  const producers = new ProducerCoordinator({ ...context, router, streams })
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
  const movements = new Watches(watching, 'WATCH.THINGS')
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
    execute: call => execute(node(), call),
    watches,
    clock,
    timeoutMs: options.messageTimeoutMs,
  })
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

  // The components behind the administrative calls and backups.
  const stopCheck = new StopCheck({
    ...context,
    status: () => view.status(),
    isStopping: () => detector.view.self.isStopping === true,
  })
  const copies = new ShardCopies({ ...context, transactions: router.transactions.coordinator })
  const placement = new PlacementChanges({
    ...context,
    movesMax: options.rebalanceMovesMax,
    bytesPerSecondMax: options.rebalanceBytesPerSecond,
    survey: () => sizes.collect(),
  })
  const splits = new Splits({
    ...context,
    spareBytes: () => options.spareBytes?.() ?? Number.POSITIVE_INFINITY,
    memoryBytes: () => options.memoryBytes ?? Number.POSITIVE_INFINITY,
    hasCopies: () => copies.isInUse,
  })
  const callPause = new CallPause({
    ...context,
    gate: router.gate,
    longCalls: router.longCalls,
    splits,
    watches: [watches, movements],
  })
  return {
    ...cluster,
    slowLog,
    router,
    // A node that has missed the hold of a doubling must hold its calls before another part reacts to the new count.
    callPause,
    leaderContact,
    splits,
    clientHold,
    rewindPause,
    streams,
    tails: streams.tails,
    evictor,
    staging: streams.staging,
    producers,
    fences,
    watches,
    movements,
    channels,
    scripts,
    pops,
    listeners,
    scanCursors,
    stopCheck,
    copies,
    placement,
    channelReview: {
      periodic: [
        every(options.heartbeatIntervalMs, () =>
          channels.review(heartbeats.isPartitioned || reachability.isUnreached, !heartbeats.isPartitioned),
        ),
      ],
    },
    producerTimeouts: new ProducerTimeouts({ ...context, calls: producers.calls }),
    geoWatches: new GeoWatches({ ...context, watches: movements, router }),
    keyNotifications: new KeyNotifications({ watches, channels, clock }),
    tracking: new Tracking({ watches, clock, bytesMax: memory?.trackingBytes }),
    termination: new Termination(context),
    images: new ImageInstalls(context),
    administration: new Administration({ ...context, metaRequests, nodes, verifier, placement, stopCheck }),
    replication: new Replication({ ...context, router }),
    rewinds: new Rewinds({
      ...context,
      pause: rewindPause,
      pops,
      tails: streams.tails,
      storage: options,
      router,
      catchUp: () => streams.catchUp(),
    }),
    metrics: new MetricsSampler({
      ...context,
      router,
      clockAheadMs: () => clusterClock.offMs(options.nodeId),
      stats: () => node().stats(),
    }),
    databases: new Databases({
      ...context,
      evictor,
      shards: router.shards,
      catchUp: () => placement.catchUp(),
      sizes,
    }),
    doubling: new Driver({
      ...context,
      execute: (command, request) => cluster.controller.execute(command, request),
      shards: router.shards,
      splits,
      pause: callPause,
      archives: cluster.archives,
    }),
  }
}
