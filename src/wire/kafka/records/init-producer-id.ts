import { transactionalLimits } from '../../../core/keyspace/producers/rows.ts'
import { defineApi } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import { int16, int32, int64, nullableString, struct } from '../codec/schema.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { confirmClient } from '../producers/late-requests.ts'
import { codeOf, producerOf } from '../producers/producer.ts'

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

/** The first version that has PRODUCER_FENCED. */
const fencedVersion = 4

export const initProducerId = defineApi(initProducerIdSchema, {
  resource: 'cluster',
  async handle({ transactionalId, transactionTimeoutMs: timeoutMs, ...current }, context) {
    const { streams, producers } = context.service
    // As in Kafka, a producer without transactions gets a new ID even if it names its current one.
    if (!transactionalId) return { producerId: await streams.newProducerId(), producerEpoch: 0 }
    const { id, ...previous } = producerOf({ transactionalId, ...current })
    const { timeoutMsMax } = transactionalLimits
    if (timeoutMs < 1 || timeoutMs > timeoutMsMax)
      throw new KafkaError(
        'INVALID_TRANSACTION_TIMEOUT',
        `timeout of ${timeoutMs} ms: expected 1 to ${timeoutMsMax}`,
      )
    const { producerId, epoch } = await producers.init({
      id,
      timeoutMs,
      previous: previous.producerId < 0 ? undefined : previous,
      confirm: () => confirmClient(context.connection),
    })
    return { producerId, producerEpoch: epoch }
  },
  reject({ transactionalId }, failure, context) {
    const isDenied = transactionalId && failure.errorCode === errorCodes.CLUSTER_AUTHORIZATION_FAILED
    return {
      errorCode: isDenied
        ? errorCodes.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        : codeOf(failure, context, fencedVersion),
    }
  },
})
