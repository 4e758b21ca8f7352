import type { Sharding } from '../../../base/api/slot.ts'
import { hasCode, notReady, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import {
  type CloseRequest,
  MetadataReader,
  metaCommands,
  type ReportRequest,
  type StateRequest,
  type UnfitResponse,
} from '../../../core/metadata/commands.ts'
import { clipped } from '../../../core/metadata/event-log/rows.ts'
import { commonLevel, levelIn, rejectAbove } from '../../../core/metadata/feature-level.ts'
import {
  type ClusterMetadata,
  groupNaming,
  isOut,
  memberIdsOf,
  metaGroup,
  type NodeRecord,
  namedBy,
  type ShardRecord,
} from '../../../core/metadata/metadata.ts'
import { encodeChange } from '../../shard/replica/configuration.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { Settled } from '../../shard/writes/proposal.ts'
import { automaticDoubling } from '../doubling/due.ts'
import { causeOfMove, causeOfRelief } from '../event-log/move-cause.ts'
import type { NewEvent } from '../event-log/ports.ts'
import { Component, every, type Part, promptMs } from '../part.ts'
import { callNode, callPeer } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Gathering } from './gathering.ts'
import { nextStep } from './next-step.ts'
import type { Once, QuarantineStore } from './ports.ts'
import {
  isLeaving,
  planRebalance,
  type RebalanceInput,
  type RebalancePlan,
  targetPlacement,
} from './rebalancer.ts'
import { reliefOf, type Target } from './sized-target.ts'
import { SlowStart } from './slow-start.ts'

/**
 * Carries out the decisions of the meta shard. The controller has three roles. Each is evaluated from scratch in every
 * round and keeps no state that a crash could lose:
 *
 *   every node           creates the replicas that operations assign to it, and destroys those that were removed
 *   a shard's leader     takes the next step of the shard's operation
 *   the meta leader      opens operations, admits and removes nodes, and balances leadership
 */
export interface ControllerOptions extends NodeContext, Omit<RebalanceInput, 'metadata'> {
  readonly quarantine: QuarantineStore
  /** Whether the node reports a full or hung disk. Shards that it leads would stall. */
  readonly isDiskUnusable: (node: string) => boolean
  /** Whether the node has announced that it is stopping. */
  readonly isStopping: (node: string) => boolean
  readonly gathering: Gathering
  /** Whether moves must leave time for clients (move-pace.ts). */
  readonly yieldsToClients: () => boolean
  /** The nodes whose addresses are known. */
  readonly members: () => readonly string[]
  /** Whether a leader should not remove a member yet. */
  readonly delaysRemoval: (leader: Replica, operation: number) => boolean
  /** Records the current sizes and loads. Returns null if the placement depends on neither. */
  readonly measureFor: (change: 'join' | 'leave') => Promise<void> | null
  /** Called when the cluster metadata has changed. */
  readonly onMetadata: (metadata: ClusterMetadata) => void
}

/** A result, with the metadata and the other facts from which it was computed. */
interface Computed<Result> {
  readonly metadata: ClusterMetadata
  readonly facts: string
  readonly result: Result
}

/** A follower that is not behind and lags by at most this many entries can become a voter or the leader. */
const lagEntriesMax = 128
const metaTimeoutMs = 5_000
const planningMsMax = 2 * metaTimeoutMs
/** The maximum number of leadership transfers per round. */
const transfersMax = 8
const transferPauseMs = 1_000
/** The time between rounds while no work is in progress. */
const idleRoundMs = 450
const saveRetryMs = 30_000

