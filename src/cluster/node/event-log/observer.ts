/**
 * Turns the states that a node sees into events: its own start, disk, rules and quorum, and the liveness of the other members.
 * Every node reports what it sees of the others, because any single observer could fail with them. The log keeps one report.
 */

import type { EventFacts } from '../../../base/api/event-log/cluster-event.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { bytesText } from '../../../base/lib/units.ts'
import type { Detector } from '../../../core/gossip/detector.ts'
import type { DiskState, MemberRecord } from '../../../core/gossip/member.ts'
import { durationText } from '../../../core/metadata/event-log/changes.ts'
import { type ClusterMetadata, metaGroup } from '../../../core/metadata/metadata.ts'
import { hasMajority, votersOf } from '../control/majority.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component, every, type Part } from '../part.ts'
import type { WrongNode } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import type { EventLog } from './event-log.ts'
import { namesOf } from './silent-leaders.ts'

interface ObserverOptions extends Pick<NodeContext, 'metadata' | 'hasQuorum'> {
  readonly node: NodeOptions
  readonly events: EventLog
  readonly detector: Detector
  readonly disk: () => DiskState
  /** Whether calls to the node fail now, which gossip learns only later. */
  readonly isUnreachable: (node: string) => boolean
}

/** A member is down after this many heartbeats of silence. Gossip suspects it then. */
const downHeartbeats = 7
/** A member that was silent for at most this many heartbeats is known to be reachable. */
const recentHeartbeats = 4
/** Heartbeats of a stopped node that gossip may still deliver through other nodes. */
const lateHeartbeatsMax = 3
/** A wrong node at an address is reported again only after it has not been reached there for this long. */
const wrongNodeQuietMs = 60_000

export class Observer extends Component<ObserverOptions> implements Part {
  readonly periodic = [every(this.options.node.heartbeatIntervalMs, () => this.check())]
  /** The members that were reported as down, with their last records. */
  private readonly down = new Map<
    string,
    { readonly record: MemberRecord; readonly sinceMs: number; readonly cause: string }
  >()
  /** By the message of its event, when a wrong node was last reached. */
  private readonly wrongNodes = new Map<string, number>()
  private disk: DiskState = 'ok'
  private rules = this.options.node.rules?.() ?? ''
  /** Since when the meta shard has had no quorum, and the shards that lost theirs with it. */
  private quorumLoss: { readonly sinceMs: number; readonly shards: readonly number[] } | null = null
  /** When this node was last without a quorum. */
  private cutOffMs = this.options.node.clock.now()
  /** The highest count of shards without a quorum that was reported in the current outage, or 0 outside one. */
  private unavailableCount = 0
  /** All shards that were reported in that outage. */
  private readonly unavailable = new Set<number>()

  private note(event: Omit<EventFacts, 'nodes'>, others: readonly string[] = [], agoMs = 0): void {
    this.options.events.note({ ...event, nodes: [this.options.node.nodeId, ...others] }, agoMs)
  }

  /** Called when the node has a replica of the meta shard. */
  started(): void {
    const { nodeId, clusterId, version, eventBacklog } = this.options.node
    const previous = eventBacklog?.previous ?? null
    const message = `${nodeId} started${version === undefined ? '' : ` with version ${version}`}`
    const crash = 'its previous process was killed or crashed, or its machine failed'
    const restart = previous === null ? 'it was restarted' : (previous.ending ?? crash)
    const cause = clusterId === null ? 'this is its first start' : restart
    this.note({ kind: 'node_up', message, cause })
    // A missing backlog says nothing about the version.
    if (clusterId === null || version === undefined || previous === null || previous.version === version)
      return
    this.note({
      kind: 'upgrade',
      message: `${nodeId} changed from version ${previous.version} to version ${version}`,
      cause: 'it was restarted with another program',
    })
  }

  stopping(): void {
    const { nodeId } = this.options.node
    const own = this.options.metadata()?.nodes.find(node => node.nodeId === nodeId)
    if (own?.state === 'member') this.options.events.note(downEvent(nodeId, shutDown))
  }

  /** A refused connection proves that the process is gone, so it counts even without a quorum. */
  refused(node: string): void {
    const record = this.options.detector.view.member(node)
    // A member that this process has never seen went down at an unknown time.
    if (record === undefined || record.heartbeat === 0) return
    const cause = 'it refuses connections: its process was killed or crashed'
    this.noteDown(record, record.isStopping === true ? shutDown : cause, 0)
  }

