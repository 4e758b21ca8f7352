/** The requests and results of groups that use Kafka's consumer protocol (consumers.ts). */
import type { Subscription } from '../rows.ts'
import type { Identity, Rejected } from './messages.ts'
import type { Assignment, Consumer } from './rows.ts'

export type StreamPartitions = Assignment['partitions']

/** The member epochs that have a meaning of their own. */
export const epochs = { join: 0, leave: -1, leaveTemporarily: -2 } as const

export interface InEpoch extends Identity {
  readonly epoch: number
}

/** What a member tells the group about itself. */
export type ConsumerSettings = Omit<Consumer, 'id' | 'instance' | 'previousEpoch'>

/** Only a node has the catalog and the access rules, so it resolves the topics and the pattern to streams. */
export interface ResolvedSubscription {
  readonly settings: ConsumerSettings
  readonly reads: readonly Subscription[]
  /** The streams that a restore has replaced by one of `reads`. */
  readonly replaced: readonly number[]
}

export interface ReconcileRequest extends InEpoch {
  /** Null if it is unchanged. A join needs one. */
  readonly subscription: ResolvedSubscription | null
  /** The partitions that the member still reads, or null if it does not say. */
  readonly owned: StreamPartitions | null
  /** As in `JoinRequest`. */
  readonly allowed: readonly number[]
}

export type ReconcileResult = { readonly kind: 'done'; readonly epoch: number } | Rejected

export interface RenewRequest {
  /** The members whose heartbeats one node has acknowledged, and how long ago it received the last. */
  readonly members: readonly { readonly member: string; readonly agoMs: number }[]
}

export interface MemberRequest extends InEpoch {
  /** The result also has the assignment if the member does not know its current epoch. */
  readonly showsAssignment: boolean
}

export interface MemberStatus {
  readonly kind: 'member'
  readonly epoch: number
  readonly settings: ConsumerSettings
  readonly reads: readonly Subscription[]
  readonly assigned: StreamPartitions | null
  /** The group has a later generation than `epoch`, or a postponed rebalance. */
  readonly isBehind: boolean
  /** The member has been told to release partitions, and has not confirmed that. */
  readonly isRevoking: boolean
  /** The member gets further partitions once their owners have released them. */
  readonly isAwaiting: boolean
  /** From this time on, a heartbeat must be recorded before it is acknowledged. */
  readonly renewalMs: number
}

export type ConsumerGroupState = 'Empty' | 'Reconciling' | 'Stable'

export interface ConsumerGroupDescription {
  readonly type: 'consumer'
  readonly state: ConsumerGroupState
  readonly epoch: number
  readonly assignor: string
  readonly members: readonly (InEpoch &
    Pick<Consumer, 'clientId' | 'host' | 'rack' | 'topics' | 'pattern'> & {
      /** What the member has been told to read, and what it reads once the group is stable. */
      readonly assigned: StreamPartitions
      readonly target: StreamPartitions
    })[]
}
