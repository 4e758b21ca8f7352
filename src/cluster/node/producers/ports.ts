/** The requests of transactional Kafka producers (coordinator.ts). */
import type { ProducerRequest } from '../../../core/keyspace/producers/requests.ts'
import type { ProducerEpoch } from '../../../core/keyspace/producers/rows.ts'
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