  reachedWrongNode({ node, address, reached }: WrongNode): void {
    const { nodeId, clock } = this.options.node
    const message = `${nodeId} called ${node} at ${address}, but reached ${reached}`
    for (const [each, atMs] of this.wrongNodes)
      if (clock.now() - atMs >= wrongNodeQuietMs) this.wrongNodes.delete(each)
    const isReported = this.wrongNodes.has(message)
    this.wrongNodes.set(message, clock.now())
    if (isReported) return
    const cause = `the address has passed to another node, or DNS still has an old address of ${node}`
    this.note({ kind: 'wrong_node', message, cause }, [node])
  }

  /** Why the node is down, or undefined if it is not known to be. */
  downCause(node: string): string | undefined {
    return this.down.get(node)?.cause
  }

  /** Only a node itself can distinguish its pause from a failure of its network. A pause below the election timeout moves no leader. */
  paused(ms: number): void {
    const { nodeId, raft, tickMs, clock } = this.options.node
    if (ms < raft.electionTicks * tickMs) return
    const message = `${nodeId} did not run for ${(ms / 1_000).toFixed(1)}s`
    const stretch = turnBudgetOf(clock).longestSince(clock.now() - ms)
    const cause =
      stretch !== null && 2 * stretch.ms >= ms
        ? `it was busy with ${stretch.name} for ${(stretch.ms / 1_000).toFixed(1)}s, or was frozen or short of CPU time meanwhile`
        : 'its process or machine was frozen, short of CPU time or memory, or busy with one task'
    this.note({ kind: 'node_paused', message, cause }, [], ms)
  }

  /** Called once per heartbeat. */
  check(): void {
    const metadata = this.options.metadata()
    this.checkDisk()
    this.checkRules()
    if (metadata === null) return
    this.checkQuorum(metadata)
    this.checkReturns()
    if (!this.isConnected(metadata)) return
    const { detector } = this.options
    for (const record of detector.view.otherMembers()) {
      if (detector.isResponsive(record.nodeId, downHeartbeats)) continue
      const silenceMs = detector.silenceMs(record.nodeId)
      if (silenceMs < downHeartbeats * this.options.node.heartbeatIntervalMs) continue
      const cause = 'it does not respond: it is frozen, or its machine or network has failed'
      this.noteDown(record, record.isStopping === true ? shutDown : cause, silenceMs)
    }
    this.checkShards(metadata)
  }

  private noteDown(record: MemberRecord, cause: string, agoMs: number): void {
    const { nodeId } = record
    const { events, metadata, node } = this.options
    const state = metadata()?.nodes.find(each => each.nodeId === nodeId)?.state
    // A node that leaves exits by itself, possibly before this one has learned that it has left.
    if (this.down.has(nodeId) || state === 'left' || (state === 'leaving' && cause === shutDown)) return
    this.down.set(nodeId, { record, sinceMs: node.clock.now() - agoMs, cause })
    events.note(downEvent(nodeId, cause), agoMs)
  }

  private checkReturns(): void {
    const { detector, events, node } = this.options
    for (const [nodeId, { record: before, sinceMs }] of this.down) {
      const now = detector.view.member(nodeId)
      const isSameStore = now?.storeId === before.storeId
      if (isSameStore) {
        const isNew =
          now.incarnation > before.incarnation || now.heartbeat > before.heartbeat + lateHeartbeatsMax
        if (!isNew || !detector.isResponsive(nodeId, recentHeartbeats)) continue
      }
      this.down.delete(nodeId)
      // A restart resets the heartbeat. The node then reports its return itself, with the better cause.
      if (!isSameStore || before.isStopping || now.heartbeat <= (before.heartbeat || downHeartbeats)) continue
      events.note({
        kind: 'node_up',
        nodes: [nodeId],
        message: `${nodeId} is up`,
        cause: `it responds again after ${durationText(node.clock.now() - sinceMs)}`,
        isObserved: true,
      })
    }
  }

  /** Whether silence is the fault of the silent node. To a node that is or was just cut off, all others seem to be down. */
  private isConnected(metadata: ClusterMetadata): boolean {
    const { clock, heartbeatIntervalMs } = this.options.node
    const isSettled = clock.now() - this.cutOffMs > downHeartbeats * heartbeatIntervalMs
    const isReachable = (node: string) => this.options.detector.isResponsive(node, recentHeartbeats)
    return isSettled && hasMajority(votersOf(metadata, metaGroup), isReachable)
  }

