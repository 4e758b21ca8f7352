/**
 * Checks that memory and queues always stay within their named limits, after every event and on the node where it
 * happened. An unbounded queue is a latent outage that no response would ever reveal.
 *
 * The seed shrinks the limits that a small run can reach (swarm.ts), and they are checked exactly as specified: one
 * proposal may always pass (a limit must not stop progress), the window counts what it admits, and a checkpoint takes
 * time. The other limits have their production values.
 */

import type { Node } from '../../src/cluster/node/node.ts'
import { callBytesMax, callsMax } from '../../src/cluster/node/router.ts'
import { incomingMax } from '../../src/cluster/shard/catch-up/snapshot-receiver.ts'
import type { HostLimits } from '../../src/cluster/shard/loop/host-options.ts'
import { queuedMax, type Replica, sendersMax } from '../../src/cluster/shard/replica/replica.ts'
import { copiedMemtables } from '../../src/cluster/shard/upkeep/checkpointer.ts'
import { nodeUncommittedBytesMax } from '../../src/cluster/shard/writes/proposal.ts'
import { changeLimits } from '../../src/core/keyspace/watch/changes.ts'
import { readsWaitingMax } from '../../src/core/raft/read-only.ts'
import type { Inflights } from '../../src/core/raft/tracker.ts'
import { ownEntryBytesMax } from './journal-rules.ts'

/** A due checkpoint completes within this time on a healthy disk. */
const checkpointMsMax = 4_000
/** One attempt to hold the shards for a doubling postpones it by at most this long (doubling/call-pause.ts). */
const postponedMsMax = 7_100

/** The private counters of a replica. */
interface ReplicaInside {
  readonly senders: { readonly size: number }
}
interface RaftInside {
  readonly readOnly: { readonly count: number }
  readonly postponedReads: { readonly length: number }
}
interface InflightsInside {
  readonly first: number
  readonly used: number
  readonly sizes: readonly number[]
}
interface RingInside {
  readonly bytesMax: number
  readonly valueBytes: number
  readonly keptAfter: number
  readonly first: number
  readonly next: number
  indexAt(sequence: number): number
}
interface HostInside {
  readonly inbox: { readonly length: number }
  readonly limits: HostLimits
  readonly options: { readonly uncommittedBytesMax?: number }
  readonly snapshotReceiver: { readonly incoming: { readonly size: number } }
}
interface RouterInside {
  readonly inFlight: number
  readonly inFlightBytes: number
}

export class Bounds {
  private readonly violated: (text: string) => void
  private readonly nowMs: () => number
  /** Since when a replica's memtable has been over its limit, with a healthy disk and no checkpoint started. */
  private readonly over = new WeakMap<
    Replica,
    { readonly sinceMs: number; readonly lastMs: number; readonly wasPostponed: boolean }
  >()
  /** The revision of each replica when it was first checked. */
  private readonly firstRevisions = new WeakMap<Replica, number>()
  /** The size of the largest entry that any leader accepted. It starts at the size of the changes made during boot. */
  private largestProposal = 128

  constructor(violated: (text: string) => void, nowMs: () => number) {
    this.violated = violated
    this.nowMs = nowMs
  }

  /** Called once per replica. */
  watch({ raft }: Replica): void {
    const counted =
      <Proposal>(propose: (proposal: Proposal) => ReturnType<typeof raft.propose>) =>
      (proposal: Proposal) => {
        const before = raft.uncommittedBytes
        const result = propose(proposal)
        this.largestProposal = Math.max(this.largestProposal, raft.uncommittedBytes - before)
        return result
      }
    raft.propose = counted(raft.propose.bind(raft))
    const proposeAll = raft.proposeAll.bind(raft)
    raft.proposeAll = data => {
      for (const { byteLength } of data) this.largestProposal = Math.max(this.largestProposal, byteLength)
      return proposeAll(data)
    }
    raft.proposeConfChange = counted(raft.proposeConfChange.bind(raft))
  }

  private within(node: string, description: string, count: number, max: number): void {
    if (count > max) this.violated(`${node}: ${description}: ${count}, the limit is ${max}`)
  }

  /** Checks a node after an event on it. */
  check(node: Node): void {
    const { host, router, nodeId } = node
    const inside = host as unknown as HostInside
    const { inFlight, inFlightBytes } = router as unknown as RouterInside
    this.within(nodeId, 'messages that wait for a turn', inside.inbox.length, inside.limits.inboxMax)
    this.within(
      nodeId,
      'snapshots that are received at once',
      inside.snapshotReceiver.incoming.size,
      incomingMax,
    )
    this.within(nodeId, 'calls under way', inFlight, callsMax)
    this.within(nodeId, 'bytes of calls under way', inFlightBytes, callBytesMax)
    let uncommitted = 0
    let own = 0
    for (const replica of host.all()) {
      if (replica.halted !== null) continue
      uncommitted += replica.raft.uncommittedBytes
      if (replica.isLeader) own += ownEntryBytesMax
      this.checkReplica(nodeId, replica)
    }
    // The limit of each group is checked above. The node's total may be exceeded by one proposal, plus each leader's
    // clock entry or sweep, which does not wait for capacity.
    const max = inside.options.uncommittedBytesMax ?? nodeUncommittedBytesMax
    this.within(nodeId, 'uncommitted bytes of all groups', uncommitted, max + this.largestProposal + own)
  }

