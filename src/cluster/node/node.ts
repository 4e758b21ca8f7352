import { RoundhouseError } from '../../base/errors.ts'
import { deferred } from '../../base/lib/deferred.ts'
import { extended } from '../../base/lib/extended.ts'
import { thisRelease } from '../../core/commands/machine/release.ts'
import { withoutLongKeys } from '../../core/commands/shared/long-keys.ts'
import { rejectWhileRestoring } from '../../core/metadata/backups.ts'
import { type ClusterParts, createClusterParts } from './cluster-parts.ts'
import { passwordUse } from './control/password-use.ts'
import { addFeatureParts, type NodeParts } from './feature-parts.ts'
import { executeReset } from './groups/checked-reset.ts'
import { Lifecycle } from './lifecycle.ts'
import type { NodeEnd, NodeOptions } from './node-options.ts'
import type { NodeService } from './node-service.ts'
import type { Part } from './part.ts'
import { peerCommands } from './peer-commands.ts'
import { peerServiceOf } from './peer-requests.ts'
import {
  type Call,
  type CallReceiver,
  type CallResult,
  type CallTarget,
  type OrderHost,
  type PeerService,
  passOutcome,
} from './ports.ts'
import { executeOnNode } from './pubsub/commands.ts'
import { isOnOneKey } from './router.ts'
import { ReroutedCall, type Rerouter } from './routing/rerouted-call.ts'
import { mayPause } from './routing/route.ts'
import { readSlowCalls } from './slow-log/cluster-log.ts'
import { Trace } from './slow-log/trace.ts'
import { sampleCluster } from './top/cluster-sample.ts'
import { usableReplica } from './transactions/trial/local-shard.ts'

/** Client protocols use a node as `Service`, and other nodes as `PeerService`. */
export type Node = NodeParts &
  ClientCalls &
  PeerService &
  Pick<Lifecycle, 'start' | 'stop' | 'stats'> & {
    /** Resolves when the node has left the cluster or failed. */
    readonly ended: Promise<NodeEnd>
  }

/** The methods of `NodeService`. Its other members are parts. */
type ClientCalls = Omit<NodeService, keyof NodeParts | 'stats'>

/** All I/O is injected through the options, so a simulation can run many nodes in one process. */
export function createNode(options: NodeOptions): Node {
  const cluster: ClusterParts = createClusterParts(options, {
    onFatal: error => lifecycle.fail(error),
    onLeft: () => lifecycle.left(),
    onMetadata: metadata => lifecycle.onMetadata(metadata),
    onProgress: replica => lifecycle.onProgress(replica),
    onSplit: () => parts.splits.review(),
    hasCalls: () => router.callsInFlight > 0,
    otherUs: () => channels.spentUs + scripts.spentUs,
    forwarded: () => router.counters.forwarded,
    operations: () => router.counters.calls - router.restoreCalls + streams.counters.reads,
    overdueLocks: () => router.transactions.resolver.overdueLocks(),
    failures: () => [
      options.disk?.failure ?? null,
      ...cluster.host.replicas.failures,
      streams.maintenance.failure,
      ...(options.failures?.() ?? []),
    ],
  })
  const parts: NodeParts = addFeatureParts(cluster, () => node)
  const { router, streams, channels, scripts } = parts
  const end = deferred<NodeEnd>()
  const node: Node = {
    ended: end.promise,
    start: () => lifecycle.start(),
    stop: (lastCalls, redirectClients) => lifecycle.stop(lastCalls, redirectClients),
    stats: () => lifecycle.stats(),
    ...parts,
    ...clientCallsOf(parts, () => node),
    ...peerServiceOf(parts),
  }
  // The compiler rejects a component that uses a name of `Part` for something else, as the host does.
  const { nodeId: _id, host: _host, ...components } = parts
  const lifecycle = new Lifecycle(node, Object.values<Part & object>(components), end.resolve)
  return node
}

