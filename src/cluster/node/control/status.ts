import { slotsOfShard } from '../../../base/api/slot.ts'
import type { Detector } from '../../../core/gossip/detector.ts'
import { isGone, type MemberRecord, type MoveProgress, type ReplicaLag } from '../../../core/gossip/member.ts'
import { awaitsRestore } from '../../../core/metadata/backups.ts'
import { levelOfNode } from '../../../core/metadata/feature-level.ts'
import {
  type ClusterMetadata,
  membersOf,
  metaGroup,
  type ShardRecord,
  storeExpected,
} from '../../../core/metadata/metadata.ts'
import { type Configuration, nodesOf } from '../../shard/replica/configuration.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { type BackupDuty, backupDutyOf } from '../backup/duty.ts'
import { DoublingWait, shardCountAdvice, withDoubling } from '../doubling/status.ts'
import { Component } from '../part.ts'
import { presentNodes } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { ClusterClock } from './cluster-clock.ts'
import type { Controller } from './controller.ts'
import { votersOf } from './majority.ts'
import { MoveEstimate } from './move-estimate.ts'
import type { MovePace } from './move-pace.ts'
import { pinStatus } from './pins.ts'
import type { ClusterStatus, NodeStatus, RebalanceStatus, ShardStatus } from './ports.ts'
import type { Reachability } from './reachability.ts'
import { machinesByNode, type RebalancePlan } from './rebalancer.ts'

/** The limit of the fields that carry durations. */
const uint32Max = 2 ** 32 - 1

interface ClusterViewOptions extends Pick<NodeContext, 'host' | 'clock'> {
  readonly controller: Controller
  readonly detector: Detector
  readonly clusterClock: ClusterClock
  readonly pace: MovePace
  readonly reachability: Reachability
}

/** The cluster as this node sees it. Sources, in order of precedence: local replicas, gossip, cluster metadata. */
export class ClusterView extends Component<ClusterViewOptions> {
  /** For each group without a known leader, when that was first observed. */
  private readonly leaderlessSince = new Map<number, number>()
  /** The starting point of the rebalancing in progress. */
  private run: { readonly doneBefore: number; readonly estimate: MoveEstimate } | null = null
  private readonly doublingWait = new DoublingWait()

  /** Called once per heartbeat, so that the status can distinguish an election from an outage, and a doubling's step from a stall. */
  checkLeaders(): void {
    for (const group of this.options.controller.metadata?.shards.keys() ?? []) this.usableLeaderOf(group)
    const [plan, { metadata }] = [this.options.controller.plan(), this.options.controller]
    if (plan === null || metadata === null) return
    const run = this.runOf(plan, metadata)
    const atMs = this.options.clock.now()
    run?.estimate.add({ atMs, movesDone: metadata.movesDone, bytesDone: this.moveProgress().doneBytes })
    this.doublingWait.check(metadata, run !== null, atMs)
  }

  /** Returns null if nothing is moving. */
  private runOf(plan: RebalancePlan, metadata: ClusterMetadata): ClusterView['run'] {
    const isOpen = [...metadata.shards.values()].some(record => record.operation !== null)
    const isDraining = metadata.nodes.some(node => node.state === 'leaving' || node.state === 'joining')
    const isMoving = plan.moves.length > 0 || isOpen || plan.operations.length > 0 || isDraining
    this.run = isMoving
      ? (this.run ?? { doneBefore: metadata.movesDone, estimate: new MoveEstimate() })
      : null
    return this.run
  }

  /** The leader of a group whose quorum is reachable. Also records since when there has been none. */
  private usableLeaderOf(group: number): ReturnType<ClusterView['leaderOf']> {
    const leader = this.hasQuorum(group) ? this.leaderOf(group) : null
    if (leader !== null) this.leaderlessSince.delete(group)
    else if (!this.leaderlessSince.has(group)) this.leaderlessSince.set(group, this.options.clock.now())
    return leader
  }