  private checkQuorum(metadata: ClusterMetadata): void {
    const { node, detector, hasQuorum } = this.options
    const nowMs = node.clock.now()
    if (hasQuorum(metaGroup)) {
      if (this.quorumLoss === null) return
      const { sinceMs, shards } = this.quorumLoss
      const message = `${node.nodeId} has a quorum again after ${durationText(nowMs - sinceMs)}`
      this.note({ kind: 'quorum_restored', shards, message, cause: 'a majority of the meta shard responds' })
      this.quorumLoss = null
      return
    }
    this.cutOffMs = nowMs
    if (this.quorumLoss !== null) return
    const voters = votersOf(metadata, metaGroup)
    const isMissing = (voter: string) => this.down.has(voter) || !detector.isResponsive(voter, 2)
    const missing = voters.filter(isMissing).sort()
    const shards = [...metadata.shards.keys()].filter(
      shard => shard === metaGroup || lacksMajority(metadata, shard, isMissing),
    )
    this.quorumLoss = { sinceMs: nowMs, shards }
    const message = `${node.nodeId} lost the quorum of the meta shard`
    this.note(
      { kind: 'quorum_lost', shards, message, cause: `it cannot reach ${missing.join(', ')}` },
      missing,
    )
  }

  /** With more members than replicas, shards can lose their majority while the meta shard keeps its own. */
  private checkShards(metadata: ClusterMetadata): void {
    if (this.down.size === 0 && this.unavailableCount === 0) return
    const { events, hasQuorum, isUnreachable, detector } = this.options
    const all = [...metadata.shards.keys()].filter(shard => shard !== metaGroup)
    if (all.every(shard => hasQuorum(shard))) {
      if (this.unavailableCount === 0) return
      this.unavailableCount = 0
      const cause = 'a majority of the voters of each shard responds'
      events.note({
        kind: 'shards_available',
        shards: [...this.unavailable],
        message: 'every shard has a quorum again',
        cause,
        isObserved: true,
      })
      this.unavailable.clear()
      return
    }
    // Each shard notices the loss after its own timeout, so the shards are counted by their failed voters, as the health verdict does.
    const hasFailed = (node: string) => !detector.isResponsive(node) || isUnreachable(node)
    const failedVoters = (shard: number) => votersOf(metadata, shard).filter(hasFailed)
    const shards = all.filter(shard => lacksMajority(metadata, shard, hasFailed))
    if (shards.length <= this.unavailableCount) return
    const isFirst = this.unavailableCount === 0
    this.unavailableCount = shards.length
    for (const shard of shards) this.unavailable.add(shard)
    const nodes = [...new Set(shards.flatMap(failedVoters))].sort()
    const incarnations = nodes.map(node => `${node}/${detector.view.member(node)?.incarnation}`)
    events.note({
      kind: 'shards_unavailable',
      nodes,
      shards,
      message: `${shards.length} of ${metadata.settings.shardCount} shards lost their quorum: ${namesOf(shards)}`,
      cause: `their voters on ${nodes.join(', ')} do not respond`,
      // The log takes only the first observation of an outage. A key admits one report of each further failure.
      ...(isFirst ? { isObserved: true } : { key: `unavailable ${shards.length} ${incarnations.join(' ')}` }),
    })
  }

  private checkDisk(): void {
    const { nodeId, disk } = this.options.node
    const [before, state] = [this.disk, this.options.disk()]
    if (state === before) return
    this.disk = state
    const free = `${bytesText(disk?.freeBytes ?? 0)} are free`
    const causes = {
      ok: before === 'hung' ? 'its writes complete again' : free,
      nearly_full: `${free}, which is close to disk_reserve`,
      full: `${free}, and a write failed or would use up disk_reserve`,
      hung: 'a write to the journal does not complete',
    }
    const message = `the disk of ${nodeId} is ${state === 'ok' ? 'usable again' : state.replace('_', ' ')}`
    this.note({ kind: `disk_${state}`, message, cause: causes[state] })
  }

  private checkRules(): void {
    const { nodeId, rules } = this.options.node
    const digest = rules?.() ?? ''
    if (digest === this.rules) return
    this.rules = digest
    const message = `${nodeId} reloaded its users and access rules (${digest})`
    this.note({ kind: 'admin', message, cause: 'their files were changed' })
  }
}

const lacksMajority = (metadata: ClusterMetadata, shard: number, hasFailed: (node: string) => boolean) =>
  !hasMajority(votersOf(metadata, shard), node => !hasFailed(node))

const shutDown = 'it was shut down'

function downEvent(node: string, cause: string) {
  return { kind: 'node_down', nodes: [node], message: `${node} is down`, cause, isObserved: true } as const
}
