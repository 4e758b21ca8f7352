/** What the Kafka protocol needs for transactional producers. */
import type { CommitRequest, Outcome } from '../../../core/keyspace/groups/kafka/messages.ts'
import type { ProducerRequest, TransactionListing, User } from '../../../core/keyspace/producers/requests.ts'
import type {
  ProducerEpoch,
  Transaction,
  TransactionalId,
  TransactionRef,
} from '../../../core/keyspace/producers/rows.ts'
import type { ProducerState } from '../../../core/keyspace/streams/producers.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import type { EncodedBatch } from '../streams/ports.ts'

/** Here and below, only the access rules set `user`. */
export interface Producer extends ProducerRequest {
  /** The transactional ID. */
  readonly id: string
}

export interface InitOptions extends Pick<Producer, 'id' | 'user'> {
  readonly timeoutMs: number
  /** Set by a producer that continues with a new epoch. It is rejected if another has fenced it. */
  readonly previous?: ProducerEpoch | undefined
  /** Runs in every attempt, after the ID is read and before it changes, and can reject the call. */
  readonly confirm?: () => Promise<void>
}

export interface Participants {
  readonly partitions?: readonly PartitionLocation[]
  readonly groups?: readonly string[]
}

export interface ListOptions extends Pick<Producer, 'user'> {
  /** By default, all. */
  readonly shards?: Iterable<number>
  readonly isUnfinishedOnly?: boolean
}

/** Returns what a batch for this partition must carry. Throws TRANSACTION_STATE unless the partition is in the transaction. */
export type Admission = (stream: number, partition: number) => NonNullable<EncodedBatch['transaction']>

/**
 * Every call may be repeated, through any node. Those that take a `Producer` throw TRANSACTION_FENCED, TRANSACTIONAL_ID_UNKNOWN,
 * TRANSACTION_STATE and DENIED.
 */
export interface ProducerService {
  /** Fences the earlier producers of the ID, and aborts their transaction. */
  init(options: InitOptions): Promise<Producer>
  /** Starts a transaction if none is open. Returns its number, or null if an entry below `featureLevels.transactionNumbers` has replied. */
  add(producer: Producer, participants: Participants): Promise<number | null>
  /** Reads the open transaction, for the batches of one request. */
  admit(producer: Producer): Promise<Admission>
  /** `confirm` is as for `init`, and gets the open transaction. */
  stageOffsets(
    producer: Producer,
    group: string,
    request: CommitRequest,
    confirm?: (transaction: Transaction) => Promise<void>,
  ): Promise<Outcome>
  /** Resolves once every partition and group shows the outcome. `confirm` is as for `init`, and gets the open transaction. */
  end(
    producer: Producer,
    outcome: 'commit' | 'abort',
    confirm?: (transaction: Transaction) => Promise<void>,
  ): Promise<void>
  /** Aborts the open transaction for an operator, and fences its producer. Returns false if there is none, or another than `only`. */
  abort(id: string, only?: Pick<TransactionRef, 'producer' | 'number'>): Promise<boolean>
  describe(id: string, user?: User): Promise<TransactionalId | null>
  list(options?: ListOptions): Promise<TransactionListing[]>
  /** The idempotent and transactional producers that a partition remembers. If they are too many, the oldest are omitted. */
  ofPartition(location: PartitionLocation, countMax?: number): Promise<readonly ProducerState[]>
}