  /** The leader of a group and its term, as far as this node knows. */
  leaderOf(group: number): { readonly nodeId: string; readonly term: number } | null {
    const replica = this.options.host.group(group)
    const hint = this.options.detector.view.leaderHint(group)
    if (replica === undefined || replica.halted !== null) return hint
    const nodeId = replica.leaderNode
    const own = nodeId === null ? null : { nodeId, term: replica.raft.term }
    // A replica that a move has removed gets no more heartbeats, so its silence says nothing about the leader.
    if (own === null && hint?.term === replica.raft.term && !isVoterOf(replica)) return hint
    // A hint with a later term reports an election that this replica has not seen yet.
    return hint !== null && hint.term > (own?.term ?? replica.raft.term) ? hint : own
  }

  /** Other nodes that may lead `shard`, most likely first. */
  candidates(shard: number): string[] {
    const self = this.options.detector.view.self.nodeId
    const leader = this.leaderOf(shard)?.nodeId ?? this.claimantOf(shard)
    const record = this.options.controller.metadata?.shards.get(shard)
    const nodes = leader === undefined || leader === self ? [] : [leader]
    const unreachable: string[] = []
    for (const voters of [record?.voters, record?.operation?.voters])
      for (const { node } of voters ?? []) {
        const list = node !== leader && this.options.reachability.isUnreachable(node) ? unreachable : nodes
        if (node !== self && !list.includes(node)) list.push(node)
      }
    nodes.push(...unreachable)
    return nodes
  }

  /** The node that gossip names as the leader, if it responds. It may be unable to connect to the local replica. */
  private claimantOf(shard: number): string | undefined {
    const nodeId = this.options.detector.view.leaderHint(shard)?.nodeId
    return nodeId === undefined || this.options.reachability.isInDoubt(nodeId) ? undefined : nodeId
  }

  /**
   * Whether this node can reach a majority of a group's voters. A voter without a leader has already waited for an election timeout, so a
   * short silence of the others is conclusive. The same applies to any other node that seems to be cut off. Otherwise the gossip timeout
   * applies. A voter that can send to this node but not receive from it does not count, even if it leads.
   */
  hasQuorum(group: number): boolean {
    const replica = this.options.host.group(group)
    const isVoter = replica?.halted === null && isVoterOf(replica)
    const { detector, reachability } = this.options
    if (isVoter && replica.leaderNode !== null && !reachability.isOneWay(replica.leaderNode)) return true
    const voters = this.votersOf(group)
    const isConclusive = isVoter || this.isCutOffFrom(group)
    const responsive = voters.filter(
      node =>
        detector.isResponsive(node) &&
        !reachability.isOneWay(node) &&
        !(isConclusive && reachability.isTimedOut(node)),
    )
    return voters.length === 0 || responsive.length > voters.length / 2
  }

  /** Whether the group's leader and half of all members are silent. A silent leader alone may only be busy. */
  private isCutOffFrom(group: number): boolean {
    const { detector, reachability } = this.options
    const leader = this.leaderOf(group)
    if (leader !== null && !reachability.isTimedOut(leader.nodeId)) return false
    const silent = [...detector.view.otherMembers()].filter(({ nodeId }) => reachability.isTimedOut(nodeId))
    return 2 * silent.length >= detector.view.size
  }

  /** Whether this node can reach a quorum of any shard, including the meta shard. */
  hasAnyQuorum(): boolean {
    const groups = this.options.controller.metadata?.shards.keys() ?? []
    return this.hasQuorum(metaGroup) || [...groups].some(group => this.hasQuorum(group))
  }

  status(): Omit<ClusterStatus, 'timeMs' | 'archives'> {
    const { metadata } = this.options.controller
    const shardCount = metadata?.settings.shardCount ?? 0
    const shards = Array.from({ length: shardCount }, (_, shard) => this.shardStatus(shard, metadata))
    const meta = this.shardStatus(metaGroup, metadata)
    const lagging = this.lagging(shard => (shard === metaGroup ? meta : shards[shard]))
    return {
      clusterId: metadata?.clusterId ?? '',
      epoch: metadata?.epoch ?? 0,
      level: metadata?.level ?? 0,
      shardCount,
      doublings: metadata?.doublings,
      isShardCountAuto: metadata?.isShardCountAuto,
      shardCountAdvice: shardCountAdvice(metadata),
      replicationFactor: metadata?.settings.replicationFactor ?? 0,
      nodes: this.nodes(metadata, shards),
      shards,
      meta,
      lagging,
      rebalance: withDoubling(
        this.rebalance(lagging),
        metadata,
        this.doublingWait.isLasting(metadata, this.run !== null),
      ),
      pins: (metadata?.pins ?? []).map(pin =>
        pinStatus(pin, metadata!, this.options.controller.plan()!.target, shards[pin.shard]!.leader),
      ),
      restore: metadata?.restore,
      isRestoring: metadata?.restore?.holdsClients === true,
      awaitsRestore: awaitsRestore(metadata),
      backups: metadata?.backups ?? [],
    }
  }

