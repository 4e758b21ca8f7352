/**
 * Raft's data types: entries, hard state, configurations and messages. They use the names of etcd's raft, so that its
 * public test scripts run here. Terms, indexes and replica ids are safe integers, and 0 means "none".
 */
import { emptyBytes } from '../../base/lib/bytes.ts'

/** No replica: an empty vote, an unknown leader. */
export const none = 0

/**
 * The addresses of the host's two storage queues. They act as peers, so that everything a replica waits for is a
 * message. MsgStorageAppend goes to the first and MsgStorageApply to the second, and the host steps their responses.
 */
export const localAppendThread = -1
export const localApplyThread = -2

export const isLocalTarget = (id: number): boolean => id === localAppendThread || id === localApplyThread

export interface Entry {
  readonly term: number
  readonly index: number
  /** A `confChange` entry holds an encoded ConfChange (conf-change.ts). A `normal` entry holds application data. */
  readonly kind: 'normal' | 'confChange'
  readonly data: Uint8Array
}

/** State that must be durable before a response that depends on it is sent. The stored `commit` may lag. */
export interface HardState {
  readonly term: number
  readonly vote: number
  readonly commit: number
}

export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader'

/**
 * The members of a group, as sorted lists without duplicates. A configuration is *joint* if `votersOutgoing` is not
 * empty. Every decision then needs a majority of both voter lists (Raft §6). `learnersNext` are outgoing voters that
 * become learners when the joint configuration ends. With `autoLeave`, the leader ends it as soon as it is applied.
 */
export interface ConfState {
  readonly voters: readonly number[]
  readonly votersOutgoing: readonly number[]
  readonly learners: readonly number[]
  readonly learnersNext: readonly number[]
  readonly autoLeave: boolean
}

export const emptyConfState: ConfState = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
}

/** `updateNode` changes nothing here: a host may use it to carry its context through the log. Replica 0 is ignored. */
export interface ConfChangeSingle {
  readonly kind: 'addNode' | 'addLearner' | 'removeNode' | 'updateNode'
  readonly replica: number
}

/** A configuration change. See conf-change.ts for its semantics and encoding. */
export interface ConfChange {
  /**
   * `auto` uses a joint configuration only if needed; `implicit` and `explicit` always do. The leader leaves it
   * automatically, except with `explicit`.
   */
  readonly transition: 'auto' | 'implicit' | 'explicit'
  readonly changes: readonly ConfChangeSingle[]
  /** Host data that Raft passes through. */
  readonly context: Uint8Array
}

export interface SnapshotMeta {
  readonly index: number
  readonly term: number
  readonly confState: ConfState
}

/** Snapshot contents are transferred outside Raft. `data` is a small opaque value, such as a staging location. */
export interface Snapshot {
  readonly meta: SnapshotMeta
  readonly data: Uint8Array
}

/** The entries that a group's members still lack. Raft only passes this from the leader's host to the followers' hosts. */
export interface Retention {
  /** Some member lacks the entries after this index. 0 if that is unknown. */
  readonly neededAfter: number
  /** A member that is catching up lacks the entries after this index. 0 if there is none. */
  readonly protectedAfter: number
}

export type MessageKind =
  // Between replicas.
  | 'MsgProp'
  | 'MsgApp'
  | 'MsgAppResp'
  | 'MsgVote'
  | 'MsgVoteResp'
  | 'MsgPreVote'
  | 'MsgPreVoteResp'
  | 'MsgSnap'
  | 'MsgHeartbeat'
  /** Not in etcd: announces the commit index and has no response. */
  | 'MsgCommit'
  | 'MsgHeartbeatResp'
  | 'MsgTransferLeader'
  | 'MsgTimeoutNow'
  | 'MsgReadIndex'
  | 'MsgReadIndexResp'
  // Between a replica and its own host's storage.
  | 'MsgStorageAppend'
  | 'MsgStorageAppendResp'
  | 'MsgStorageApply'
  | 'MsgStorageApplyResp'

