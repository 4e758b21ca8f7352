import { hasCode } from '../../base/errors.ts'
import { sleep } from '../../base/lib/clock.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import type { Replica } from '../shard/replica/replica.ts'
import type { ClusterParts } from './cluster-parts.ts'
import type { NodeEnd } from './node-options.ts'
import type { Part, StopStage } from './part.ts'

/** Time limits of a graceful stop: for leadership transfer, and for that and the final checkpoints together. */
const handOverMsMax = 2_000
const stopMsMax = 3_500
/** Concurrent elections delay each other, so a stopping node hands over its leaderships in waves of at least a few replicas. */
const handOverWaves = { count: 10, replicasMin: 4, everyMs: 50 }

/** Starts and stops a node, and runs its parts. It knows the features only as parts. */
export class Lifecycle {
  private shardEpoch = 0
  readonly parts: ClusterParts
  private readonly all: readonly Part[]
  /** The parts that have `progressed`, which is called in every turn of the loop. */
  private readonly following: readonly Part[]
  private readonly onEnd: (end: NodeEnd) => void

  constructor(parts: ClusterParts, all: readonly Part[], onEnd: (end: NodeEnd) => void) {
    this.all = all
    this.following = all.filter(part => part.progressed !== undefined)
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
    // A task can share the timer of an earlier one with a shorter interval.
    for (const { ms, run } of this.all.flatMap(part => part.periodic ?? []).sort((a, b) => a.ms - b.ms))
      parts.intervals.every(ms, run)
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
    const prepared = this.reach('starting', startedMs + stopMsMax)
    parts.host.elections.isStandingDown = true
    parts.heartbeats.announceStop()
    await Promise.all([prepared, this.handOver(startedMs + handOverMsMax)])
    const leftMs = startedMs + stopMsMax - clock.now()
    if (redirectClients !== undefined) await redirectClients()
    const untilMs = clock.now() + leftMs
    await this.reach('handedOver', untilMs)
    await Promise.all([
      lastCalls(),
      this.reach('draining', untilMs),
      parts.host.checkpointer.checkpointAll(untilMs),
    ])
    await this.reach('drained', untilMs)
    parts.eventLog.stop('it was restarted after a shutdown')
    parts.phase.isStopping = true
    parts.intervals.stop()
    await parts.host.stop()
  }

  private reach(stage: StopStage, untilMs: number): Promise<unknown> {
    return Promise.all(this.all.map(part => part.onStop?.[stage]?.(untilMs)))
  }

  /**
   * Transfers the leaderships. It also ends the periodic sweeps, and applies the entries that the node has proposed so far. If such an
   * entry were applied after a watch has ended, and no other replica had its changes, the watch could not continue after the restart.
   */
  private async handOver(untilMs: number): Promise<void> {
    const { parts } = this
    const { clock } = parts.options
    const { count, replicasMin, everyMs } = handOverWaves
    const size = Math.max(replicasMin, [...parts.host.all()].length / count)
    parts.host.sweeps.stop()
    let ends: { readonly replica: Replica; readonly index: number }[] | null = null
    for (let wave = 1; ; wave++) {
      if (this.all.some(part => part.isProposing)) ends = null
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
    // Responses to heartbeats count only once the metadata lists their sender, so earlier heartbeats would seem to have had no response.
    for (const nodeId of parts.nodes.update(metadata)) parts.reachability.forget(nodeId)
    parts.membership.confirm(metadata)
    for (const { nodeId, storeId, state } of metadata.nodes) {
      if (state !== 'left') continue
      parts.clusterClock.forget(nodeId)
      parts.reachability.forget(nodeId)
      if (nodeId === parts.nodeId && storeId === parts.options.storeId) this.left()
    }
    if (this.shardEpoch !== parts.controller.sharding.shardEpoch) {
      this.shardEpoch = parts.controller.sharding.shardEpoch
      for (const part of this.all) part.doubled?.()
    }
    for (const part of this.all) part.registered?.(metadata)
    if (!parts.phase.isReady) return
    parts.membership.reportOtherFactor()
    void parts.membership.announce()
  }

  onProgress(replica: Replica): void {
    for (const part of this.following) part.progressed!(replica)
  }

  stats(): Readonly<Record<string, number>> {
    const sums = { ...this.parts.options.processStats() }
    for (const [name, value] of this.all.flatMap(part => Object.entries(part.stats?.() ?? {})))
      sums[name] = (sums[name] ?? 0) + value
    return sums
  }
}
