/** The APIs with which tools find and abort transactions (KIP-664). */
import { isUnfinished } from '../../../core/keyspace/producers/rows.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { RequestOf, ResponseOf } from '../codec/message.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { respondToEach } from '../groups/response-budget.ts'
import { itemBytes } from '../memory-lines.ts'
import { locate, mapPartitions, respondToPartitions } from '../records/partitions.ts'
import { confirmClient } from './late-requests.ts'
import { checkTransactionalId } from './producer.ts'
import {
  describeProducersSchema,
  describeTransactionsSchema,
  listTransactionsSchema,
  writeTxnMarkersSchema,
} from './schemas.ts'

/** All of Kafka's states, including those that no ID has here. */
const unfinishedStates = ['Ongoing', 'PrepareCommit', 'PrepareAbort', 'PrepareEpochFence']
const knownStates = [...unfinishedStates, 'Empty', 'CompleteCommit', 'CompleteAbort', 'Dead']

/** The partitions that are described at a time. Each can have thousands of producers. */
const describedAtOnceMax = 8
/** The partitions of a request share this number of producers. Those with an open transaction come on top. */
const describedProducersMax = 50_000

/** Clients concatenate the lists of all brokers, so each node lists only the IDs that it coordinates. */
export const listTransactions = defineApi(listTransactionsSchema, {
  resource: 'cluster',
  isWide: true,
  async handle({ stateFilters, producerIdFilters, durationFilterMs }, context) {
    const brokers = context.brokers()
    const [states, producerIds] = [new Set(stateFilters), new Set(producerIdFilters)]
    const isUnfinishedOnly =
      durationFilterMs >= 0 ||
      (states.size > 0 && stateFilters.every(state => unfinishedStates.includes(state)))
    const listings = await context.service.producers.list({ shards: brokers.ownShards(), isUnfinishedOnly })
    context.memory.expect(listings.reduce((sum, { id }) => sum + itemBytes + id.length, 0))
    return {
      unknownStateFilters: [...states].filter(state => !knownStates.includes(state)),
      states: listings
        .filter(({ state }) => states.size === 0 || states.has(state))
        .filter(({ producerId }) => producerIds.size === 0 || producerIds.has(producerId))
        .filter(
          ({ startedMs }) => durationFilterMs <= 0 || brokers.status.timeMs - startedMs! > durationFilterMs,
        )
        .map(({ id, producerId, state }) => ({ transactionalId: id, producerId, state })),
    }
  },
  reject: (_, { errorCode }) => ({ errorCode }),
})

type Description = ResponseOf<typeof describeTransactionsSchema>['states'][number]

export const describeTransactions = defineApi(describeTransactionsSchema, {
  resource: 'transaction',
  isWide: true,
  async handle({ transactionalIds }, context) {
    const states = await respondToEach<string, Description>([...new Set(transactionalIds)], context, {
      async respond(transactionalId, budget) {
        const description = await describe(transactionalId, context)
        for (const { name, partitions } of description.topics ?? []) budget.spend(name, partitions)
        return description
      },
      fail: (transactionalId, error) => ({ transactionalId, errorCode: context.failureOf(error).errorCode }),
    })
    return { states }
  },
  reject: ({ transactionalIds }, { errorCode }) => ({
    states: transactionalIds.map(transactionalId => ({ transactionalId, errorCode })),
  }),
})

async function describe(transactionalId: string, { service }: RequestContext): Promise<Description> {
  const row = await service.producers.describe(checkTransactionalId(transactionalId))
  if (row === null) return { transactionalId, errorCode: errorCodes.TRANSACTIONAL_ID_NOT_FOUND }
  const { state, timeoutMs, producerId, epoch, transaction } = row
  const byStream = new Map<number, number[]>()
  for (const [stream, partition] of isUnfinished(row) ? transaction!.partitions : []) {
    if (!byStream.has(stream)) byStream.set(stream, [])
    byStream.get(stream)!.push(partition)
  }
  // This omits the topics that are deleted, and those that the caller may not know.
  const topics = [...byStream].flatMap(([stream, partitions]) => {
    const name = service.streams.known(stream)?.name
    return name === undefined ? [] : { name, partitions }
  })
  const startTimeMs = state === 'Empty' ? -1 : transaction!.startedMs
  return { transactionalId, state, timeoutMs, startTimeMs, producerId, producerEpoch: epoch, topics }
}