export class Controller extends Component<ControllerOptions> implements Part {
  readonly periodic = [every(promptMs, () => this.tick())]
  readonly slowStart = new SlowStart({
    ...this.options,
    onDue: () => this.options.host.isStopped || this.runRound(),
  })
  private reader = new MetadataReader()
  private known: ClusterMetadata | null = null
  /** See `ShardContext.sharding`. */
  sharding: Sharding = { shardCount: 0, shardEpoch: 0 }
  /** Whether the local metadata has a doubling, an open operation, or a node that is joining or leaving. */
  hasOpenWork = false
  private hasLearners = false
  /** The plan depends on the metadata and on which nodes are down or full. It is recomputed when either changes. */
  private lastPlan: Computed<RebalancePlan> | null = null
  /** The placement of leaders depends on the metadata, the current leaders, which nodes are lost, and where leaders may gather. */
  private lastLeaders: Computed<Target> | null = null
  /** The nodes that were leaving in the last planning round. */
  private leaving: readonly string[] = []
  private readonly inProgress = new Set<string>()
  /** When the planning round in progress started. */
  private planningSinceMs = Number.NEGATIVE_INFINITY
  private lastRoundMs = Number.NEGATIVE_INFINITY
  private lastTransferMs = Number.NEGATIVE_INFINITY
  /**
   * The shard at which the next round of transfers starts, so that shards that cannot move do not starve the others.
   */
  private nextTransfer = 0

  get metadata(): ClusterMetadata | null {
    return this.known
  }

  /** The plan according to the local copy of the metadata. */
  plan(): RebalancePlan | null {
    const { isDown, isLost, isFull } = this.options
    const metadata = this.known
    if (metadata === null) return null
    const facts = metadata.nodes
      .map(({ nodeId }) => `${isDown(nodeId)} ${isLost(nodeId)} ${isFull(nodeId)}`)
      .join()
    if (this.lastPlan?.metadata !== metadata || this.lastPlan.facts !== facts)
      this.lastPlan = { metadata, facts, result: planRebalance({ ...this.options, metadata }) }
    return this.lastPlan.result
  }

  /** Returns a row of the local meta replica, undefined if it is missing, or null if it cannot be read now. */
  row(key: Bytes): Bytes | undefined | null {
    const reply = this.options.host.group(metaGroup)?.peek(metaCommands.get('META.READ')!, [key]) ?? null
    return reply === null ? null : reply.kind === 'value' ? reply.value : undefined
  }

  /** Reloads the metadata after the meta replica has applied entries. */
  refresh(): void {
    if (this.options.host.group(metaGroup) === undefined) return
    let isComplete = true
    const metadata = this.reader.read(key => {
      const row = this.row(key)
      // An unreadable row must not be mistaken for a missing one.
      if (row === null) isComplete = false
      return row ?? undefined
    })
    if (!isComplete) {
      this.reader = new MetadataReader()
      return
    }
    if (metadata === null || metadata === this.known) return
    this.known = metadata
    // The count and the replicas switch together, so that a shard's number always finds the replica with its slots.
    const { shardCount } = metadata.settings
    if (shardCount !== this.sharding.shardCount)
      this.sharding = { shardCount, shardEpoch: metadata.doublings ?? 0 }
    this.options.host.replicas.setShardEpoch(this.sharding.shardEpoch)
    this.hasOpenWork =
      metadata.doubling !== undefined ||
      metadata.nodes.some(node => node.state === 'joining' || node.state === 'leaving') ||
      [...metadata.shards.values()].some(record => record.operation !== null)
    this.hasLearners = [...metadata.shards.values()].some(record => record.learners.length > 0)
    this.options.onMetadata(metadata)
    this.runRound()
  }

  /** Called after a replica has applied entries, which may have completed a step of its operation. */
  progressed(replica: Replica): void {
    if (this.known !== null && replica.isLeader) this.drive(this.known, replica)
  }

  /** Called every few ticks. It runs a round every time while work is in progress, and rarely otherwise. */
  tick(): void {
    if (this.hasOpenWork || this.options.clock.now() - this.lastRoundMs > idleRoundMs) this.runRound()
  }

  /** Runs one round of all three roles. */
  runRound(): void {
    const metadata = this.known
    if (metadata === null) return
    this.lastRoundMs = this.options.clock.now()
    this.reconcile(metadata)
    for (const replica of this.options.host.all()) if (replica.isLeader) this.drive(metadata, replica)
    if (this.options.host.group(metaGroup)?.isLeader) void this.lead(metadata)
    if (this.options.isDiskUnusable(this.options.nodeId)) this.handOver()
  }

