import { hasCode } from '../../base/errors.ts'
import { sleep } from '../../base/lib/clock.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import type { Replica } from '../shard/replica/replica.ts'
import { ShardCopies } from './backup/shard-copies.ts'
import { ClusterClock } from './control/cluster-clock.ts'
import { LoadMeter } from './control/load-meter.ts'
import { MetricsSampler } from './control/metrics.ts'
import { SizeSurvey } from './control/size-survey.ts'
import { dueCheckMs } from './control/verifier.ts'
import { Evictor } from './eviction/evictor.ts'
import type { NodeParts } from './feature-parts.ts'
import { Fences } from './geo/fences.ts'
import { scaleCheckMs, scaleLimits } from './limit-scales.ts'
import type { NodeEnd } from './node-options.ts'
import { ProducerTimeouts } from './producers/timeouts.ts'
import { SubscriberDirectory } from './pubsub/subscriber-directory.ts'
import { SessionPressure } from './session-pressure.ts'
import { maintenanceLimits } from './streams/maintenance.ts'
import { Transactions } from './transactions/transactions.ts'
import { Watches } from './watch/watches.ts'

const pollIntervalMs = 50
/** Time limits of a graceful stop: for leadership transfer, and for that and the final checkpoints together. */
const handOverMsMax = 2_000
const stopMsMax = 3_500
/** A shard waits for all elections that run beside its own, so a stopping node hands over in waves of at least a few replicas. */
const handOverWaves = { count: 10, replicasMin: 4, everyMs: 50 }

/** Starts and stops the components of a node. */
export class Lifecycle {
  private doublings = 0
  readonly parts: NodeParts
  private readonly onEnd: (end: NodeEnd) => void

  constructor(parts: NodeParts, onEnd: (end: NodeEnd) => void) {
    this.onEnd = onEnd
    this.parts = parts
  }

  /**
   * Recovers from disk, then bootstraps, joins or resumes. Resolves once the node is a member, or rejects if it cannot
   * be.
   */
  async start(): Promise<void> {
    const { parts } = this
    const { options, controller, membership } = parts
    membership.rejectFormerMember()
    parts.host.recovery.recover(options.recovered)
    if (options.clusterId !== null) void membership.checkSeeds()
    parts.ticker.start()
    startPeriodicTasks(parts)
    if (parts.host.group(metaGroup) === undefined || membership.clusterId === null) await membership.enter()
    controller.refresh()
    parts.observer.started()
    // A leader needs the other nodes' clocks before it timestamps its first entry.
    parts.heartbeats.sendToAll()
    if (!parts.phase.isStopping) void parts.heartbeats.search()
    for (let waited = 0; !parts.phase.isStopping && !this.isMember(); waited++) {
      await sleep(options.clock, 20)
      if (waited % 150 === 149 && controller.metadata === null) await membership.enterAgain()
    }
    membership.rejectOlderRelease()
    await membership.rejectOtherSettings()
    membership.reportOtherFactor()
    membership.reportHold()
    parts.phase.isReady = true
    parts.eventLog.start()
    void membership.announce()
  }

  private isMember(): boolean {
    const { controller, nodeId } = this.parts
    const own = controller.metadata?.nodes.find(node => node.nodeId === nodeId)
    return own !== undefined && own.state !== 'joining'
  }

  /**
   * Transfers leadership and stops. The node serves everything until `redirectClients` resolves, and keeps
   * forwarding calls until `lastCalls` does. The caller owns the journal, state store and peers, and must close them.
   */
  async stop(
    lastCalls = async (): Promise<void> => {},
    redirectClients?: () => Promise<void>,
  ): Promise<void> {
    const { parts } = this
    if (parts.phase.isStopping) return
    const { clock } = parts.options
    const startedMs = clock.now()
    parts.observer.stopping()
    parts.phase.isReady = false
    parts.copies.stop()
    parts.host.elections.isStandingDown = true
    parts.heartbeats.announceStop()
    await this.handOver(startedMs + handOverMsMax)
    const leftMs = startedMs + stopMsMax - clock.now()
    if (redirectClients !== undefined) await redirectClients()
    const untilMs = clock.now() + leftMs
    // Readers that were sent away earlier would find that this node still leads their shards.
    parts.leaderContact.stop()
    await Promise.all([parts.watches.stop(), parts.movements.stop()])
    parts.streams.tails.stop()
    parts.listeners.stop()
    const drained = lastCalls()
    // Stop this only after the protocols have ended their own waits in the way that their clients expect.
    parts.pops.stop()
    await Promise.all([drained, parts.host.checkpointer.checkpointAll(untilMs)])
    await parts.router.transactions.steps.drain(untilMs)
    parts.eventLog.stop('it was restarted after a shutdown')
    parts.phase.isStopping = true
    parts.intervals.stop()
    await parts.host.stop()
  }

  /**
   * Also ends the periodic sweeps, and applies the entries that the node has proposed so far. If one followed the end of a watch,
   * and no other replica had its changes, the watch could not continue after the restart.
   */
  private async handOver(untilMs: number): Promise<void> {
    const { parts } = this
    const { clock } = parts.options
    const { count, replicasMin, everyMs } = handOverWaves
    const size = Math.max(replicasMin, [...parts.host.all()].length / count)
    parts.host.sweeps.stop()
    let ends: { readonly replica: Replica; readonly index: number }[] | null = null
    for (let wave = 1; ; wave++) {
      // The pause of a doubling adds entries to every shard, and replaces the replicas.
      const phase = parts.controller.metadata?.doubling?.phase
      if (phase === 'holding' || (phase === 'splitting' && parts.splits.isSwitching)) ends = null
      else ends ??= [...parts.host.all()].map(replica => ({ replica, index: replica.raft.lastIndex }))
      const isApplied = ends?.every(
        ({ replica, index }) => !replica.isLeader || replica.appliedIndex >= index,
      )
      if ((parts.controller.handOver(wave * size) === 0 && isApplied) || clock.now() >= untilMs) return
      await sleep(clock, everyMs)
    }
  }

