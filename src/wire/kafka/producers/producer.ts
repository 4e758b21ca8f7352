import type { Producer } from '../../../cluster/node/producers/ports.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { RequestContext } from '../api.ts'
import { errorCodes, type Failure, KafkaError } from '../errors.ts'

export interface ProducerFields {
  readonly transactionalId: string
  readonly producerId: number
  readonly producerEpoch: number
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
export function producerOf({ transactionalId, producerId, producerEpoch }: ProducerFields): Producer {
  return { id: checkTransactionalId(transactionalId), producerId, epoch: producerEpoch }
}

/** Returns the code of a failure, in an API that has PRODUCER_FENCED from version `fencedSince` on (KIP-588). */
export function codeOf({ errorCode }: Failure, { version }: RequestContext, fencedSince = 2): number {
  const isFenced = errorCode === errorCodes.INVALID_PRODUCER_EPOCH && version >= fencedSince
  return isFenced ? errorCodes.PRODUCER_FENCED : errorCode
}