  private mayLead(node: string): boolean {
    const { isDown, isSilent, isDiskUnusable, isStopping } = this.options
    return !isDown(node) && !isSilent(node) && !isDiskUnusable(node) && !isStopping(node)
  }

  /** The nodes on which the leaders may gather now, best first. */
  hosts(): readonly string[] {
    return this.options.gathering.hosts(node => this.mayLead(node))
  }

  /** The node on which the leaders of all unpinned shards have gathered. Null if there is none, or if the cluster has no other node. */
  gatheredOn({ settings, pins = [] }: ClusterMetadata): string | null {
    const isFree = (shard: number) => !pins.some(pin => pin.shard === shard && pin.role === 'leader')
    if (this.options.gathering.order().length < 2) return null
    const [first = null, ...others] = [...Array(settings.shardCount).keys()]
      .filter(isFree)
      .map(this.options.leaderOf)
    return others.length > 0 && others.every(leader => leader === first) ? first : null
  }

  // --- Every node ---------------------------------------------------------------------------------------------------

  private reconcile(metadata: ClusterMetadata): void {
    const { host } = this.options
    // After a restart, the metadata may be older than this node's actions. A replica that was destroyed would be
    // created again without its votes and, if it was the first of its group, as the only voter of an empty group.
    if ((this.hasOpenWork || this.hasLearners) && host.group(metaGroup)?.isFresh === true)
      for (const [group, record] of metadata.shards) this.createMissing(metadata, group, record)
    for (const [id, each] of host.replicas.unreadable)
      if (each.group !== null && host.replicas.isCurrent(each)) this.destroyIfOut(metadata, each.group, id)
    for (const [id, unfit] of host.replicas.quarantined) {
      if (!host.replicas.isCurrent(unfit)) continue
      // If the replica's configuration is lost, the metadata may still name its group.
      const group = unfit.group ?? groupNaming(metadata, id)
      if (group === null) {
        // The replica has left its unknown group only if it is out of every group, which is never true of a forgotten ID. With stale
        // metadata, a child of a doubling would seem to be out of every group.
        const isKnown =
          (metadata.children ?? metadata.doublings) === undefined || host.group(metaGroup)?.isFresh === true
        const hasLeft = isKnown && [...metadata.shards.keys()].every(each => isOut(metadata, each, id))
        if (hasLeft && !this.reportOrphans(metadata)) this.destroy(null, id)
        continue
      }
      this.reportUnfit(metadata, group, id)
      if (host.replica(id) === undefined) this.destroyIfOut(metadata, group, id)
    }
    for (const replica of host.replicas.all()) {
      if (replica.isDiverged) this.saveDiverged(metadata, replica)
      else if (!host.replicas.isCurrent(replica)) continue
      // A replica that a backup has yet to copy stays. Once removed it does not lead, so that copy starts at once
      // (backup/barrier-copies.ts).
      else if (!replica.awaitsCopy) this.destroyIfOut(metadata, replica.group, replica.id)
    }
  }

  /**
   * A quarantined replica whose group is unknown may be a parent, and then nothing would start its children. This reports each voter that
   * the node should have and lacks as unfit, and returns whether there was any.
   */
  private reportOrphans(metadata: ClusterMetadata): boolean {
    const { host, nodeId } = this.options
    if (metadata.doublings === undefined) return false
    const orphans = [...metadata.shards].flatMap(([group, { voters, unfit }]) =>
      voters
        .filter(
          ({ node, replica }) => node === nodeId && !host.replicas.has(replica) && !unfit.includes(replica),
        )
        .filter(() => group !== metaGroup && !host.replicas.hasAncestor(group))
        .map(({ replica }) => ({ group, replica })),
    )
    for (const { group, replica } of orphans) this.reportUnfit(metadata, group, replica)
    return orphans.length > 0
  }

