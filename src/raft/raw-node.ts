/**
 * A replica as its host drives it: something goes in (`tick`, `step`, `propose…`), then `hasReady`, then `ready` says
 * what is to be done about it.
 *
 * What is to be done is in the messages of a Ready, by whom they are for:
 *
 *   to a replica            send, now, before anything is written
 *   to localAppendThread    MsgStorageAppend: write `snapshot`, `entries` and, unless all zero, (term, vote, commit) to
 *                           the journal. When ALL of it is durable: `step` each of its `responses` that is for this
 *                           replica, send the others. A commit index alone may wait for the next sync.
 *   to localApplyThread     MsgStorageApply: apply the entries in order (`applyConfChange` for each confChange that takes
 *                           effect, before the response), then `step` its one response.
 *
 *   node 7   ready ──┬─▶ peers: MsgApp, MsgVote, …                (at once)
 *   node 9   ready ──┤
 *   node 12  ready ──┼─▶ ONE journal batch ── fdatasync ──▶ responses: step own, send others ──▶ ready …
 *                    └─▶ apply queue ── state machine ────▶ responses: step
 *
 * The next Ready may be taken while earlier ones are being written. The host must keep the order of
 * one replica's appends, of its applies, and of its responses; appends and applies don't wait for each other. Before a
 * MsgStorageAppend is answered, its entries must be readable through Storage. After a crash, a response that was not stepped
 * is lost, and what it acknowledged may be lost too.
 *
 * A change of leader, role or term loses all reads that were asked here and not answered: ask again.
 */
import { assert } from '../lib/assert.ts'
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

  /** Who leads, as far as known; 0 = nobody. */
  get lead(): number {
    return this.raft.leader
  }

  get isLeader(): boolean {
    return this.raft.role === 'leader'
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

  tick(): void {
    this.raft.tick()
  }

  /** From a peer, or a response of this replica's own storage. */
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

  /** All or none, at consecutive indexes up to `lastIndex`, in one append a follower. */
  proposeAll(data: readonly Uint8Array[]): ProposeResult {
    assert(data.length > 0, 'a proposal of nothing')
    return this.raft.propose('normal', data)
  }

  proposeConfChange(change: ConfChange): ProposeResult {
    return this.raft.propose('confChange', [encodeConfChange(change)])
  }

  decodeConfChange(entry: Entry): ConfChange {
    assert(entry.kind === 'confChange', 'a normal entry is no change of configuration')
    return decodeConfChange(entry.data)
  }

  /** For each committed confChange entry, when it is applied; a host that declares one void does not call it. */
  applyConfChange(change: ConfChange): ConfState {
    return this.raft.applyConfChange(change)
  }

  /** The answer comes in a Ready's `readStates` under `context`, or never if the leadership is lost. */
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

  /** The snapshot for `id` has arrived there, or failed to. Without a report the leader waits for ever. */
  reportSnapshot(id: number, isDelivered: boolean): void {
    this.raft.reportSnapshot(id, isDelivered)
  }

  /** Tries again at once to bring a replica up to date, after `Storage.snapshot` had answered null for it. */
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

  /** Everything since the last Ready. It counts as taken: what it says must be done. */
  ready(): Ready {
    const { raft } = this
    raft.flushReadHeartbeat()
    const entries = raft.log.unstable.hasNextEntries() ? raft.log.unstable.nextEntries() : nothing
    const snapshot = raft.log.unstable.nextSnapshot()
    const committedEntries = raft.log.nextCommitted()
    const hardState = this.isHardStateNew() ? raft.hardState() : null
    const { messages, messagesAfterAppend, readStates } = raft
    raft.messages = []
    raft.messagesAfterAppend = []
    if (readStates.length > 0) raft.readStates = []

    const hasWork =
      entries.length > 0 || hardState !== null || snapshot !== null || messagesAfterAppend.length > 0
    if (hasWork) {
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
    if (committedEntries.length > 0) messages.push(storageApply(raft.id, committedEntries))

    raft.log.unstable.acceptInProgress()
    const last = committedEntries.at(-1)
    if (last !== undefined) raft.log.acceptApplying(last.index, entriesBytes(committedEntries))
    this.reportedTerm = raft.term
    this.reportedVote = raft.vote
    this.reportedCommit = raft.log.committed
    return { readStates, messages }
  }

  /**
   * Attests, once durable, the last entry of this log: appends are durable in order, so all before it are. It carries the
   * term at which the write was handed out (raft.ts, `stepOld`), and is repeated with later writes of the same entry's
   * term while something is unacknowledged, so that none that was void leaves entries unstable.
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

  /** What this leader knows of a replica; undefined elsewhere, and for one that is not in the configuration. Not a copy. */
  progressOf(id: number): Readonly<Progress> | undefined {
    return this.isLeader ? this.raft.tracker.progress.get(id) : undefined
  }

  /** Entries up to here are applied, and sent to every follower: only a lost message makes Raft read one of them again. */
  get doneIndex(): number {
    const { log, tracker } = this.raft
    let index = log.applied
    if (this.isLeader) for (const { next } of tracker.progress.values()) index = Math.min(index, next - 1)
    return index
  }

  /** Bytes of proposals that this leader has appended and not seen committed; 0 elsewhere. */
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
