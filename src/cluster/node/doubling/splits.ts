/**
 * A node's part in a doubling (docs/internals/doubling.md): it builds the children of its replicas, proposes the entries of the shards that
 * it leads, and destroys the parents. Each round starts from the metadata and the replicas, so a crash only causes work to be repeated.
 *
 * Invariant: a node destroys no descendant of a parent that it still has (control/controller.ts). A descendant that the node
 * lacks has therefore never existed, and can be started without the risk of a second vote.
 */

import { hasCode } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { fromUtf8 } from '../../../base/lib/bytes.ts'
import { shardOpen, shardSplit } from '../../../core/commands/doubling/steps.ts'
import type { ChildMembers } from '../../../core/keyspace/doubling/steps.ts'
import { fenceEventsOfChildren } from '../../../core/metadata/fence-streams.ts'
import { type ClusterMetadata, membersOf, metaGroup } from '../../../core/metadata/metadata.ts'
import { type Children, firstIdAt } from '../../shard/doubling/children.ts'
import type { Parent } from '../../shard/loop/replicas.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component, every, type Part, promptMs } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import { doublingBytes, memoryBytesPerReplica } from './needs.ts'
import type { DoublingReport } from './ports.ts'

export interface SplitsOptions extends NodeContext {
  /** What can be written before the disk is nearly full. */
  readonly spareBytes: () => number
  readonly memoryBytes: () => number
  readonly hasCopies: () => boolean
}

/** The delay before children that have failed are built again. */
const retryMs = 2_000

export class Splits extends Component<SplitsOptions> implements Part {
  readonly periodic = [every(promptMs, () => this.review())]
  /** By the parent's ID. An item stays until its children run, or until nothing is left of them. */
  private readonly building = new Map<number, Children>()
  private readonly retiring = new Set<number>()
  /** The term in which a leader has last proposed a step, and that step. */
  private readonly proposed = new WeakMap<Replica, string>()
  private sinceMs = 0
  private lackingBytes = 0
  private lacksMemory = false
  private retryAtMs = Number.NEGATIVE_INFINITY

  get children(): readonly Children[] {
    return [...this.building.values()]
  }

  /** Whether this node has yet to start a child, or to learn of its leader. */
  get isSwitching(): boolean {
    const { host } = this.options
    return (
      this.building.size > 0 || [...host.all()].some(each => !each.hasKnownLeader && each.halted === null)
    )
  }

  /** Whether a doubling is in its pause, which adds entries to every shard and replaces the replicas. */
  get isProposing(): boolean {
    const phase = this.options.metadata()?.doubling?.phase
    return phase === 'holding' || (phase === 'splitting' && this.isSwitching)
  }

  registered(): void {
    this.review()
  }

  report(): DoublingReport {
    const { host, hasCopies, metadata, nodeId } = this.options
    const replicas = [...host.all()].filter(each => each.group !== metaGroup && each.halted === null)
    const all = this.children
    // A repeated decision must give the children the IDs under which they already run.
    const hasEnded = ({ id, children }: Replica) =>
      children !== null && firstIdAt(children, nodeId) === (metadata()?.children?.[id] ?? null)
    return {
      doublings: host.replicas.shardEpoch,
      progress: replicas.map(({ id }) => [id, this.building.get(id)?.progress ?? 0]),
      ready: all.filter(each => each.isReady).map(each => each.parent.id),
      ended: replicas.filter(hasEnded).map(each => each.group),
      started: replicas.filter(each => each.appliedIndex > 0).map(each => each.id),
      lackingBytes: this.lackingBytes,
      lacksMemory: this.lacksMemory,
      hasCopies: hasCopies(),
    }
  }

  /** Runs when the metadata has changed, when a parent has applied its last entry, and periodically. */
  review(): void {
    const { host } = this.options
    const metadata = this.options.metadata()
    if (metadata === null || host.isStopped) return
    if (metadata.doubling === undefined && metadata.lastHold === undefined && this.building.size === 0) return
    const wanted = new Map<Replica, number>()
    for (const replica of host.replicas.all()) {
      if (replica.group === metaGroup || replica.halted !== null) continue
      this.propose(metadata, replica)
      const firstId = this.firstChildOf(metadata, replica)
      if (firstId !== undefined) wanted.set(replica, firstId)
    }
    this.build(metadata, wanted)
    for (const parent of host.replicas.parents()) this.retire(metadata, parent)
  }