  private createMissing(
    metadata: ClusterMetadata,
    group: number,
    { operation, learners, unfit, birth }: ShardRecord,
  ): void {
    const { host, nodeId, log } = this.options
    // An operation closes without a learner whose node is down, so that node may never see the operation.
    const wanted = operation === null ? learners : [...operation.voters, ...operation.learners]
    const shardEpoch = group === metaGroup ? 0 : metadata.doublings
    // The parent is about to start these replicas (doubling/splits.ts).
    if (wanted.length > 0 && group !== metaGroup && host.replicas.hasAncestor(group)) return
    for (const { node, replica } of wanted) {
      // An operation can still name a replica that was lost with this node's directory. An empty replica with that ID could vote for a
      // candidate that lacks entries which the lost replica has acknowledged.
      if (node !== nodeId || host.replicas.has(replica) || unfit.includes(replica)) continue
      this.once(`create ${replica}`, async () => {
        await host.replicas.create(group, replica, birth, shardEpoch)
        log.debug('replica created', { group, replica })
      })
    }
  }

  private destroyIfOut(metadata: ClusterMetadata, group: number, id: number): void {
    if (isOut(metadata, group, id)) this.destroy(group, id)
  }

  private destroy(group: number | null, id: number): void {
    const { host, log } = this.options
    // A parent would start a destroyed child again, without its votes (doubling/splits.ts).
    if (group !== metaGroup && host.replicas.hasAncestor(group)) return
    // The metadata has removed this ID, and IDs are never reused, so the replica no longer counts.
    this.once(`destroy ${id}`, async () => {
      await host.destroy(id)
      log.info('replica removed', { group, replica: id })
    })
  }

  /** A diverged replica is replaced only after its rows have been saved. */
  private saveDiverged(metadata: ClusterMetadata, replica: Replica): void {
    const { quarantine, log, clock } = this.options
    const { group, id } = replica
    if (replica.halted === null) return
    this.once(`save ${id}`, async () => {
      const streams = new Map([...metadata.streams.values()].map(stream => [stream.id, stream.name]))
      try {
        const file = await quarantine.save(group, id, replica.state, streams)
        log.error('the cluster has lost committed entries; the data of this replica was saved', {
          group,
          replica: id,
          file,
        })
      } catch (error) {
        log.error('the data of a diverged replica could not be saved', {
          group,
          replica: id,
          error: (error as Error).message,
        })
        // Corrupt rows will never become readable. Other failures, such as a full disk, can be fixed.
        if (!hasCode(error, 'CORRUPT')) return sleep(clock, saveRetryMs)
      }
      if (!this.options.host.isStopped) replica.abandonDiverged()
    })
  }

  /** Reports a quarantined replica to the meta shard, which then assigns this node a replacement. */
  private reportUnfit(metadata: ClusterMetadata, group: number, replica: number): void {
    const record = metadata.shards.get(group)
    if (record === undefined || record.unfit.includes(replica) || isOut(metadata, group, replica)) return
    this.once(`report ${replica}`, async () => {
      const { metaReplica } = await this.execute<UnfitResponse>('META.UNFIT', { group, replica })
      this.options.log.info('requested a replacement replica', { group, unfit: replica })
      // The lost replica was the source of the metadata, so its replacement must be created here.
      if (group === metaGroup && metaReplica !== null)
        await this.options.host.replicas.create(metaGroup, metaReplica)
    })
  }

  /** Runs `work` unless work of that name is in progress. A failure is logged, and the next round retries. */
  private once(name: string, work: () => Promise<void>): void {
    if (this.inProgress.has(name)) return
    this.inProgress.add(name)
    work()
      .catch((error: Error) => this.options.log.warn(`${name} failed`, { error: error.message }))
      .finally(() => this.inProgress.delete(name))
  }

  // --- A shard's leader ---------------------------------------------------------------------------------------------