type Described = ResponseOf<typeof describeProducersSchema>['topics'][number]['partitions'][number]
type ActiveProducer = NonNullable<Described['producers']>[number]

export const describeProducers = defineApi(describeProducersSchema, {
  resource: 'topic',
  isWide: true,
  async handle({ topics }, context) {
    const share = Math.floor(
      describedProducersMax / topics.reduce((sum, each) => sum + each.partitions.length, 0),
    )
    const respond = async (topic: string, partition: number): Promise<Described> => {
      try {
        return { partition, producers: await producersOf(topic, partition, share, context) }
      } catch (error) {
        return { partition, ...context.failureOf(error) }
      }
    }
    context.memory.expect(describedProducersMax * itemBytes)
    return { topics: await respondToPartitions(topics, respond, describedAtOnceMax) }
  },
  reject: ({ topics }, failure) => ({
    topics: mapPartitions(topics, (_, partition) => ({ partition, ...failure })),
  }),
})

async function producersOf(
  topic: string,
  partition: number,
  countMax: number,
  context: RequestContext,
): Promise<ActiveProducer[]> {
  const { producers, streams } = context.service
  const location = await locate(context, topic, partition)
  const found = new Map<number, ActiveProducer>()
  for (const { producer, epoch, lastSequence, usedMs } of await producers.ofPartition(location, countMax))
    found.set(producer, { producerId: producer, producerEpoch: epoch, lastSequence, lastTimestampMs: usedMs })
  for (const { producer, epoch, first, startedMs } of await streams.openTransactions(location)) {
    const { lastSequence, lastTimestampMs = 0 } = found.get(producer) ?? {}
    found.set(producer, {
      producerId: producer,
      producerEpoch: epoch,
      lastSequence,
      lastTimestampMs: Math.max(lastTimestampMs, startedMs),
      transactionStartOffset: first,
    })
  }
  return [...found.values()]
}

type Marker = RequestOf<typeof writeTxnMarkersSchema>['markers'][number]

/** Unlike in Kafka, it aborts the transaction in all its partitions, and fences the producer. */
export const writeTxnMarkers = defineApi(writeTxnMarkersSchema, {
  resource: 'cluster',
  async handle(request, context) {
    context.principal.authorize('operate', 'abort a transaction')
    const markers: ResponseOf<typeof writeTxnMarkersSchema>['markers'][number][] = []
    for (const marker of request.markers) {
      const respond = (topic: string, partitionIndex: number) =>
        abort(marker, topic, partitionIndex, context).then(
          () => ({ partitionIndex, errorCode: errorCodes.NONE }),
          error => ({ partitionIndex, errorCode: context.failureOf(error, 'topic').errorCode }),
        )
      markers.push({
        producerId: marker.producerId,
        topics: await respondToPartitions(marker.topics, respond, 1),
      })
    }
    return { markers }
  },
  reject: ({ markers }, { errorCode }) => ({
    markers: markers.map(({ producerId, topics }) => ({
      producerId,
      topics: mapPartitions(topics, (_, partitionIndex) => ({ partitionIndex, errorCode })),
    })),
  }),
})

async function abort(
  marker: Marker,
  topic: string,
  partition: number,
  context: RequestContext,
): Promise<void> {
  const { producers, streams } = context.service
  if (marker.committed) throw new KafkaError('INVALID_REQUEST', 'only its producer can commit a transaction')
  const all = await streams.openTransactions(await locate(context, topic, partition))
  const open = all.find(({ producer }) => producer === Number(marker.producerId))
  if (open === undefined) return
  if (open.epoch !== marker.producerEpoch)
    throw new KafkaError('INVALID_PRODUCER_EPOCH', `the open transaction has epoch ${open.epoch}`)
  await confirmClient(context.connection)
  await producers.abort(open.id, open)
}
