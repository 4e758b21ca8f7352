import { hasCode, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { sleep } from '../../base/lib/clock.ts'
import { type Deferred, deferred } from '../../base/lib/deferred.ts'
import { extended } from '../../base/lib/extended.ts'
import { thisRelease } from '../../core/commands/machine/release.ts'
import { withoutLongKeys } from '../../core/commands/shared/long-keys.ts'
import { rejectWhileRestoring } from '../../core/metadata/backups.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import type { PeerMessage, RoundFrame } from '../shard/ports.ts'
import type { BackupDuty } from './backup/duty.ts'
import { ShardCopies } from './backup/shard-copies.ts'
import { ClusterClock } from './control/cluster-clock.ts'
import { LoadMeter } from './control/load-meter.ts'
import { MetricsSampler } from './control/metrics.ts'
import { type ClusterPasswordUse, passwordUse } from './control/password-use.ts'
import type { ClusterStatus, StopBlocker } from './control/ports.ts'
import { SizeSurvey } from './control/size-survey.ts'
import { dueCheckMs } from './control/verifier.ts'
import { Evictor } from './eviction/evictor.ts'
import { FeatureParts } from './feature-parts.ts'
import { Fences } from './geo/fences.ts'
import type { NodeEnd, NodeOptions } from './node-options.ts'
import type { NodeService } from './node-service.ts'
import { type PeerCommands, peerCommands } from './peer-commands.ts'
import { PeerRequests } from './peer-requests.ts'
import type { Call, CallReceiver, CallResult, Heartbeat, Identity, PeerService, Transfer } from './ports.ts'
import { ProducerTimeouts } from './producers/timeouts.ts'
import { executeOnNode } from './pubsub/commands.ts'
import { SubscriberDirectory } from './pubsub/subscriber-directory.ts'
import { SessionPressure } from './session-pressure.ts'
import { Trace } from './slow-log/trace.ts'
import { Streams } from './streams/streams.ts'
import { Transactions } from './transactions/transactions.ts'
import { Watches } from './watch/watches.ts'

const pollIntervalMs = 50
/** Time limits of a graceful stop: for leadership transfer, and for that and the final checkpoints together. */
const handOverMsMax = 2_000
const stopMsMax = 3_500
/** A shard waits for all elections that run beside its own, so a stopping node hands over in waves of at least a few replicas. */
const handOverWaves = { count: 10, replicasMin: 4, everyMs: 50 }

/**
 * A node: starts and stops the components, and passes calls to them. Client protocols use it as `Service` and
 * other nodes as `PeerService`. All I/O is injected through its options, so a simulation can run many nodes in one
 * process.
 */
export class Node extends FeatureParts implements NodeService, PeerService {
  /** Resolves when the node has left the cluster or failed. */
  readonly ended: Promise<NodeEnd>
  private readonly end: Deferred<NodeEnd> = deferred<NodeEnd>()
  private readonly peerCommands: PeerCommands
  private readonly peerRequests: PeerRequests

  constructor(options: NodeOptions) {
    super(options)
    this.ended = this.end.promise
    this.peerCommands = peerCommands(this.router, this.channels, this.archives)
    this.peerRequests = new PeerRequests(this, () => this.isReady && !this.heartbeats.isMetadataStale())
  }

  // --- Start and stop -----------------------------------------------------------------------------------------------

  /**
   * Recovers from disk, then bootstraps, joins or resumes. Resolves once the node is a member, or rejects if it cannot
   * be.
   */
  async start(): Promise<void> {
    const { options, controller, membership, intervals } = this
    this.host.recovery.recover(options.recovered)
    if (options.clusterId !== null) void membership.checkSeeds()
    this.ticker.start()
    intervals.every(options.heartbeatIntervalMs, () => this.heartbeats.tick())
    intervals.every(options.heartbeatIntervalMs, () => {
      this.channels.review(this.heartbeats.isPartitioned || this.reachability.isUnreached)
      this.observer.check()
      this.silentLeaders.check()
    })
    intervals.every(pollIntervalMs, () => controller.tick())
    intervals.every(pollIntervalMs, () => {
      this.router.shards.forwarded.review()
      this.reviewDeposed()
    })
    intervals.every(pollIntervalMs, () => this.router.shards.gate.review())
    intervals.every(Transactions.reviewMs, () => this.router.transactions.review())
    intervals.every(options.cleanupIntervalMs, () => this.host.sweep())
    intervals.every(Evictor.tickMs, () => this.evictor.tick())
    intervals.every(dueCheckMs, () => this.verifier.verifyDue())
    intervals.every(SizeSurvey.intervalMs / (options.surveySpeedup ?? 1), () => this.sizes.tick())
    intervals.every(ClusterClock.tickMs, () => this.clusterClock.tick())
    intervals.every(SessionPressure.checkMs, () => this.sessionPressure.check())
    intervals.every(Streams.retainMs, () => this.streams.maintenance.startRound())
    intervals.every(Streams.sweepMs, () => this.streams.maintenance.sweep())
    intervals.every(ProducerTimeouts.checkMs, () => this.producerTimeouts.check())
    intervals.every(SubscriberDirectory.tickMs, () => this.subscribers.tick())
    intervals.every(Fences.sweepMs, () => void this.fences.sweep())
    intervals.every(Watches.fitMs, () => {
      this.watches.fit()
      this.movements.fit()
    })
    intervals.every(ShardCopies.idleCheckMs, () => {
      this.copies.held.expire()
      this.images.uploads.leases.expire()
    })
    intervals.every(MetricsSampler.pollMs, () => this.metrics.sample())
    intervals.every(LoadMeter.sampleMs / (options.surveySpeedup ?? 1), () => this.loadMeter.sample())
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
   * Transfers leadership and stops. The node serves everything until `redirectClients` resolves, and keeps
   * forwarding calls until `lastCalls` does. The caller owns the journal, state store and peers, and must close them.
   */
  async stop(
    lastCalls = async (): Promise<void> => {},
    redirectClients?: () => Promise<void>,
  ): Promise<void> {
    if (this.isStopping) return
    const { clock } = this.options
    const startedMs = clock.now()
    this.observer.stopping()
    this.isReady = false
    this.copies.stop()
    this.host.elections.isStandingDown = true
    this.heartbeats.announceStop()
    await this.handOver(startedMs + handOverMsMax)
    const leftMs = startedMs + stopMsMax - clock.now()
    if (redirectClients !== undefined) await redirectClients()
    const untilMs = clock.now() + leftMs
    // Readers that were sent away earlier would find that this node still leads their shards.
    this.leaderContact.stop()
    await Promise.all([this.watches.stop(), this.movements.stop()])
    this.streams.tails.stop()
    this.promptExpiry.stop()
    const drained = lastCalls()
    // Stop this only after the protocols have ended their own waits in the way that their clients expect.
    this.pops.stop()
    await Promise.all([drained, this.host.checkpointer.checkpointAll(untilMs)])
    await this.router.transactions.steps.drain(untilMs)
    this.eventLog.stop('it was restarted after a shutdown')
    this.isStopping = true
    this.intervals.stop()
    await this.host.stop()
  }

  /** Returns at once if no follower can take over. */
  private async handOver(untilMs: number): Promise<void> {
    const { clock } = this.options
    const { count, replicasMin, everyMs } = handOverWaves
    const size = Math.max(replicasMin, [...this.host.all()].length / count)
    for (let wave = 1; this.controller.handOver(wave * size) > 0 && clock.now() < untilMs; wave++)
      await sleep(clock, everyMs)
  }

  protected fail(error: Error): void {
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

  protected left(): void {
    this.options.log.info('left the cluster')
    this.end.resolve({ kind: 'left', hadLeft: !this.membership.wasMember })
  }

  protected onMetadata(metadata: ClusterMetadata): void {
    this.nodes.update(metadata)
    for (const { nodeId, storeId, state } of metadata.nodes) {
      if (state !== 'left') continue
      this.clusterClock.forget(nodeId)
      this.reachability.forget(nodeId)
      if (nodeId === this.nodeId && storeId === this.options.storeId) this.left()
    }
    this.streams.registered(metadata)
    this.evictor.registered(metadata)
    if (!this.isReady) return
    this.membership.reportOtherFactor()
    void this.membership.announce()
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
    this.reachability.reached()
    return this.heartbeats.heartbeat()
  }

  async readChunk(transfer: Transfer): Promise<Bytes> {
    const { shard, snapshot, part, position, length } = transfer
    const image = this.host.images.read(shard, snapshot, part, position, length)
    if (image !== null) return image
    if (this.copies.held.get(snapshot) !== undefined) return this.copies.readLocally(transfer)
    await this.host.snapshotter.snapshotOf(snapshot).load?.(part, position, length)
    return this.host.snapshotter.read(snapshot, part, position, length)
  }

  /** The cluster time in ms since 1970, or 0 if it is not known. */
  get clusterTimeMs(): number {
    return this.clusterClock.timeMs
  }

  status(): ClusterStatus {
    return extended(this.view.status(), {
      timeMs: this.clusterClock.timeMs,
      archives: this.archives.status(),
      databasePressure: this.databases.pressure(),
    })
  }

  checkStop(node: string): Promise<readonly StopBlocker[]> {
    return this.stopCheck.check(node)
  }

  passwordUse(): Promise<ClusterPasswordUse> {
    return passwordUse(this.options, this.nodes)
  }

  /** Includes this node. Unlike the cluster metadata, it leaves out former members. */
  get memberCount(): number {
    return this.detector.view.size
  }

  isHealthy(): boolean {
    return this.isReady && !this.host.isDiskHung && !this.host.recovery.isReplaying
  }

  announceTermination(): Promise<boolean> {
    return this.termination.announce()
  }

  isServing(): boolean {
    return this.isHealthy() && this.view.hasAnyQuorum()
  }

  /** The node must be a member of its cluster. */
  backupDuty(): BackupDuty {
    return this.view.backupDuty(this.controller.metadata!)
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
    this.reachability.heard(from)
    this.reachability.reached()
    this.host.receive(from, messages)
  }

  receiveRound(from: string, frame: RoundFrame): void {
    this.reachability.heard(from)
    this.reachability.reached()
    this.host.receiveRound(from, frame)
  }

  handleRequest(from: Identity, method: string, body: string): Promise<string> {
    return this.peerRequests.respond(from, method, body)
  }
}