  private drive(metadata: ClusterMetadata, replica: Replica): void {
    const record = metadata.shards.get(replica.group)
    if (record === undefined) return
    const { operation } = record
    // If the group has already taken a step of a newer operation, the local metadata is stale or was forced.
    if (operation === null || operation.id < replica.configuration.operation) {
      this.reportForced(record, replica)
      return
    }
    // A forced meta shard must skip forgotten IDs before it assigns any, and its operation may wait for the lost voters.
    if (replica.group === metaGroup && this.reportForced(record, replica)) return
    if (!this.dropLogBeforeForced(replica)) return
    const isCaughtUp = (id: number) => id === replica.id || this.isCaughtUp(replica, id)
    const { isDown, isDiskUnusable, isFull, isStopping } = this.options
    const isAbsent = (node: string) => isDown(node) || isLeaving(metadata, node)
    const step = nextStep(operation, replica.configuration, replica.id, isCaughtUp, isAbsent, isDiskUnusable)
    switch (step.kind) {
      case 'wait':
        return
      case 'transfer': {
        const among = (may: (node: string) => boolean) =>
          step.to.filter(id => isCaughtUp(id) && may(replica.nodeOf(id) ?? ''))
        this.options.host.transfers.request(replica, () => {
          const usable = among(node => this.mayLead(node))
          // If all disks are full, this operation may be what frees one.
          return usable.length > 0 ? usable : among(node => isFull(node) && !isStopping(node))
        })
        return
      }
      case 'change': {
        const { kind, replica: id } = step.changes[0]!
        // An unfit replica serves no entries, so an archive gains nothing by it.
        const mayHaveEntries = kind === 'removeNode' && !record.unfit.includes(id)
        if (mayHaveEntries && this.options.delaysRemoval(replica, operation.id)) return
        const context = encodeChange({
          operation: operation.id,
          expectedIndex: replica.configuration.index,
          added: step.added,
        })
        replica.proposeChange({ transition: 'auto', changes: step.changes, context })
        break
      }
      case 'close': {
        const { group } = replica
        const request: CloseRequest = { operation: operation.id, ...currentConfiguration(replica) }
        this.once(`close ${operation.id}`, async () => {
          await this.execute('META.CLOSE', request)
          const nodes = request.voters.map(member => member.node)
          this.options.log.info('operation completed', { group, operation: operation.id, voters: nodes })
        })
        return
      }
    }
    this.options.host.touch(replica)
  }

  /**
   * Raft knows only what a follower has stored, but a new leader must also have applied it before it can serve. A limit on the lag in
   * entries alone would also accept a new, empty replica if the log is short.
   */
  private isCaughtUp(leader: Replica, member: number): boolean {
    return (
      leader.isCaughtUp(member, lagEntriesMax) &&
      this.options.host.catchUp.syncOf(leader, member) === 'in_sync'
    )
  }

  /**
   * A forced configuration is in no entry, so a member that replayed the log would miss it and ignore every later change. This drops the
   * log up to that configuration, and returns true once new members can only catch up by a snapshot.
   */
  private dropLogBeforeForced(replica: Replica): boolean {
    const { forced, members, index } = replica.configuration
    if (forced === undefined || members.length > 1 || replica.raft.firstIndex > index) return true
    const { checkpointer, compactor } = this.options.host
    this.once(`compact ${replica.id}`, async () => {
      await checkpointer.cover(replica, index)
      compactor.compactThrough(replica, index)
    })
    return false
  }

  /** Sends the replica's forced configuration to the meta shard. Returns false if it has none, or if `record` already includes it. */
  private reportForced(record: ShardRecord, replica: Replica): boolean {
    const { forced } = replica.configuration
    if (forced === undefined || forced.at <= (record.forcedAt ?? 0)) return false
    this.once(`report of group ${replica.group}`, async () => {
      await this.execute('META.REPORT', {
        forcedAt: forced.at,
        lastOperation: replica.configuration.operation,
        ...(replica.shardEpoch > 0 && { doublings: replica.shardEpoch }),
        ...currentConfiguration(replica),
      } satisfies ReportRequest)
      this.options.log.warn('the configuration was forced', { group: replica.group, replica: replica.id })
    })
    return true
  }

  // --- The meta shard's leader --------------------------------------------------------------------------------------