  backupDuty(metadata: ClusterMetadata): BackupDuty {
    const members = presentNodes(metadata)
      .map(({ nodeId }) => this.options.detector.view.member(nodeId))
      // Incarnation 0 means that the record is still the one from the member's registration, so gossip has brought nothing yet.
      .map(member => (member?.incarnation === 0 ? undefined : member))
    return backupDutyOf({ metadata, members, metaLeader: this.leaderOf(metaGroup)?.nodeId ?? null })
  }

  /** Omits the reports by former leaders and on former members. They are outdated, and a node that is down cannot withdraw them. */
  private lagging(statusOf: (shard: number) => ShardStatus | undefined): ReplicaLag[] {
    const { view } = this.options.detector
    const lagging = view.records().flatMap(({ nodeId, lags = [] }) =>
      (nodeId === view.self.nodeId ? this.options.host.catchUp.lags : lags).filter(({ shard, node }) => {
        const { leader = null, voters = [], learners = [] } = statusOf(shard) ?? {}
        return leader === nodeId && (voters.includes(node) || learners.includes(node))
      }),
    )
    return lagging.sort((a, b) => a.shard - b.shard)
  }

  /** Whether the group's leader has reported that this node's snapshot must not be paced. */
  isHurried(group: number): boolean {
    const { view } = this.options.detector
    const { lags = [] } = view.member(this.leaderOf(group)?.nodeId ?? '') ?? {}
    return lags.some(
      ({ shard, node, isHurried }) => isHurried && shard === group && node === view.self.nodeId,
    )
  }

  /** The local replica's configuration, or null if there is none or the cluster metadata is newer. */
  private configurationOf(group: number): Configuration | null {
    const configuration = this.options.host.group(group)?.configuration
    const index = this.options.controller.metadata?.shards.get(group)?.index ?? 0
    return configuration !== undefined && configuration.index > 0 && configuration.index >= index
      ? configuration
      : null
  }

  private votersOf(group: number): readonly string[] {
    const configuration = this.configurationOf(group)
    if (configuration !== null) return nodesOf(configuration, configuration.confState.voters)
    return votersOf(this.options.controller.metadata, group)
  }

  private shardStatus(group: number, metadata: ClusterMetadata | null): ShardStatus {
    const { host, detector, clock } = this.options
    const replica = host.group(group)
    const record = metadata?.shards.get(group)
    const leader = this.usableLeaderOf(group)
    const since = this.leaderlessSince.get(group)
    const isMeta = group === metaGroup || metadata === null
    const { from, to } = isMeta ? { from: 0, to: 0 } : slotsOfShard(group, metadata.settings.shardCount)
    const configuration = this.configurationOf(group)
    const locked =
      leader && detector.view.member(leader.nodeId)?.overdueLocks?.find(({ shard }) => shard === group)
    return {
      shardId: group,
      slots: [from, to],
      term: leader?.term ?? replica?.raft.term ?? 0,
      leader: leader?.nodeId ?? null,
      ...(since !== undefined && { leaderlessMs: Math.min(Math.round(clock.now() - since), uint32Max) }),
      ...(locked ? { locked: { keys: locked.keys, primary: locked.primary } } : {}),
      failuresTolerated: failuresTolerated(record, this.votersOf(group)),
      voters: this.votersOf(group),
      learners:
        configuration === null
          ? (record?.learners.map(member => member.node) ?? [])
          : nodesOf(configuration, configuration.confState.learners),
      applied: replica?.appliedIndex ?? 0,
    }
  }

