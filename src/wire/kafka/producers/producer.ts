/** What the requests of a transactional producer share. */
import { isError } from '../../../base/errors.ts'
import type { Producer } from '../../../cluster/node/producers/ports.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { RequestContext } from '../api.ts'
import { errorCodes, type Failure, KafkaError } from '../errors.ts'

export interface ProducerFields {
  readonly transactionalId: string
  readonly producerId: number
  readonly producerEpoch: number
}

/** Throws KafkaError below the feature level of transactions. */
export function requireTransactions({ service, connection }: RequestContext): void {
  try {
    service.producers.requireLevel()
  } catch (error) {
    if (!isError(error, 'LEVEL_TOO_LOW')) throw error
    if (error.facts.behind === '') throw new KafkaError('COORDINATOR_LOAD_IN_PROGRESS', error.message)
    // Most responses have no field for the message. Clients stop at this code, whereas they retry most others without end.
    connection.report('transactions', error.message)
    throw new KafkaError('TRANSACTIONAL_ID_AUTHORIZATION_FAILED', error.message)
  }
}

/** Throws KafkaError. */
export function checkTransactionalId(id: string): string {
  if (id !== '' && Buffer.byteLength(id) <= limits.keyBytesMax) return id
  throw new KafkaError(
    'INVALID_REQUEST',
    `invalid transactional ID: expected 1 to ${limits.keyBytesMax} bytes`,
  )
}

/** Throws KafkaError. */
export function producerOf(
  { transactionalId, producerId, producerEpoch }: ProducerFields,
  context: RequestContext,
): Producer {
  requireTransactions(context)
  return { id: checkTransactionalId(transactionalId), producerId, epoch: producerEpoch }
}

/** Returns the code of a failure, in an API that has PRODUCER_FENCED from version `fencedSince` on (KIP-588). */
export function codeOf({ errorCode }: Failure, { version }: RequestContext, fencedSince = 2): number {
  const isFenced = errorCode === errorCodes.INVALID_PRODUCER_EPOCH && version >= fencedSince
  return isFenced ? errorCodes.PRODUCER_FENCED : errorCode
}
