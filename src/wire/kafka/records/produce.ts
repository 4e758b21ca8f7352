/** Produce. A batch is acknowledged once it is durable on a majority, whatever `acks` asks for. */
import { objectOf } from '../../auth/rules/rights.ts'
import { type ClientConnection, defineApi, type RequestContext } from '../api.ts'
import { defineSchema, type RequestOf, type ResponseOf } from '../codec/message.ts'
import { int16, int32, int64, nullableBytes, nullableString, struct, structs } from '../codec/schema.ts'
import { errorCodes, type Failure, InvalidRecords, KafkaError } from '../errors.ts'
import { admissionsOf } from '../producers/admissions.ts'
import { AppendLine } from './append-line.ts'
import { recordErrorsMax } from './decode-batch.ts'
import {
  type NamedTopic,
  partitionFailure,
  type ResolvedTopic,
  topicFields,
  topicIdsVersion,
  topicResolver,
} from './partitions.ts'

export const produceSchema = defineSchema({
  name: 'Produce',
  key: 0,
  // librdkafka 2.0 compresses only if version 0 is advertised.
  versions: [0, 13],
  flexibleSince: 9,
  request: struct({
    transactionalId: nullableString.since(3).default(null),
    acks: int16.default(-1),
    timeoutMs: int32.default(30_000),
    topics: structs({ ...topicFields, partitions: structs({ partition: int32, records: nullableBytes }) }),
  }),
  response: struct({
    topics: structs({
      ...topicFields,
      partitions: structs({
        partition: int32,
        errorCode: int16.default(0),
        baseOffset: int64.default(-1),
        logAppendTimeMs: int64.since(2).default(-1),
        logStartOffset: int64.since(5).default(-1),
        recordErrors: structs({ batchIndex: int32, errorMessage: nullableString }).since(8).default([]),
        errorMessage: nullableString.since(8).default(null),
      }),
    }),
    throttleTimeMs: int32.since(1).default(0),
  }),
})

type Request = RequestOf<typeof produceSchema>
type Response = ResponseOf<typeof produceSchema>

/** The first version whose batches have the current message format. */
const versionMin = 3
/** A request's timeout is raised to this. Some clients send 0 unless they wait for all replicas. */
const timeoutMsMin = 1_000
/** Every partition of a response has a message, which may quote a name from the request. */
const messageLengthMax = 200
const noBatch = Buffer.alloc(0)

/** As in Kafka, these errors come with the start of the partition, which tells a producer whether retention removed its state. */
const codesWithStart: ReadonlySet<number> = new Set([
  errorCodes.INVALID_RECORD,
  errorCodes.INVALID_TIMESTAMP,
  errorCodes.INVALID_PRODUCER_EPOCH,
  errorCodes.OUT_OF_ORDER_SEQUENCE_NUMBER,
  errorCodes.UNKNOWN_PRODUCER_ID,
])

const lines = new WeakMap<ClientConnection, AppendLine>()

export const produce = defineApi(produceSchema, {
  resource: 'topic',
  concurrency: { group: 'produce', returnsData: false },
  async handle(request, context) {
    check(request, context)
    const { connection, options } = context
    const { streams } = context.service
    const line = lines.get(connection) ?? new AppendLine(connection, options.clock)
    lines.set(connection, line)
    const timeoutMs = Math.min(Math.max(request.timeoutMs, timeoutMsMin), options.messageTimeoutMs)
    // A client that wants no response may close the connection without giving anything up.
    const limits = request.acks === 0 ? { timeoutMs } : { timeoutMs, signal: connection.abandonedSignal }
    let failure = null as Failure | null
    let recordErrorsLeft = recordErrorsMax
    let lookups = Promise.resolve(0)
    const deadlineMs = options.clock.now() + timeoutMs
    const usesTopicIds = context.version >= topicIdsVersion
    const resolve = topicResolver(usesTopicIds, context)
    const admit = admissionsOf(request.transactionalId ?? '', context)
    const append = async (
      topic: NamedTopic,
      { partition, records }: Request['topics'][number]['partitions'][number],
    ) => {
      try {
        const appended = await line.append(
          streams,
          () => resolve(topic),
          { partition, ...limits },
          records ?? noBatch,
          admit(records ?? noBatch),
        )
        const { offset, start, timestampMs } = appended
        return { partition, baseOffset: offset, logStartOffset: start, logAppendTimeMs: timestampMs }
      } catch (error) {
        failure = partitionFailure(error, usesTopicIds, context)
        const response = failed(partition, failure)
        if (!codesWithStart.has(failure.errorCode) || request.acks === 0) return response
        const recordErrors =
          error instanceof InvalidRecords ? error.recordErrors.slice(0, Math.max(1, recordErrorsLeft)) : []
        recordErrorsLeft -= recordErrors.length
        // One lookup at a time, because a request can have thousands of invalid batches.
        lookups = lookups.then(() => startOf(() => resolve(topic), partition, deadlineMs, context))
        return { ...response, recordErrors, logStartOffset: await lookups }
      }
    }
    const topics = await Promise.all(
      request.topics.map(async topic => ({
        name: topic.name,
        topicId: topic.topicId,
        partitions: await Promise.all(topic.partitions.map(partition => append(topic, partition))),
      })),
    )
    return respond(request, { topics }, failure, context)
  },
  reject(request, failure, context) {
    const topics = request.topics.map(topic => ({
      ...topic,
      partitions: topic.partitions.map(({ partition }) => failed(partition, failure)),
    }))
    return respond(request, { topics }, failure, context)
  },
})

/** Returns 0 if the start is unknown or the caller may not know it. With -1, the Java producer would retry without end. */
async function startOf(
  resolveTopic: () => ResolvedTopic | Promise<ResolvedTopic>,
  partition: number,
  deadlineMs: number,
  context: RequestContext,
): Promise<number> {
  const { principal, service, options } = context
  try {
    const { stream, id } = await resolveTopic()
    const timeoutMs = deadlineMs - options.clock.now()
    if (timeoutMs <= 0 || !principal.allows('consume', objectOf('stream', stream))) return 0
    const location = await service.streams.find(stream, partition, id)
    return (await service.streams.rangeOf(location, timeoutMs)).start
  } catch (error) {
    // This logs an unexpected error.
    context.failureOf(error)
    return 0
  }
}

function failed(partition: number, { errorCode, errorMessage }: Failure) {
  return { partition, errorCode, errorMessage: errorMessage.slice(0, messageLengthMax) }
}

function check({ acks }: Request, { version }: RequestContext): void {
  if (version < versionMin)
    throw new KafkaError(
      'UNSUPPORTED_VERSION',
      `Produce version ${version} has an old message format: expected ${versionMin} or later`,
    )
  if (acks < -1 || acks > 1)
    throw new KafkaError('INVALID_REQUIRED_ACKS', `acks ${acks}: expected -1, 0 or 1`)
}

/** With `acks` 0, closing the connection is the only way to report a failure. */
function respond(
  { acks }: Request,
  response: Response,
  failure: Failure | null,
  { connection }: RequestContext,
): Response | null {
  if (acks !== 0) return response
  if (failure !== null)
    connection.close(`a Produce request without acknowledgment failed: ${failure.errorMessage}`)
  return null
}
