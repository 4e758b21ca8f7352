/**
 * The interface through which a host drives a replica. After an input (`tick`, `step`, `propose…`), the host checks
 * `hasReady` and calls `ready` to get the resulting work.
 *
 * The work is expressed as messages, which the host handles by recipient:
 *
 *   to a replica            Send immediately, without waiting for any write.
 *   to localAppendThread    MsgStorageAppend: write `snapshot`, `entries` and, unless all zero, (term, vote, commit) to
 *                           the journal. Once ALL of it is durable, `step` the `responses` addressed to this replica
 *                           and send the others. A change of only the commit index may wait for the next sync.
 *   to localApplyThread     MsgStorageApply: apply the entries in order (`applyConfChange` for each confChange that takes
 *                           effect, before the response), then `step` its one response.
 *
 *   node 7   ready ──┬─▶ peers: MsgApp, MsgVote, …                (at once)
 *   node 9   ready ──┤
 *   node 12  ready ──┼─▶ ONE journal batch ── fdatasync ──▶ responses: step own, send others ──▶ ready …
 *                    └─▶ apply queue ── state machine ────▶ responses: step
 *
 * The next Ready may be taken while earlier ones are being written. For each replica, the host must keep appends in
 * order, applies in order, and responses in order. Appends and applies do not wait for each other. The entries of a
 * MsgStorageAppend must be readable through Storage before its responses are delivered. A crash loses the responses
 * that were not stepped, and possibly the writes that they would have acknowledged.
 *
 * A change of leader, role or term drops all pending reads. The host must retry them.
 */

import { assert } from '../../base/lib/assert.ts'
import { shortList } from '../../base/lib/short-list.ts'
import { decodeConfChange, encodeConfChange } from './conf-change.ts'
import { isWellFormed } from './message-shape.ts'
import { type Config, type ProposeResult, Raft, type ReadIndexResult, type StepResult } from './raft.ts'
import type { ReadState } from './read-only.ts'
import type { Storage } from './storage.ts'
import type { Progress } from './tracker.ts'
import {
  type ConfChange,
  type ConfState,
  type Draft,
  draft,
  type Entry,
  entriesBytes,
  isLocalTarget,
  isStorageKind,
  localAppendThread,
  localApplyThread,
  type Message,
  type Snapshot,
} from './types.ts'

export interface Ready {
  readonly readStates: readonly ReadState[]
  readonly messages: readonly Message[]
}

const nothing: readonly never[] = []

export class RawNode {
  readonly raft: Raft
  // What the last Ready contained.
  private reportedTerm: number
  private reportedVote: number
  private reportedCommit: number

  constructor(config: Config, storage: Storage) {
    this.raft = new Raft(config, storage)
    this.reportedTerm = this.raft.term
    this.reportedVote = this.raft.vote
    this.reportedCommit = this.raft.log.committed
  }

  get id(): number {
    return this.raft.id
  }

  get term(): number {
    return this.raft.term
  }

  /** The known leader, or 0. */
  get lead(): number {
    return this.raft.leader
  }

  get isLeader(): boolean {
    return this.raft.role === 'leader'
  }

  get isSoleVoter(): boolean {
    return this.raft.tracker.isSoleVoter(this.id)
  }

  /** On a leader that has committed in its term, the commit index, which covers all earlier terms. Otherwise 0. */
  get completeCommit(): number {
    return this.isLeader ? this.raft.knownCommit() : 0
  }

  get firstIndex(): number {
    return this.raft.log.firstIndex()
  }

  get lastIndex(): number {
    return this.raft.log.lastIndex()
  }

  /** A snapshot was received and is not yet installed. */
  get hasPendingSnapshot(): boolean {
    return this.raft.log.unstable.snapshot !== null
  }

  /** The index of that snapshot, or 0. */
  get pendingSnapshotIndex(): number {
    return this.raft.log.unstable.snapshot?.meta.index ?? 0
  }

  /** Returns false if no timer has expired, so that the tick has produced no work. */
  tick(): boolean {
    return this.raft.tick()
  }

  /** Handles a message from a peer or a response from this replica's own storage. */
  step(message: Message): StepResult {
    if (isStorageKind(message.kind)) {
      if (!isLocalTarget(message.from)) return 'localMessage'
    } else if (message.to !== this.id || !isWellFormed(message)) {
      return 'malformed'
    }
    return this.raft.step(message)
  }

  propose(data: Uint8Array): ProposeResult {
    return this.raft.propose('normal', [data])
  }

  /** Proposes all entries or none, at consecutive indexes ending at `lastIndex`. They are replicated as a batch. */
  proposeAll(data: readonly Uint8Array[]): ProposeResult {
    assert(data.length > 0, 'a proposal needs at least one entry')
    return this.raft.propose('normal', data)
  }

  proposeConfChange(change: ConfChange): ProposeResult {
    return this.raft.propose('confChange', [encodeConfChange(change)])
  }

  decodeConfChange(entry: Entry): ConfChange {
    assert(entry.kind === 'confChange', 'the entry is not a configuration change')
    return decodeConfChange(entry.data)
  }

  /** Must be called when a committed confChange entry is applied, unless the host voids the change. */
  applyConfChange(change: ConfChange): ConfState {
    return this.raft.applyConfChange(change)
  }

