import { defineApi } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { int16, int32, int64, nullableString, struct } from '../codec/schema.ts'
import { KafkaError } from '../errors.ts'

export const initProducerIdSchema = defineSchema({
  name: 'InitProducerId',
  key: 22,
  versions: [0, 5],
  flexibleSince: 2,
  request: struct({
    transactionalId: nullableString.default(null),
    transactionTimeoutMs: int32.default(-1),
    producerId: int64.since(3).default(-1),
    producerEpoch: int16.since(3).default(-1),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    errorCode: int16.default(0),
    producerId: int64.default(-1),
    producerEpoch: int16.default(-1),
  }),
})

/** Clients give up at once on this code, whereas they retry most others without end. */
export const noTransactions = () =>
  new KafkaError(
    'TRANSACTIONAL_ID_AUTHORIZATION_FAILED',
    'Kafka transactions are not supported: remove transactional.id',
  )

/** As in Kafka, a producer without transactions gets a new ID even if it names its current one. */
export const initProducerId = defineApi(initProducerIdSchema, {
  resource: 'cluster',
  async handle({ transactionalId }, { service }) {
    if (transactionalId !== null && transactionalId !== '') throw noTransactions()
    return { producerId: await service.streams.newProducerId(), producerEpoch: 0 }
  },
  reject: (_, { errorCode }) => ({ errorCode }),
})