  private checkReplica(node: string, replica: Replica): void {
    const { senders } = replica as unknown as ReplicaInside
    const { raft } = replica.raft
    const { uncommittedBytes, config } = raft
    // The first proposal may always pass, however large it is.
    const uncommittedMax = Math.max(config.maxUncommittedEntriesSize, this.largestProposal)
    if (uncommittedBytes > uncommittedMax)
      this.within(node, `uncommitted bytes of replica ${replica.id}`, uncommittedBytes, uncommittedMax)
    if (replica.writes.queuedCount > queuedMax)
      this.within(node, `writes of replica ${replica.id}`, replica.writes.queuedCount, queuedMax)
    if (replica.reads.queuedCount > queuedMax)
      this.within(node, `reads of replica ${replica.id}`, replica.reads.queuedCount, queuedMax)
    if (senders.size > sendersMax)
      this.within(node, `speakers of replica ${replica.id}`, senders.size, sendersMax)
    this.checkRing(node, replica)
    const { readOnly, postponedReads } = raft as unknown as RaftInside
    const requested = Math.max(readOnly.count, postponedReads.length)
    if (requested > readsWaitingMax)
      this.within(node, `reads that wait for a quorum of replica ${replica.id}`, requested, readsWaitingMax)
    if (raft.role !== 'leader') return
    for (const { inflights } of raft.tracker.progress.values()) this.checkWindow(node, replica, inflights)
  }

  /** Checks the change ring for watches, which always keeps the newest entry whole, and those that listeners have yet to read. */
  private checkRing(node: string, replica: Replica): void {
    const { id, changes, shardEpoch } = replica
    if (!this.firstRevisions.has(replica)) this.firstRevisions.set(replica, replica.revision)
    const ring = changes as unknown as RingInside
    const { bytesMax, keptAfter } = ring
    if (changes.size === 0) return
    const newest = ring.indexAt(ring.next - 1)
    // A child starts with the unread changes that its parent was allowed to keep, and trims them with its first change of its own.
    if (shardEpoch > 0 && newest <= this.firstRevisions.get(replica)!) return
    const bytes = changes.byteSize - (keptAfter < newest ? ring.valueBytes : 0)
    if (changes.size <= changeLimits.changesMax && bytes <= bytesMax) return
    if (ring.indexAt(ring.first) >= Math.min(newest, keptAfter + 1)) return
    const description = `${changes.size} changes of ${changes.byteSize} bytes`
    this.violated(
      `${node}: replica ${id} keeps ${description} for watches, the limits are ${changeLimits.changesMax} and ${bytesMax}`,
    )
  }

  /** The last append may exceed the byte limit, but none may follow it. */
  private checkWindow(node: string, { id }: Replica, inflights: Inflights): void {
    const { count, bytes, messagesMax, bytesMax } = inflights
    if (count > messagesMax) this.within(node, `appends under way of replica ${id}`, count, messagesMax)
    if (bytesMax === 0 || bytes < bytesMax) return
    const { first, used, sizes } = inflights as unknown as InflightsInside
    const before = bytes - sizes[(first + used - 1) % sizes.length]!
    if (before >= bytesMax)
      this.within(node, `bytes under way of replica ${id} before its last append`, before, bytesMax - 1)
  }

  /**
   * Called periodically. While the disk is healthy, rows and records that are only in memory must not wait long for a
   * checkpoint. The journal bounds how much arrives meanwhile.
   */
  checkMemtables(node: Node, isDiskWell: boolean): void {
    const { limits } = node.host as unknown as HostInside
    const nowMs = this.nowMs()
    const { postponedUntilMs } = node.host.checkpointer as unknown as { readonly postponedUntilMs: number }
    const isPostponed = node.context.clock.now() < postponedUntilMs
    for (const replica of node.host.all()) {
      const shares =
        limits.activeSharesMax * limits.amplificationMax + (replica.copiedAt === null ? 0 : copiedMemtables)
      const memtableBytesMax = shares * limits.memtableBytesMax
      const isOver = replica.state.memtableBytes > memtableBytesMax
      if (!isOver || !isDiskWell || replica.halted !== null || replica.isInstalling) {
        this.over.delete(replica)
        continue
      }
      const lastMs = replica.checkpointedAtMs
      const known = this.over.get(replica)
      const sinceMs = known?.lastMs === lastMs ? known.sinceMs : nowMs
      const wasPostponed = isPostponed || (known?.lastMs === lastMs && known.wasPostponed)
      this.over.set(replica, { sinceMs, lastMs, wasPostponed })
      if (nowMs - sinceMs > checkpointMsMax + (wasPostponed ? postponedMsMax : 0))
        this.violated(
          `${node.nodeId}: replica ${replica.id} keeps ${replica.state.memtableBytes} bytes for ${Math.round(nowMs - sinceMs)} ms, the limit is ${memtableBytesMax}`,
        )
    }
  }
}