/**
 * All kinds share one shape, which keeps the hot path monomorphic. The fields by kind:
 *
 *   MsgApp                    entries follow (logTerm, index); commit = the leader's commit index
 *   MsgAppResp                index = last acknowledged index; rejectHint = 1 if commits may be announced late,
 *                             or 2 if the log continues with entries of this term
 *                             if reject: index = the rejected index; (logTerm, rejectHint) = conflict hint
 *   MsgVote, MsgPreVote       (logTerm, index) = the candidate's last entry; context = `campaignTransfer` or empty
 *   Msg(Pre)VoteResp          context = the candidate's last entry, or if reject, the commit position (position.ts)
 *   MsgHeartbeat(Resp)        context = the read to confirm, a host's probe, or empty; commit ≤ the follower's match; leaderCommit
 *                             index = the last index if the response may wait for a heartbeat interval, or 0
 *                             request: (logTerm, rejectHint) = the group's Retention
 *                             response: rejectHint = the number of committed entries that are not applied yet
 *   MsgCommit                 commit ≤ the follower's match; leaderCommit
 *   MsgSnap                   snapshot
 *   MsgReadIndex(Resp)        context = the reader's context; index = the read index
 *   MsgTransferLeader         from = the transfer target
 *   MsgStorageAppend          entries; snapshot; hard state (term, vote, commit; all 0 if unchanged);
 *                             responses = messages to step or send once all of it is durable
 *   MsgStorageAppendResp      (logTerm, index) = the last entry written, or 0; snapshot = the installed snapshot
 *   MsgStorageApply(Resp)     entries = the entries to apply, or that were applied
 */
export interface Message {
  readonly kind: MessageKind
  readonly to: number
  readonly from: number
  /** 0 on a message that belongs to no term: MsgProp, MsgReadIndex, MsgTransferLeader, MsgStorageApply(Resp). */
  readonly term: number
  readonly logTerm: number
  readonly index: number
  readonly entries: readonly Entry[]
  readonly commit: number
  /**
   * The leader's uncapped commit index, or 0 until it has committed in its own term. From then on, it covers everything
   * that earlier leaders committed (Raft §8). Readers use it to measure lag. It must never be used to commit.
   */
  readonly leaderCommit: number
  readonly vote: number
  readonly snapshot: Snapshot | null
  readonly reject: boolean
  /** In a MsgApp or a granted vote, which reject nothing, this field carries a fingerprint (fingerprint.ts) or 0. */
  readonly rejectHint: number
  readonly context: Uint8Array
  readonly responses: readonly Message[]
}

/** A message under construction. */
export type Draft = { -readonly [K in keyof Message]: Message[K] }

const noEntries: readonly Entry[] = []
const noMessages: readonly Message[] = []

export function draft(kind: MessageKind, to: number, from: number, term: number): Draft {
  return {
    kind,
    to,
    from,
    term,
    logTerm: 0,
    index: 0,
    entries: noEntries,
    commit: 0,
    leaderCommit: 0,
    vote: none,
    snapshot: null,
    reject: false,
    rejectHint: 0,
    context: emptyBytes,
    responses: noMessages,
  }
}

/** Whether the kind is a response. Responses from replicas outside the configuration are ignored. */
export function isResponse(kind: MessageKind): boolean {
  switch (kind) {
    case 'MsgAppResp':
    case 'MsgVoteResp':
    case 'MsgPreVoteResp':
    case 'MsgHeartbeatResp':
    case 'MsgReadIndexResp':
      return true
    default:
      return false
  }
}

/** Whether the message is the heartbeat for a follower that lacks no entry, or the response to one. */
export const isIdleHeartbeat = ({ kind, index }: Message): boolean =>
  (kind === 'MsgHeartbeat' || kind === 'MsgHeartbeatResp') && index > 0

/** Vote responses carry a position as their context (position.ts). */
export const isVoteResponse = (kind: MessageKind): boolean =>
  kind === 'MsgVoteResp' || kind === 'MsgPreVoteResp'

/** Storage traffic never crosses the network. */
export function isStorageKind(kind: MessageKind): boolean {
  switch (kind) {
    case 'MsgStorageAppend':
    case 'MsgStorageAppendResp':
    case 'MsgStorageApply':
    case 'MsgStorageApplyResp':
      return true
    default:
      return false
  }
}

/** The per-entry overhead that limits count, roughly the size of an entry's header in a frame. */
const entryOverheadBytes = 24

/** The size of an entry for all limits on messages and batches. */
export const entryBytes = (entry: Entry): number => entryOverheadBytes + entry.data.length

export function entriesBytes(entries: readonly Entry[]): number {
  let bytes = 0
  for (const entry of entries) bytes += entryBytes(entry)
  return bytes
}

/** Counts only data, so that empty entries (a new leader's first, or leaving a joint configuration) always fit. */
export function payloadBytes(entries: readonly Entry[]): number {
  let bytes = 0
  for (const entry of entries) bytes += entry.data.length
  return bytes
}
