/** The requests and results of Kafka groups. Opaque bytes are in base64, and streams are named by their IDs. */
import type { TransactionRef } from '../../producers/rows.ts'
import type { Partition, Subscription } from '../rows.ts'
import type { Assignment, KafkaState } from './rows.ts'

/** The names of Kafka's error codes. They are results and not exceptions, because some come with a change of state. */
export type KafkaGroupError =
  | 'ILLEGAL_GENERATION'
  | 'INCONSISTENT_GROUP_PROTOCOL'
  | 'UNKNOWN_MEMBER_ID'
  | 'REBALANCE_IN_PROGRESS'
  | 'MEMBER_ID_REQUIRED'
  | 'GROUP_MAX_SIZE_REACHED'
  | 'FENCED_INSTANCE_ID'
  | 'GROUP_ID_NOT_FOUND'
  | 'NON_EMPTY_GROUP'
  | 'FENCED_MEMBER_EPOCH'
  | 'STALE_MEMBER_EPOCH'
  | 'UNRELEASED_INSTANCE_ID'

export interface Rejected {
  readonly kind: 'rejected'
  readonly error: KafkaGroupError
}

export type Outcome = Rejected | { readonly kind: 'done' }

/** The caller must poll for the result. */
export interface Waiting {
  readonly kind: 'waiting'
  /** In the result of a poll: the group's next deadline. A heartbeat applies it once it has passed. */
  readonly dueMs?: number
}

export const done = { kind: 'done' } as const
export const waiting = { kind: 'waiting' } as const
export const rejected = (error: KafkaGroupError): Rejected => ({ kind: 'rejected', error })

export interface Identity {
  readonly member: string
  readonly instance: string | null
}

export interface InGeneration extends Identity {
  readonly generation: number
}

export interface JoinRequest extends Identity {
  /**
   * `known`: the client has sent the member ID. Otherwise the coordinator has created it, and `reserve` only hands it out,
   * so that a client that never gets the response leaves no member behind (KIP-394).
   */
  readonly admission: 'known' | 'new' | 'reserve'
  readonly clientId: string
  readonly host: string
  readonly sessionMs: number
  readonly rebalanceMs: number
  /** How long an empty group waits for further members. */
  readonly delayMs: number
  readonly protocolType: string
  readonly protocols: readonly { readonly name: string; readonly metadata: string }[]
  readonly reads: readonly Subscription[]
  /** Streams besides `reads` that the caller claims to be allowed to consume. The command's rights include them. */
  readonly allowed: readonly number[]
}

export interface Joined {
  readonly kind: 'joined'
  readonly generation: number
  readonly protocol: string
  readonly leader: string
  /** Only the leader gets the members. */
  readonly members: readonly (Identity & { readonly metadata: string })[]
}

/** The group reads these streams too, so a new member must repeat its request with them in `allowed`. */
export interface NeedsRights {
  readonly kind: 'needs-rights'
  readonly streams: readonly number[]
  /** One of them is deleted, and a rebalance is replacing it. */
  readonly isOutdated?: true
}

export type JoinResult = Joined | Waiting | Rejected

/** A request has what the member takes them to be. Either is absent if an earlier client or release omits it. */
export interface NamedProtocol {
  readonly protocolType?: string | undefined
  readonly protocol?: string | undefined
}

export interface SyncRequest extends InGeneration, NamedProtocol {
  readonly assignments: readonly (Assignment & { readonly member: string })[]
}

export type SyncResult =
  | ({ readonly kind: 'assigned'; readonly bytes: string } & NamedProtocol)
  | Waiting
  | Rejected

export interface LeaveRequest {
  /** An empty member ID removes the static member with the instance ID. */
  readonly members: readonly Identity[]
}

export interface KafkaOffset extends Partition {
  /** Clients also commit negative offsets, which mean "no position". */
  readonly offset: number
  readonly metadata: string
  /** Absent if the client committed none. It is stored from `featureLevels.kafkaFields` on. */
  readonly leaderEpoch?: number | undefined
}

/** In the consumer protocol, `generation` is the member's epoch. */
export interface CommitRequest extends InGeneration {
  readonly offsets: readonly KafkaOffset[]
  /** The streams that a restore has replaced by those of `offsets`. */
  readonly replaced?: readonly number[]
}

/** Without a generation and a member, it is accepted whoever the members are. Clients before KIP-447 send neither. */
export interface StageRequest extends CommitRequest {
  /** The transactional ID. */
  readonly id: string
  readonly transaction: TransactionRef
  /** A revision of the transactional ID's shard. A late request does not replace an offset that has a higher one. */
  readonly order: number
}

export interface EndOffsetsRequest {
  readonly transaction: TransactionRef
  readonly isCommit: boolean
}

export interface FetchedOffset extends KafkaOffset {
  /** An open transaction has an offset for the partition, so the committed one is withheld. */
  readonly isPending?: true
}

export interface DeleteOffsetsRequest {
  readonly stream: number
  readonly partitions: readonly number[]
}

/** `subscribed`: a member reads the stream, so its offsets stay. */
export type DeleteOffsetsResult = Outcome | { readonly kind: 'subscribed' }

export interface OffsetsRequest {
  /** Null means all. */
  readonly streams: readonly number[] | null
  readonly showsPending?: boolean
  /** Makes the reply `AgedOffsets` instead of a list. The previous release ignores it. */
  readonly showsAge?: boolean
}

export interface GroupAge {
  /** When the group was created. Null if that is unknown, or if there is no such group. */
  readonly sinceMs: number | null
  /** The requested streams that its members read. */
  readonly reads: readonly number[]
  /** Since when it has wanted them, where that is recorded (subscription-times.ts). The previous release omits this. */
  readonly subscribed?: readonly (readonly [stream: number, ms: number])[]
}

export interface AgedOffsets extends GroupAge {
  readonly offsets: readonly FetchedOffset[]
}

export interface KafkaDescription {
  readonly state: KafkaState
  readonly protocolType: string
  readonly protocol: string
  readonly members: readonly (Identity & {
    readonly clientId: string
    readonly host: string
    readonly metadata: string
    readonly assignment: string
  })[]
}
