/**
 * A leader's knowledge of each replica's log, and the configuration that defines its quorums.
 *
 * A replica is in one of three states:
 * - probe: the leader does not know where the logs diverge, and sends one append at a time.
 * - replicate: the logs match, and the leader pipelines appends within a window of messages and bytes.
 * - snapshot: the entries that the replica needs are compacted, and appends pause until a snapshot has arrived.
 *
 *              rejected append, or unreachable             log compacted
 *   replicate ────────────────────────────────▶ probe ─────────────────────▶ snapshot
 *       ▲          acknowledged append           │ ▲    acknowledged, or        │
 *       └────────────────────────────────────────┘ └────reported (un)done───────┘
 */
import { assert } from '../../base/lib/assert.ts'
import { type AckedIndexes, jointIndex, jointVote, type VoteResult } from './quorum.ts'
import { type ConfState, emptyConfState } from './types.ts'

/** The last index and size of each append in flight to one replica, in a ring buffer that grows on demand. */
export class Inflights {
  /** The window's limits. A `bytesMax` of 0 means no byte limit. */
  readonly messagesMax: number
  readonly bytesMax: number
  /** A lower limit on the bytes, or 0. */
  private narrowBytes = 0
  private first = 0
  private used = 0
  private usedBytes = 0
  private indexes: number[] = []
  private sizes: number[] = []

  constructor(messagesMax: number, bytesMax: number) {
    this.messagesMax = messagesMax
    this.bytesMax = bytesMax
  }

  get count(): number {
    return this.used
  }

  get bytes(): number {
    return this.usedBytes
  }

  /** Lowers the byte limit of the window and of each append in it. 0 restores it. */
  narrowTo(bytes: number): void {
    this.narrowBytes = bytes
  }

  /** The size limit of one append. */
  fit(bytesMax: number): number {
    return this.narrowBytes === 0 ? bytesMax : Math.min(bytesMax, this.narrowBytes)
  }

  isFull(): boolean {
    if (this.narrowBytes !== 0 && this.usedBytes >= this.narrowBytes) return true
    return this.used === this.messagesMax || (this.bytesMax !== 0 && this.usedBytes >= this.bytesMax)
  }

  add(index: number, bytes: number): void {
    assert(!this.isFull(), 'an append beyond the window')
    if (this.used === this.indexes.length) this.grow()
    const at = (this.first + this.used) % this.indexes.length
    this.indexes[at] = index
    this.sizes[at] = bytes
    this.used++
    this.usedBytes += bytes
  }

  /** An acknowledgment of `index` covers everything sent before it. */
  freeTo(index: number): void {
    while (this.used > 0 && this.indexes[this.first]! <= index) {
      this.usedBytes -= this.sizes[this.first]!
      this.first = (this.first + 1) % this.indexes.length
      this.used--
    }
    if (this.used === 0) this.first = 0
  }

  reset(): void {
    this.first = 0
    this.used = 0
    this.usedBytes = 0
  }

  /** Doubles the buffer up to the limit. Most groups are idle, so allocating full windows would waste memory. */
  private grow(): void {
    const size = Math.min(Math.max(this.indexes.length * 2, 8), this.messagesMax)
    const indexes = new Array<number>(size).fill(0)
    const sizes = new Array<number>(size).fill(0)
    for (let i = 0; i < this.used; i++) {
      const at = (this.first + i) % this.indexes.length
      indexes[i] = this.indexes[at]!
      sizes[i] = this.sizes[at]!
    }
    this.indexes = indexes
    this.sizes = sizes
    this.first = 0
  }
}

export type ProgressState = 'probe' | 'replicate' | 'snapshot'

export class Progress {
  state: ProgressState = 'probe'
  /** The replica's log durably matches the leader's up to this index. Never decreases. */
  match = 0
  /** The next index to send, always > match. In `replicate`, the entries in between are in flight. */
  next: number
  /** The highest commit index sent, so that each one is announced only once. */
  commitSent = 0
  /** The number of committed entries that the replica had yet to apply at its last heartbeat response. */
  unapplied = 0
  /** The index of the snapshot in flight. Used only in the `snapshot` state. */
  pendingSnapshot = 0
  /** True if the replica has responded since the last CheckQuorum. */
  isRecentlyActive = false
  /** The value of `isRecentlyActive` before the last CheckQuorum reset it. */
  wasActiveBefore = false
  /** True if sending is paused until an append or heartbeat response arrives. */
  isPausedByFlow = false
  /** Whether the last acknowledgment allowed commits to be announced late. */
  acceptsLateCommits = false
  isLearner: boolean
  readonly inflights: Inflights

  constructor(next: number, isLearner: boolean, inflights: Inflights) {
    this.next = next
    this.isLearner = isLearner
    this.inflights = inflights
  }

  /** Copies the progress for a tentative configuration. The window is shared, since one copy is discarded. */
  copy(): Progress {
    const copy = new Progress(this.next, this.isLearner, this.inflights)
    copy.state = this.state
    copy.match = this.match
    copy.commitSent = this.commitSent
    copy.unapplied = this.unapplied
    copy.pendingSnapshot = this.pendingSnapshot
    copy.isRecentlyActive = this.isRecentlyActive
    copy.wasActiveBefore = this.wasActiveBefore
    copy.isPausedByFlow = this.isPausedByFlow
    return copy
  }