  // --- A shard's leader ---------------------------------------------------------------------------------------------

  private propose(metadata: ClusterMetadata, replica: Replica): void {
    const { doublings = 0, doubling, lastHold = 0, settings, shards } = metadata
    const { closedBy } = replica
    // A follower would otherwise defer applying its entries for a while.
    if (doubling !== undefined && doubling.phase !== 'preparing') this.options.host.applier.catchUp(replica)
    if (!replica.isLeader || replica.children !== null) return
    if (doubling?.phase === 'splitting' && replica.shardEpoch === doublings - 1) {
      // The records change only after a child has had a leader, and so after an earlier copy of this entry was committed.
      const { voters, learners } = shards.get(2 * replica.group)!
      const shardCount = settings.shardCount / 2
      const fenceEvents = fenceEventsOfChildren(metadata, replica.group)
      const children: ChildMembers = {
        shardCount,
        doublings: replica.shardEpoch,
        voters,
        learners,
        fenceEvents,
      }
      this.proposeOnce(replica, shardSplit.name, JSON.stringify(children))
    } else if (closedBy !== null && replica.shardEpoch === doublings) {
      // If the hold has ended, it was released: after a decision, this copy of the metadata would have another shard count.
      const isReleased = closedBy < lastHold || (closedBy === lastHold && doubling?.phase !== 'holding')
      const isForgotten = closedBy > lastHold && closedBy < (shards.get(metaGroup)?.forcedAt ?? 0)
      if (isReleased || isForgotten) this.proposeOnce(replica, shardOpen.name, String(closedBy))
    }
  }

  private proposeOnce(replica: Replica, command: string, argument: string): void {
    const step = `${replica.raft.term} ${argument}`
    // Like a sweep, the entry would outdate a series in progress.
    const timestampMs = replica.rules.upkeep === 'go' ? replica.stampMs() : null
    if (timestampMs === null || this.proposed.get(replica) === step) return
    const operations = [{ command, args: [fromUtf8(argument)] }]
    const level = featureLevels.doubling
    if (replica.writes.proposeOwn({ timestampMs, session: null, operations, level }) === null) return
    this.proposed.set(replica, step)
    this.options.host.touch(replica)
  }

  // --- Every replica ------------------------------------------------------------------------------------------------

  /** The ID of the first child that should be built for the replica now, if any. */
  private firstChildOf(metadata: ClusterMetadata, replica: Replica): number | undefined {
    const { doublings = 0, doubling, children, restore } = metadata
    if (replica.shardEpoch < doublings - 1 || this.retiring.has(replica.id)) return undefined
    let firstId = children?.[replica.id]
    if (replica.children !== null) firstId = firstIdAt(replica.children, this.options.nodeId)
    // A restore replaces the rows, and a snapshot is about to fill those of a new replica.
    else if (restore !== undefined || replica.appliedIndex === 0) return undefined
    else if (metadata.isPaused && doubling?.phase === 'preparing') return undefined
    if (firstId === undefined) return undefined
    if (this.building.get(replica.id)?.firstId === firstId) return firstId
    // A child that has run before may have voted, so it must not start a second time.
    const { replicas } = this.options.host
    return replicas.has(firstId) || replicas.has(firstId + 1) ? undefined : firstId
  }