  private nodes(metadata: ClusterMetadata | null, shards: readonly ShardStatus[]): NodeStatus[] {
    const { detector, reachability, clusterClock } = this.options
    const registered = metadata?.nodes.filter(node => node.state !== 'left') ?? []
    const mismatches = metadata && this.backupDuty(metadata).mismatches
    const machines = metadata && machinesByNode(metadata)
    return registered.map(node => {
      const { nodeId, storeId, state } = node
      const member = detector.view.member(nodeId)
      // Gossip reports a new address sooner than the cluster metadata, which needs a quorum.
      const { peerAddress, clientAddress, zone } = member ?? node
      const gossiped = member?.state ?? 'joining'
      const isSelf = member === detector.view.self
      const isOneWay = isSelf ? reachability.isUnreached : reachability.isOneWay(nodeId)
      const responsive = gossiped === 'alive' && isOneWay ? 'suspect' : gossiped
      const seen = storeId === storeExpected ? 'dead' : responsive
      const replicas = [...(metadata?.shards ?? [])].filter(
        ([group, record]) => group !== metaGroup && membersOf(record).some(member => member.node === nodeId),
      ).length
      return {
        nodeId,
        address: peerAddress,
        clientAddress,
        state: state === 'joining' ? 'joining' : state === 'leaving' && seen === 'alive' ? 'leaving' : seen,
        zone,
        replicas,
        leaders: shards.filter(shard => shard.leader === nodeId).length,
        disk: member?.disk ?? 'ok',
        silentMs: detector.silenceMs(nodeId),
        redisClusterPort: member?.redisClusterPort ?? 0,
        rules: member?.rules ?? '',
        level: levelOfNode(node),
        isUnreachable: state !== 'joining' && reachability.isUnreachable(nodeId),
        clockAheadMs: clusterClock.offMs(nodeId),
        ...(member?.certificateExpiresMs ? { certificateExpiresMs: member.certificateExpiresMs } : {}),
        ...(state === 'leaving' && { leaving: true }),
        ...(machines?.has(nodeId) && { machine: machines.get(nodeId)! }),
        ...(member?.version ? { version: member.version } : {}),
        ...(member && bytesOf(member, replicas)),
        ...(member && loadOf(member)),
        ...(member?.failures?.length ? { failures: { messages: [...member.failures] } } : {}),
        ...(member?.failedReloads ? { failedReloads: member.failedReloads } : {}),
        ...(mismatches?.has(nodeId) && { backupMismatch: mismatches.get(nodeId)! }),
        ...(member?.duplicateAddress ? { duplicateAddress: member.duplicateAddress } : {}),
        ...(member?.stuckGroups?.length ? { stuck: { shardIds: [...member.stuckGroups] } } : {}),
        ...(member?.divergedReplicas ? { divergedReplicas: member.divergedReplicas } : {}),
        ...((member?.releaseLevel ?? 0) > levelOfNode(node) ? { releaseLevel: member!.releaseLevel! } : {}),
      }
    })
  }

  private rebalance(lagging: readonly ReplicaLag[]): RebalanceStatus {
    const { controller, pace } = this.options
    const plan = controller.plan()
    const { metadata } = controller
    if (plan === null || metadata === null) {
      return { ...idle, state: 'blocked', blockedBy: 'the cluster metadata is not known yet' }
    }
    const run = this.runOf(plan, metadata)
    const speed = metadata.isFullSpeed && { isFullSpeed: true }
    if (run === null) {
      // Only the meta leader starts transfers.
      const wanted = this.hasQuorum(metaGroup) ? [...controller.wantedTransfers(metadata).keys()] : []
      // A leader stays while it helps a follower to catch up. That is worth waiting for only if the follower makes progress.
      const stalled = new Set(
        lagging.filter(({ state }) => state === 'absent' || state === 'waiting').map(({ shard }) => shard),
      )
      const leadersToMove = wanted.filter(shard => !stalled.has(shard) && this.hasQuorum(shard)).length
      const gatheredOn = controller.gatheredOn(metadata)
      return {
        leadersToMove,
        ...(gatheredOn !== null && { gatheredOn }),
        ...idle,
        ...speed,
        state: metadata.isPaused ? 'paused' : 'idle',
      }
    }
    const movesDone = metadata.movesDone - run.doneBefore
    const movesTotal = movesDone + plan.moves.length
    const { doneBytes, leftBytes, bytesPerSecond } = this.moveProgress()
    const secondsLeft = run.estimate.secondsLeft(plan.moves.length, leftBytes)
    const blockedBy = plan.blockedBy ?? this.obstacleTo(plan.moves)
    const limitedBy = pace.limit()
    return {
      ...speed,
      ...(limitedBy !== null && { limitedBy }),
      state: metadata.isPaused ? 'paused' : blockedBy !== null ? 'blocked' : 'running',
      movesDone,
      movesTotal,
      movesBlocked: plan.movesBlocked,
      bytesDone: doneBytes,
      bytesTotal: doneBytes + leftBytes,
      bytesPerSecond,
      etaSeconds: secondsLeft === null ? null : Math.min(Math.ceil(secondsLeft), uint32Max),
      blockedBy: metadata.isPaused ? 'paused by the operator' : blockedBy,
    }
  }