  private async lead(metadata: ClusterMetadata): Promise<void> {
    const nowMs = this.options.clock.now()
    // A round that hangs, because its commands wait for a lost quorum, must not block all later rounds.
    if (nowMs - this.planningSinceMs < planningMsMax) return
    this.planningSinceMs = nowMs
    try {
      const measuring = this.hasNewLeave(metadata) ? this.options.measureFor('leave') : null
      if (measuring !== null) await measuring
      await this.admit(metadata)
      await this.raiseLevel(metadata)
      await this.openOperations(metadata)
      // Until the target is recorded, choosing the leaders would repeat the whole search for it.
      const { lastPlan } = this
      if (lastPlan?.metadata !== metadata || lastPlan.result.target.unrecorded === undefined)
        this.moveLeaders(metadata)
      const due = automaticDoubling(metadata)
      if (due !== null)
        await this.execute('META.DOUBLING.START', { doublings: metadata.doublings ?? 0, cause: due.cause })
    } catch (error) {
      this.options.log.debug('planning interrupted', { error: (error as Error).message })
    } finally {
      this.planningSinceMs = Number.NEGATIVE_INFINITY
    }
    // The operations that this round opened may already be complete.
    if (this.known !== metadata) this.options.clock.after(1, () => this.runRound())
  }

  private hasNewLeave({ nodes }: ClusterMetadata): boolean {
    const before = this.leaving
    this.leaving = nodes.filter(({ state }) => state === 'leaving').map(({ nodeId }) => nodeId)
    return this.leaving.some(node => !before.includes(node))
  }

  private async admit(metadata: ClusterMetadata): Promise<void> {
    if (!metadata.shards.has(metaGroup)) return
    const replica = this.options.host.group(metaGroup)
    // A node has joined once it replicates the metadata, because it can then carry out its part.
    const follows = (id: number) => replica?.isCaughtUp(id, lagEntriesMax) === true
    for (const { nodeId, state, metaReplica, cancels } of metadata.nodes) {
      if (state === 'joining' && follows(metaReplica)) {
        const measuring = this.options.measureFor('join')
        if (measuring !== null) await measuring
        await this.execute('META.STATE', { nodeId, state: 'member' })
        this.options.log.info('member joined', { member: nodeId })
      }
      if (state === 'leaving' && isDrained(metadata, nodeId)) {
        const request: StateRequest = { nodeId, state: 'left', members: memberIdsOf(metadata.nodes), cancels }
        const node = await this.execute<NodeRecord>('META.STATE', request)
        if (node.state === 'left') this.options.log.info('member left', { member: nodeId })
      }
    }
  }

  /** Raises the feature level once every member supports a higher one. */
  private async raiseLevel(metadata: ClusterMetadata): Promise<void> {
    const level = commonLevel(metadata.nodes)
    const from = metadata.recordedLevel ?? metadata.level
    if (level <= from) return
    const { raisedTo } = await this.execute<{ raisedTo?: number }>('META.LEVEL', {})
    // The entry cannot record this event itself, because the entry is written at the previous level.
    if (raisedTo !== undefined) {
      const message = `the feature level rose from ${from} to ${raisedTo}`
      this.options.onEvent({ kind: 'upgrade', message, cause: 'every member supports and allows it' })
    }
    this.options.log.info('feature level raised', { from, to: level })
  }

  private async openOperations(metadata: ClusterMetadata): Promise<void> {
    const plan = this.plan()
    if (plan === null || this.known !== metadata) return
    // The next round finds the record, and opens the operations.
    if (plan.target.unrecorded !== undefined) return this.recordTarget(plan.target)
    await Promise.all(
      this.slowStart.admit(metadata, plan).map(request => {
        const cause = clipped(request.cause ?? causeOfMove(metadata, request, this.options))
        return this.execute('META.OPEN', { ...request, cause })
      }),
    )
  }

  /** A leadership transfer is not an operation, so its event is written when the transfer is planned. */
  private async recordTarget({ unrecorded, shards }: Target): Promise<void> {
    const events = shards.flatMap(({ leader, overload }, shard): NewEvent[] => {
      const from = this.options.leaderOf(shard)
      if (overload?.isLoad !== true || from === null || leader === null || from === leader) return []
      const message = `the leadership of shard ${shard} moves from ${from} to ${leader}`
      const cause = causeOfRelief(reliefOf(overload))
      return [{ kind: 'move', shard, nodes: [leader, from], message, cause }]
    })
    await this.execute('META.TARGET', unrecorded)
    for (const event of events) this.options.onEvent(event)
  }