  fail(error: Error): void {
    const { parts } = this
    if (parts.phase.isStopping) return
    if (hasCode(error)) parts.options.log.error(error.message, { code: error.code })
    else parts.options.log.error('stopping after a fatal error', { error })
    parts.eventLog.stop(`its previous process failed: ${error.message}`)
    parts.phase.isReady = false
    parts.phase.isStopping = true
    parts.intervals.stop()
    void parts.host.stop()
    this.onEnd({ kind: 'failed', error })
  }

  left(): void {
    const { parts } = this
    parts.options.log.info('left the cluster')
    this.onEnd({ kind: 'left', hadLeft: !parts.membership.wasMember })
  }

  onMetadata(metadata: ClusterMetadata): void {
    const { parts } = this
    // Responses to heartbeats count only once the metadata lists their sender, so earlier calls look unanswered.
    for (const nodeId of parts.nodes.update(metadata)) parts.reachability.forget(nodeId)
    parts.membership.confirm(metadata)
    for (const { nodeId, storeId, state } of metadata.nodes) {
      if (state !== 'left') continue
      parts.clusterClock.forget(nodeId)
      parts.reachability.forget(nodeId)
      if (nodeId === parts.nodeId && storeId === parts.options.storeId) this.left()
    }
    if (this.doublings !== (metadata.doublings ?? 0)) {
      this.doublings = metadata.doublings ?? 0
      for (const part of [
        parts.callPause,
        parts.leaderContact,
        parts.watches,
        parts.movements,
        parts.streams.tails,
      ])
        part.doubled()
    }
    parts.heartbeats.registered()
    parts.splits.review()
    parts.clientHold.registered()
    parts.streams.registered(metadata)
    parts.evictor.registered(metadata)
    if (!parts.phase.isReady) return
    parts.membership.reportOtherFactor()
    void parts.membership.announce()
  }
}

function startPeriodicTasks(parts: NodeParts): void {
  const { options, controller, intervals } = parts
  intervals.every(options.heartbeatIntervalMs, () => parts.heartbeats.tick())
  intervals.every(options.heartbeatIntervalMs, () => {
    const { isPartitioned } = parts.heartbeats
    parts.channels.review(isPartitioned || parts.reachability.isUnreached, !isPartitioned)
    parts.observer.check()
    parts.silentLeaders.check()
  })
  intervals.every(pollIntervalMs, () => {
    controller.tick()
    parts.splits.review()
    parts.doubling.tick()
  })
  intervals.every(pollIntervalMs, () => {
    parts.router.shards.forwarded.review()
    reviewDeposed(parts)
  })
  intervals.every(pollIntervalMs, () => parts.router.shards.gate.review())
  intervals.every(Transactions.reviewMs, () => parts.router.transactions.review())
  intervals.every(options.cleanupIntervalMs, () => parts.host.sweep())
  intervals.every(Evictor.tickMs, () => parts.evictor.tick())
  intervals.every(dueCheckMs, () => parts.verifier.verifyDue())
  intervals.every(SizeSurvey.intervalMs / (options.surveySpeedup ?? 1), () => parts.sizes.tick())
  intervals.every(ClusterClock.tickMs, () => parts.clusterClock.tick())
  intervals.every(SessionPressure.checkMs, () => parts.sessionPressure.check())
  intervals.every(scaleCheckMs, () => scaleLimits(parts.host, controller.metadata))
  intervals.every(maintenanceLimits.retainMs, () => parts.streams.maintenance.startRound())
  intervals.every(maintenanceLimits.sweepMs, () => parts.streams.maintenance.sweep())
  intervals.every(ProducerTimeouts.checkMs, () => parts.producerTimeouts.check())
  intervals.every(SubscriberDirectory.tickMs, () => parts.subscribers.tick())
  intervals.every(Fences.sweepMs, () => void parts.fences.sweep())
  intervals.every(Watches.fitMs, () => {
    parts.watches.fit()
    parts.movements.fit()
  })
  intervals.every(ShardCopies.idleCheckMs, () => {
    parts.copies.held.expire()
    parts.images.uploads.leases.expire()
  })
  intervals.every(MetricsSampler.pollMs, () => parts.metrics.sample())
  intervals.every(LoadMeter.sampleMs / (options.surveySpeedup ?? 1), () => parts.loadMeter.sample())
}

/** A node that is cut off cannot learn the outcome of its writes, so their callers should not wait for it. */
function reviewDeposed({ deposed, host, view }: NodeParts): void {
  for (const replica of deposed) {
    const { group, writes, leaderNode } = replica
    if (leaderNode !== null || !writes.isWaiting || host.group(group) !== replica) deposed.delete(replica)
    else if (!view.hasQuorum(group))
      writes.abandonUpTo(Number.POSITIVE_INFINITY, `this node has lost the quorum of shard ${group}`)
  }
}