  private build(metadata: ClusterMetadata, wanted: ReadonlyMap<Replica, number>): void {
    const { clock, spareBytes, memoryBytes } = this.options
    // Clients need the space more than a doubling that can still wait.
    const isPreparing = metadata.doubling?.phase === 'preparing'
    let neededBytes = 0
    for (const { id, state } of isPreparing ? wanted.keys() : [])
      neededBytes += doublingBytes(state.storedBytes - state.recordBytes, this.building.get(id)?.progress)
    this.lackingBytes =
      isPreparing && wanted.size > 0 ? Math.max(0, Math.floor(neededBytes - spareBytes()) + 1) : 0
    // Shards never merge, so the children must fit. Only an operator's request is checked beforehand, and replicas may have arrived since.
    this.lacksMemory = isPreparing && 2 * wanted.size * memoryBytesPerReplica > memoryBytes()
    const mustWait = this.lackingBytes > 0 || this.lacksMemory
    for (const children of this.building.values()) {
      const isShort = mustWait && children.parent.children === null
      if (wanted.get(children.parent) !== children.firstId || isShort) children.drop()
      else if (children.parent.children !== null) children.hurry()
    }
    if (mustWait) this.retryAtMs = clock.now() + retryMs
    if (clock.now() < this.retryAtMs) return
    // Only one pair is filled at a time, which bounds their memory.
    if ([...this.building.values()].some(each => !each.isFilled)) return
    const next = [...wanted].find(([parent]) => !this.building.has(parent.id))
    if (next !== undefined) void this.start(metadata, ...next)
  }

  private async start(metadata: ClusterMetadata, parent: Replica, firstId: number): Promise<void> {
    const { host, clock, log, onFatal } = this.options
    if (this.building.size === 0) this.sinceMs = clock.now()
    const children = host.childrenOf(parent, firstId, this.sinceMs, () => this.review())
    const { shardCount } = metadata.settings
    this.building.set(parent.id, children)
    try {
      await Promise.all(host.recovery.erasures)
      await children.build(
        parent.children?.shardCount ?? shardCount >> ((metadata.doublings ?? 0) - parent.shardEpoch),
      )
    } catch (error) {
      if (host.isStopped) return
      if (hasCode(error, 'CORRUPT')) parent.halt(error.message)
      else if (hasCode(error, 'NO_SPACE')) {
        log.warn('the children of a shard do not fit on the disk', { group: parent.group })
        this.retryAtMs = clock.now() + retryMs
      } else if (!hasCode(error, 'DOUBLING', 'NOT_READY')) onFatal(error as Error)
    } finally {
      this.building.delete(parent.id)
    }
    this.review()
  }

  /** Destroys a parent that no other node needs. If it has not split here, empty replicas take its place and get snapshots. */
  private retire(metadata: ClusterMetadata, { id, group, shardEpoch }: Parent): void {
    const { host, nodeId, clock, log } = this.options
    const steps = (metadata.doublings ?? 0) - shardEpoch
    if (steps === 1 && metadata.doubling?.phase === 'splitting') return
    if (this.building.has(id) || this.retiring.has(id)) return
    const parent = host.replica(id)
    if (parent?.awaitsCopy === true || parent?.isDiverged === true) return
    // A parent that is waiting for its turn to split stays, unless its children do not fit beside it.
    const isDue = parent?.halted === null && this.firstChildOf(metadata, parent) !== undefined
    if (isDue && clock.now() >= this.retryAtMs) return
    const isChild = (other: Parent) =>
      other.shardEpoch > shardEpoch && other.group >> (other.shardEpoch - shardEpoch) === group
    // A child that is a parent itself takes care of its own descendants.
    const count = host.replicas.parents().some(isChild) ? 0 : 2 ** steps
    const missing = Array.from({ length: count }, (_, i) => group * count + i).flatMap(shard => {
      const record = metadata.shards.get(shard)!
      return membersOf(record)
        .filter(({ node, replica }) => node === nodeId && !record.unfit.includes(replica))
        .map(({ replica }) => ({ shard, replica }))
    })
    // Parents are destroyed one at a time, because each takes syncs of the journal and of the state, which would add up for writes. But a
    // parent must not outlast a child that is being destroyed too, because it would start that child again.
    const mayWait = count > 0 && missing.every(({ replica }) => host.replicas.has(replica))
    if (mayWait && this.retiring.size > 0) return
    this.retiring.add(id)
    const work = async () => {
      await Promise.all(host.recovery.erasures)
      await Promise.all(
        missing.map(({ shard, replica }) => host.replicas.create(shard, replica, null, metadata.doublings)),
      )
      await host.destroy(id)
      log.info('parent removed', { group, replica: id })
    }
    work()
      .catch((error: Error) => log.warn(`destroy ${id} failed`, { error: error.message }))
      .finally(() => this.retiring.delete(id))
  }
}