  /** The transfers that the placement calls for and that can start now, by shard. A shard with an open operation has none. */
  wantedTransfers(metadata: ClusterMetadata): Map<number, { readonly from: string; readonly to: string }> {
    const { hash64, leaderOf, isLost } = this.options
    const transfers = new Map<number, { readonly from: string; readonly to: string }>()
    if (metadata.isPaused) return transfers
    const leaders = Array.from({ length: metadata.settings.shardCount }, (_, shard) => leaderOf(shard))
    const hosts = this.hosts()
    const facts = [...leaders, ...metadata.nodes.map(node => isLost(node.nodeId)), ...hosts].join()
    if (this.lastLeaders?.metadata !== metadata || this.lastLeaders.facts !== facts)
      this.lastLeaders = {
        metadata,
        facts,
        result: targetPlacement(metadata, isLost, hash64, leaders, hosts),
      }
    for (const [shard, from] of leaders.entries()) {
      const to = this.lastLeaders.result.shards[shard]!.leader
      if (from === null || to === null || from === to || !this.mayLead(to)) continue
      const record = metadata.shards.get(shard)
      if (record?.operation === null && record.voters.some(member => member.node === to))
        transfers.set(shard, { from, to })
    }
    return transfers
  }

  /** Starts a few of those transfers. */
  private moveLeaders(metadata: ClusterMetadata): void {
    const { clock, log, nodeId } = this.options
    if (metadata.isPaused || clock.now() - this.lastTransferMs < transferPauseMs) return
    this.lastTransferMs = clock.now()
    const { shardCount } = metadata.settings
    const transfers = this.wantedTransfers(metadata)
    let requested = 0
    for (let i = 0; i < shardCount && requested < transfersMax; i++) {
      const shard = this.nextTransfer % shardCount
      this.nextTransfer = shard + 1
      if (!transfers.has(shard)) continue
      const { from, to } = transfers.get(shard)!
      if (this.slowStart.isActive && !metadata.pins?.some(pin => pin.shard === shard)) continue
      requested++
      if (from === nodeId) this.balanceLeader(shard, to)
      else
        callNode(this.options, from, 'transfer', { group: shard, to }, metaTimeoutMs).catch((error: Error) =>
          log.debug('leadership transfer not requested', { group: shard, to, error: error.message }),
        )
    }
  }

  /** Like `transfer`, but balancing can wait: for followers that are catching up, and for a long script that would have to restart. */
  balanceLeader(group: number, to: string): void {
    const { catchUp } = this.options.host
    this.transfer(group, to, replica => !catchUp.isHelping(replica) && !replica.writes.isStalled)
  }

  /** Transfers the leadership of a group to the replica on node `to`, if that replica is a voter and has caught up. */
  transfer(group: number, to: string, isConvenient: (replica: Replica) => boolean = () => true): void {
    const { host } = this.options
    const replica = host.group(group)
    if (replica === undefined) return
    const isSuccessor = (id: number) => replica.nodeOf(id) === to && this.isCaughtUp(replica, id)
    host.transfers.request(replica, () =>
      this.mayLead(to) && isConvenient(replica) ? replica.otherVoters().filter(isSuccessor) : [],
    )
  }

  /**
   * Transfers every leadership that another node can take. Returns the number of groups that are worth waiting for,
   * because they still have a possible successor, or because a successor or a caller is waiting for this node.
   * Only the first `replicasMax` replicas start a transfer.
   */
  handOver(replicasMax = Number.POSITIVE_INFINITY): number {
    const { host } = this.options
    // Gathered leaders move to one node together. If that node falls silent, the controller's next call finds another one first.
    const [firstHost] = this.hosts()
    let left = 0
    for (const [i, replica] of [...host.all()].entries()) {
      if (replica.configuration.confState.voters.length < 2) continue
      const usable = () => replica.otherVoters().filter(id => this.mayLead(replica.nodeOf(id) ?? ''))
      const hasSuccessor = replica.isLeader && usable().length > 0
      if (hasSuccessor || replica.hasPendingRequests || host.elections.isReclaiming(replica)) left++
      if (i >= replicasMax) continue
      const successors = () => {
        const ready = usable().filter(id => replica.isCaughtUp(id, lagEntriesMax))
        const first = ready.filter(id => replica.nodeOf(id) === firstHost)
        return first.length > 0 ? first : ready
      }
      host.transfers.request(replica, successors, true)
    }
    return left
  }