  /** The result appears in a Ready's `readStates` under `context`. It never appears if leadership is lost. */
  readIndex(context: Uint8Array): ReadIndexResult {
    return this.raft.readIndex(context)
  }

  campaign(): void {
    this.raft.campaign()
  }

  alignHeartbeat(ticks: number): void {
    this.raft.alignHeartbeat(ticks)
  }

  transferLeader(to: number): void {
    this.raft.transferLeader(to)
  }

  forgetLeader(): void {
    this.raft.forgetLeader()
  }

  stepDown(): void {
    this.raft.stepDown()
  }

  /** Reports whether the snapshot for `id` was delivered. Without a report, the leader waits forever. */
  reportSnapshot(id: number, isDelivered: boolean): void {
    this.raft.reportSnapshot(id, isDelivered)
  }

  /** Retries replication to a replica immediately, after `Storage.snapshot` returned null for it. */
  retry(id: number): void {
    this.raft.retry(id)
  }

  hasReady(): boolean {
    const { raft } = this
    return (
      raft.messages.length > 0 ||
      raft.messagesAfterAppend.length > 0 ||
      raft.log.unstable.hasNextEntries() ||
      raft.log.hasNextCommitted() ||
      raft.readStates.length > 0 ||
      raft.hasReadHeartbeat() ||
      raft.log.unstable.nextSnapshot() !== null ||
      this.isHardStateNew()
    )
  }

  private isHardStateNew(): boolean {
    const { raft } = this
    return (
      raft.log.committed !== this.reportedCommit ||
      raft.term !== this.reportedTerm ||
      raft.vote !== this.reportedVote
    )
  }

  /** Returns all work since the last Ready. It is returned only once, so the host must carry it out. */
  ready(): Ready {
    const { raft } = this
    raft.flushReadHeartbeat()
    const entries = raft.log.unstable.hasNextEntries() ? raft.log.unstable.nextEntries() : nothing
    const snapshot = raft.log.unstable.nextSnapshot()
    const committedEntries = raft.log.nextCommitted()
    const hardState = this.isHardStateNew() ? raft.hardState() : null
    const { messages, messagesAfterAppend, readStates } = raft
    raft.messages = shortList()
    if (readStates.length > 0) raft.readStates = []

    const hasWork =
      entries.length > 0 || hardState !== null || snapshot !== null || messagesAfterAppend.length > 0
    if (hasWork) {
      raft.messagesAfterAppend = shortList()
      const appendResponse = this.storageAppendResponse(snapshot)
      if (appendResponse !== null) messagesAfterAppend.push(appendResponse)
      const append = draft('MsgStorageAppend', localAppendThread, raft.id, 0)
      append.entries = entries
      append.snapshot = snapshot
      append.responses = messagesAfterAppend
      if (hardState !== null) {
        append.term = hardState.term
        append.vote = hardState.vote
        append.commit = hardState.commit
      }
      messages.push(append)
    }
    if (committedEntries.length > 0) {
      messages.push(storageApply(raft.id, committedEntries))
      raft.log.acceptApplying(committedEntries.at(-1)!.index, entriesBytes(committedEntries))
    }

    raft.log.unstable.acceptInProgress()
    this.reportedTerm = raft.term
    this.reportedVote = raft.vote
    this.reportedCommit = raft.log.committed
    return { readStates, messages }
  }

  /**
   * Builds the acknowledgment for the last entry of this log. Appends become durable in order, so it covers all earlier
   * entries. It carries the term in which the write was issued, and is ignored in later terms (`stepOld` in raft.ts).
   * Every write repeats it while unstable entries remain, so an ignored one cannot leave them unstable.
   */
  private storageAppendResponse(snapshot: Snapshot | null): Draft | null {
    const { raft } = this
    const hasEntries = raft.log.unstable.entries.length > 0
    if (!hasEntries && snapshot === null) return null
    const response = draft('MsgStorageAppendResp', raft.id, localAppendThread, raft.term)
    if (hasEntries) {
      response.index = raft.log.lastIndex()
      response.logTerm = raft.log.lastTerm()
    }
    response.snapshot = snapshot
    return response
  }

  /** The leader's live progress record for a replica. Undefined on non-leaders and for unknown replicas. */
  progressOf(id: number): Readonly<Progress> | undefined {
    return this.isLeader ? this.raft.tracker.progress.get(id) : undefined
  }

  /** Entries up to this index are applied and sent to every follower. Raft rereads them only after a lost message. */
  get doneIndex(): number {
    const { log, tracker } = this.raft
    let index = log.applied
    if (this.isLeader) for (const { next } of tracker.progress.values()) index = Math.min(index, next - 1)
    return index
  }

  /** The bytes of this leader's uncommitted proposals. 0 on other replicas. */
  get uncommittedBytes(): number {
    return this.raft.uncommittedBytes
  }
}

function storageApply(id: number, entries: readonly Entry[]): Message {
  const response = draft('MsgStorageApplyResp', id, localApplyThread, 0)
  response.entries = entries
  const apply = draft('MsgStorageApply', localApplyThread, id, 0)
  apply.entries = entries
  apply.responses = [response]
  return apply
}
