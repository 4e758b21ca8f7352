/** Checks the batches of a Produce request against their transaction. */
import { hasCode } from '../../../base/errors.ts'
import type { Admission } from '../../../cluster/node/producers/ports.ts'
import type { BatchSequence } from '../../../core/keyspace/streams/producers.ts'
import type { RequestContext } from '../api.ts'
import { KafkaError } from '../errors.ts'
import { isTransactional, sequenceOf } from '../records/decode-batch.ts'
import { producerOf } from './producer.ts'

/**
 * Returns a function for the batches of one request, which share one read of the transactional ID. Its result is null for a batch
 * outside of a transaction. The promise never rejects. Instead the admission throws, so that the batch fails in its turn.
 */
export function admissionsOf(
  transactionalId: string,
  context: RequestContext,
): (batch: Buffer) => Promise<Admission> | null {
  let first: (BatchSequence & { readonly admission: Promise<Admission> }) | undefined
  const admit = async (batch: Buffer): Promise<Admission> => {
    const sequence = sequenceOf(batch)
    if (sequence === null || transactionalId === '')
      throw new KafkaError(
        'INVALID_RECORD',
        'a transactional batch needs a producer ID and a transactional ID',
      )
    const { producer: producerId, epoch: producerEpoch } = sequence
    first ??= {
      ...sequence,
      admission: context.service.producers.admit(producerOf({ transactionalId, producerId, producerEpoch })),
    }
    if (first.producer === producerId && first.epoch === producerEpoch) return first.admission
    throw new KafkaError(
      'INVALID_RECORD',
      'the transactional batches of a request must have the same producer ID and epoch',
    )
  }
  return batch => (isTransactional(batch) ? admit(batch).catch(rejecting) : null)
}

function rejecting(error: unknown): Admission {
  return () => {
    throw hasCode(error, 'DENIED')
      ? new KafkaError('TRANSACTIONAL_ID_AUTHORIZATION_FAILED', error.message)
      : error
  }
}