function clientCallsOf(parts: NodeParts, node: () => NodeService): ClientCalls {
  const { phase, ticker, controller, router, scripts, slowLog, host, heartbeats, copies, view } = parts
  const fromPeers = peerCommands(router, parts.channels, parts.archives)
  const isHealthy = () =>
    phase.isReady && !host.isDiskHung && !host.recovery.isReplaying && !parts.clusterClock.isTooFarAhead
  /** Runs the call if it is one that the router cannot run by itself, and returns null otherwise. */
  const runAboveRouter = (call: Call): Promise<CallResult> | null =>
    executeOnNode(node(), call) ?? executeReset(parts.streams, router, call) ?? scripts.execute(call)
  /** `isNew`: a client's call starts for the first time. */
  const start = (call: Call, receiver: CallReceiver, isNew = false) => {
    if (phase.isStopping)
      return passOutcome(Promise.reject(new RoundhouseError('SHUTTING_DOWN', {})), receiver)
    ticker.resume()
    // Forwarded calls were admitted by another node.
    if (call.hops === 0) rejectWhileRestoring(controller.metadata, call.command)
    else call.trace = new Trace()
    // The sender has another shard count. Without this check, its shard could be rejected as invalid, an error that no sender retries.
    if (
      call.hops > 0 &&
      (call.shard ?? call.shardEpoch) != null &&
      (call.shardEpoch ?? 0) !== host.replicas.shardEpoch
    )
      throw new RoundhouseError('DOUBLING', {})
    const serve = call.hops > 0 ? fromPeers.get(call.command) : undefined
    if (serve !== undefined)
      return passOutcome(
        slowLog.follow(call, () => serve(call)),
        receiver,
      )
    const fitted = fitKeys(call)
    const command = thisRelease.commands.get(call.command)
    const isPlain = command !== undefined && isOnOneKey(command)
    if (isNew && isPlain && !mayPause(fitted)) return router.submit(fitted, receiver, undefined, rerouter)
    const target = isNew ? rerouted(call, receiver) : receiver
    const running = isPlain ? null : runAboveRouter(fitted)
    if (running === null) router.submit(fitted, target)
    else passOutcome(running, target)
  }
  const rerouter: Rerouter = {
    gate: router.gate,
    longCalls: router.longCalls,
    start,
    isRead: ({ command }) => thisRelease.commands.get(command.toUpperCase())?.access === 'read',
  }
  const rerouted = (call: Call, receiver: CallReceiver) => {
    const [number, startedMs] = [++router.gate.lastNumber, parts.options.clock.now()]
    return new ReroutedCall(rerouter, { call, receiver, number, messages: call.order?.messages, startedMs })
  }
  const enter: CallTarget['submit'] = (call, receiver) => start(call, receiver, call.hops === 0)
  const orderHost: OrderHost = {
    commands: parts.context.commands,
    clock: parts.options.clock,
    sharding: parts.context.sharding,
    pause: router.gate.routes,
    submit: enter,
    count: (...args) => router.countBatched(...args),
    commitMs: () => host.delays.shortestWaitMs,
    hasTransactions: () => !router.transactions.isIdle,
    isContended: () => router.transactions.coordinator.isContended,
    isUnreachable: shard => router.shards.isPartitioned(shard),
    replicaOf: shard => usableReplica(router.transactions.steps, shard, false),
    staysInShard: (command, args) => scripts.modeOf(command, args) === 'one-shard',
    mayPublish: (command, args) => scripts.mayPublish(command, args),
  }
  return {
    submit(call, receiver) {
      if (router.gate.calls.isOn && call.hops === 0)
        router.gate.park(router.gate.calls, call, receiver, () => node().submit(call, receiver))
      else if (call.totalOrder === undefined) enter(call, receiver)
      else call.totalOrder.add(orderHost, fitKeys(call), receiver)
    },
    heartbeat(heartbeat) {
      heartbeats.receive(heartbeat)
      parts.reachability.reached()
      return heartbeats.heartbeat()
    },
    async readChunk(transfer) {
      const { shard, snapshot, part, position, length } = transfer
      const image = host.images.read(shard, snapshot, part, position, length)
      if (image !== null) return image
      if (copies.held.get(snapshot) !== undefined) return copies.readLocally(transfer)
      await host.snapshotter.snapshotOf(snapshot).load?.(part, position, length)
      return host.snapshotter.read(snapshot, part, position, length)
    },
    sharding: parts.context.sharding,
    status() {
      // Sessions start with this time.
      parts.clusterClock.checkForStep()
      return extended(view.status(), {
        timeMs: parts.clusterClock.timeMs,
        archives: parts.archives.status(),
        databasePressure: parts.databases.pressure(),
      })
    },
    slowCalls: query => readSlowCalls(parts.context, slowLog, query),
    top: query => sampleCluster(parts.context, slowLog.sampler, query),
    checkStop: nodeId => parts.stopCheck.check(nodeId),
    claimStop: () => parts.stopCheck.claim(),
    passwordUse: () => passwordUse(parts),
    announceTermination: () => parts.termination.announce(),
    isHealthy,
    isServing: () => isHealthy() && view.hasAnyQuorum(),
  }
}

/** This must run after authorization, which must see the keys as the caller wrote them. */
function fitKeys(call: Call): Call {
  const args = withoutLongKeys(call.command, call.args, thisRelease.commands)
  return args === call.args ? call : { ...call, args }
}