  private obstacleTo(moves: readonly { readonly shard: number }[]): string | null {
    const { clock, detector } = this.options
    const isLeaderless = (shard: number) =>
      this.leaderOf(shard) === null &&
      clock.now() - (this.leaderlessSince.get(shard) ?? clock.now()) > electionMsMax
    const stuck = moves.find(({ shard }) => isLeaderless(shard))
    if (stuck !== undefined) return `shard ${stuck.shard} has no leader`
    const member = detector.view
      .records()
      .find(({ state, moves }) => moves?.obstacle !== undefined && !isGone(state))
    return member === undefined ? null : `${member.nodeId} ${member.moves!.obstacle}`
  }

  /** The sum of what the leaders report (move-meter.ts). */
  private moveProgress(): MoveProgress {
    const sum = { doneBytes: 0, leftBytes: 0, bytesPerSecond: 0 }
    for (const { state, moves } of this.options.detector.view.records()) {
      if (moves == null || isGone(state)) continue
      sum.doneBytes += moves.doneBytes
      sum.leftBytes += moves.leftBytes
      sum.bytesPerSecond += moves.bytesPerSecond
    }
    return sum
  }
}

/**
 * During a joint change, the group's own configuration already lists the new voters, but the group still needs the old ones. The record
 * lists new voters only after the operation has closed. A removal shows in the configuration first, so the lower result counts.
 */
function failuresTolerated(record: ShardRecord | undefined, voters: readonly string[]): number {
  if (record === undefined) return 0
  const spare = (count: number) => Math.floor((count - 1) / 2)
  const unfit = record.voters.filter(({ replica }) => record.unfit.includes(replica)).length
  return Math.max(0, Math.min(spare(record.voters.length) - unfit, spare(voters.length)))
}

const isVoterOf = ({ id, configuration }: Replica) => configuration.confState.voters.includes(id)

/** A shard without a leader for longer than this blocks its move. */
const electionMsMax = 10_000

const idle: RebalanceStatus = {
  state: 'idle',
  movesDone: 0,
  movesTotal: 0,
  bytesDone: 0,
  bytesTotal: 0,
  bytesPerSecond: 0,
  etaSeconds: null,
  blockedBy: null,
}

function loadOf({ work, state }: MemberRecord): Pick<NodeStatus, 'loadPercent' | 'busiestShard'> {
  if (isGone(state)) return {}
  if (work == null || work.shardPercent === 0) return { loadPercent: work?.percent ?? 0 }
  return {
    loadPercent: work.percent,
    busiestShard: { shardId: work.shard, loadPercent: work.shardPercent, limitPercent: work.limitPercent },
  }
}

/** A member that has not been heard from has an empty load. */
function bytesOf({ load }: MemberRecord, replicas: number): Pick<NodeStatus, 'bytes'> {
  if (load.storedBytes + load.freeBytes === 0) return {}
  // The metadata lists a new node's first replicas before gossip brings their size.
  const isOutdated = load.storedBytes === 0 && load.replicas < replicas
  return { bytes: { data: isOutdated ? null : load.storedBytes, free: load.freeBytes } }
}