  private enter(state: ProgressState): void {
    this.state = state
    this.isPausedByFlow = false
    this.pendingSnapshot = 0
    this.inflights.reset()
  }

  becomeProbe(): void {
    // After a delivered snapshot, probe from its end even if its acknowledgment was lost.
    const next = this.state === 'snapshot' ? Math.max(this.match, this.pendingSnapshot) + 1 : this.match + 1
    this.enter('probe')
    this.next = next
    this.commitSent = Math.min(this.commitSent, next - 1)
  }

  becomeReplicate(): void {
    this.enter('replicate')
    this.next = this.match + 1
  }

  becomeSnapshot(index: number): void {
    this.enter('snapshot')
    this.pendingSnapshot = index
    this.next = index + 1
    this.commitSent = index
  }

  /**
   * Records an append of `count` entries. Probing pauses until the response, and replication once the window is full.
   */
  sentEntries(count: number, bytes: number): void {
    if (this.state === 'replicate') {
      if (count > 0) {
        this.next += count
        this.inflights.add(this.next - 1, bytes)
      }
      this.isPausedByFlow = this.inflights.isFull()
    } else if (this.state === 'probe') {
      if (count > 0) this.isPausedByFlow = true
    } else {
      assert(false, 'an append to a replica that waits for a snapshot')
    }
  }

  /** Whether `commit` is worth sending: it is new, and the last one sent does not cover all sent entries. */
  canBumpCommit(commit: number): boolean {
    return commit > this.commitSent && this.commitSent < this.next - 1
  }

  sentCommit(commit: number): void {
    this.commitSent = commit
  }

  /** Records an acknowledgment. Returns false if it is stale or a duplicate. */
  maybeUpdate(index: number): boolean {
    if (index <= this.match) return false
    this.match = index
    this.next = Math.max(this.next, index + 1)
    this.isPausedByFlow = false
    return true
  }

  /** Handles a rejected append after `rejected`. `hint` is where the logs may still agree. Returns false if stale. */
  maybeDecrTo(rejected: number, hint: number): boolean {
    if (this.state === 'replicate') {
      // Acknowledged entries are durable, so this rejection predates the acknowledgment.
      if (rejected <= this.match) return false
      this.next = this.match + 1
    } else {
      // Only one probe is in flight, so a rejection of any other index is stale.
      if (this.next - 1 !== rejected) return false
      this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1)
      this.isPausedByFlow = false
    }
    this.commitSent = Math.min(this.commitSent, this.next - 1)
    return true
  }

  isPaused(): boolean {
    return this.state === 'snapshot' || this.isPausedByFlow
  }
}

/** The configuration and the progress of its replicas. Iteration follows the sorted `ids`. */
export class ProgressTracker implements AckedIndexes {
  config: ConfState = emptyConfState
  progress: Map<number, Progress> = new Map()
  ids: readonly number[] = []
  readonly votes = new Map<number, boolean>()
  readonly inflightMessagesMax: number
  readonly inflightBytesMax: number

  constructor(inflightMessagesMax: number, inflightBytesMax: number) {
    this.inflightMessagesMax = inflightMessagesMax
    this.inflightBytesMax = inflightBytesMax
  }

  switchTo(config: ConfState, progress: Map<number, Progress>): void {
    this.config = config
    this.progress = progress
    this.ids = [...progress.keys()].sort((a, b) => a - b)
  }

  newProgress(next: number, isLearner: boolean): Progress {
    return new Progress(next, isLearner, new Inflights(this.inflightMessagesMax, this.inflightBytesMax))
  }

  isJoint(): boolean {
    return this.config.votersOutgoing.length > 0
  }

  isVoter(id: number): boolean {
    return this.config.voters.includes(id) || this.config.votersOutgoing.includes(id)
  }

  /** Whether `id` is the only voter. */
  isSoleVoter(id: number): boolean {
    return !this.isJoint() && this.config.voters.length === 1 && this.config.voters[0] === id
  }

  ackedIndex(id: number): number | undefined {
    return this.progress.get(id)?.match
  }

  /** The highest index stored by a quorum (Raft §5.3). The caller must check its term. */
  committed(): number {
    return jointIndex(this.config.voters, this.config.votersOutgoing, this)
  }

  resetVotes(): void {
    this.votes.clear()
  }

  /** A replica votes once per term, so only its first response counts. */
  recordVote(id: number, isGranted: boolean): void {
    if (!this.votes.has(id)) this.votes.set(id, isGranted)
  }

  voteResult(votes: ReadonlyMap<number, boolean> = this.votes): VoteResult {
    return jointVote(this.config.voters, this.config.votersOutgoing, votes)
  }

  /** Whether a quorum of voters has responded since the last check (thesis §6.2). */
  isQuorumActive(): boolean {
    const active = new Map<number, boolean>()
    for (const [id, progress] of this.progress) if (progress.isRecentlyActive) active.set(id, true)
    return this.voteResult(active) === 'won'
  }
}