  // --- Metadata commands ---------------------------------------------------------------------------------------------

  /**
   * Runs a metadata command on the meta leader. Rejects with the command's error or with NO_META_LEADER. With `once`, it
   * resolves with a `Decision`.
   */
  async execute<Response>(command: string, request: unknown, hops = 0, once?: Once): Promise<Response> {
    const { host, peers } = this.options
    const replica = host.group(metaGroup)
    if (replica?.isLeader) return this.executeLocally(replica, command, request, once)
    for (const address of hops === 0 ? this.metaAddresses(replica) : []) {
      try {
        return (await callPeer(peers, address, 'meta', { command, request, once }, metaTimeoutMs)) as Response
      } catch (error) {
        if (!mayTryAnother(error)) throw error
      }
    }
    throw new RoundhouseError('NO_META_LEADER', { waitedMs: 0 })
  }

  /**
   * The addresses at which to look for the meta leader: the known leader's, or else those of all members. A node that
   * restarts at a new address receives nothing from the leader, and must still be able to announce that address.
   */
  private metaAddresses(replica: Replica | undefined): string[] {
    const { nodeId, addressOf } = this.options
    const leader = replica?.leaderNode ?? null
    const targets = leader === null ? this.options.members().filter(node => node !== nodeId) : [leader]
    return targets.map(addressOf).filter(address => address !== null)
  }

  private executeLocally<Response>(
    replica: Replica,
    command: string,
    request: unknown,
    once: Once | undefined,
  ): Promise<Response> {
    return new Promise((resolve, reject) => {
      if (this.options.timeMs() > (once?.untilMs ?? Number.POSITIVE_INFINITY))
        throw notReady('the request reached the meta shard too late')
      const settle = (result: Settled) => {
        if (!result.ok) return reject(result.error)
        const reply = result.replies[0]
        const response = JSON.parse(reply?.kind === 'value' ? toUtf8(reply.value) : '{}')
        resolve(once === undefined ? response : { response, isRepeated: result.isDuplicate === true })
      }
      const args = [fromUtf8(JSON.stringify(request ?? null))]
      const deadline = this.options.clock.now() + metaTimeoutMs
      const known = metaCommands.get(command)
      if (known?.access === 'read') replica.enqueueRead({ command: known, args, deadline, settle })
      else {
        const operations = [{ command, args }]
        rejectAbove(this.known, operations, metaCommands)
        const level = levelIn(this.known)
        const session =
          once === undefined
            ? null
            : { id: Buffer.from(once.session, 'hex'), sequence: once.sequence, ackedBelow: once.ackedBelow }
        replica.enqueueWrite({ operations, session, level, deadline, settle })
      }
      this.options.host.touch(replica)
    })
  }
}

function isDrained({ shards }: ClusterMetadata, nodeId: string): boolean {
  const needed = [...shards].flatMap(([group, record]) => {
    // A replaced operation may have promoted its replicas already, so the group may depend on them.
    if (group !== metaGroup) return namedBy(record)
    // An open or replaced operation may have promoted the node already.
    return [...record.voters, ...(record.operation?.voters ?? []), ...record.former]
  })
  return !needed.some(member => member.node === nodeId)
}

function currentConfiguration({ group, configuration }: Replica): Omit<CloseRequest, 'operation'> {
  const { confState, index, members } = configuration
  const named = (ids: readonly number[]) => members.filter(member => ids.includes(member.replica))
  return { group, voters: named(confState.voters), learners: named(confState.learners), index }
}

/** Whether the node did not execute the request, so that another member may be tried. */
function mayTryAnother(error: unknown): boolean {
  return hasCode(error) && error.kind === 'unavailable' && error.code !== 'STORAGE_FAILED'
}
