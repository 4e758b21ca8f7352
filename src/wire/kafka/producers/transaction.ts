/** AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit and EndTxn. */
import { hasCode } from '../../../base/errors.ts'
import type { Transaction } from '../../../core/keyspace/producers/rows.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import { objectOf } from '../../auth/rules/rights.ts'
import { defineApi } from '../api.ts'
import { errorCodes } from '../errors.ts'
import { accepted, groupOf, identityOf } from '../groups/group-calls.ts'
import { resolveTopics } from '../groups/offset-topics.ts'
import { type Committed, checkOffsets, commitErrorOf } from '../groups/offsets.ts'
import { mapPartitions } from '../records/partitions.ts'
import { confirmEnd, confirmOffsets, noteOffsets, noteTransaction, rejectIfClosed } from './late-requests.ts'
import { codeOf, producerOf } from './producer.ts'
import {
  addOffsetsToTxnSchema,
  addPartitionsToTxnSchema,
  endTxnSchema,
  txnOffsetCommitSchema,
} from './schemas.ts'

/** Adds all partitions or none. */
export const addPartitionsToTxn = defineApi(addPartitionsToTxnSchema, {
  resource: 'transaction',
  async handle(request, context) {
    const { service, principal } = context
    const producer = producerOf(request)
    const finders = await resolveTopics(request.topics, context)
    const partitions: PartitionLocation[] = []
    const failures = new Map<string, number>()
    for (const [i, topic] of request.topics.entries())
      for (const partition of topic.partitions) {
        const found = await finders[i]!(partition)
        if ('errorCode' in found) failures.set(`${partition}/${topic.name}`, found.errorCode)
        else partitions.push(found)
      }
    await rejectIfClosed(context.connection)
    try {
      if (failures.size === 0)
        noteTransaction(
          context.connection,
          producer.id,
          await service.producers.add(producer, { partitions }),
        )
    } catch (error) {
      for (const { stream, partition } of hasCode(error, 'DENIED') ? partitions : [])
        if (
          stream === service.streams.auditStream ||
          !principal.allows('produce', objectOf('stream', stream))
        )
          failures.set(`${partition}/${stream}`, errorCodes.TOPIC_AUTHORIZATION_FAILED)
      if (failures.size === 0) throw error
    }
    const others = failures.size === 0 ? errorCodes.NONE : errorCodes.OPERATION_NOT_ATTEMPTED
    return {
      topics: mapPartitions(request.topics, (name, partitionIndex) => ({
        partitionIndex,
        errorCode: failures.get(`${partitionIndex}/${name}`) ?? others,
      })),
    }
  },
  reject: ({ topics }, failure, context) => ({
    topics: mapPartitions(topics, (_, partitionIndex) => ({
      partitionIndex,
      errorCode: codeOf(failure, context),
    })),
  }),
})

export const addOffsetsToTxn = defineApi(addOffsetsToTxnSchema, {
  resource: 'transaction',
  async handle(request, context) {
    groupOf(request.groupId)
    const producer = producerOf(request)
    await rejectIfClosed(context.connection)
    const number = await context.service.producers.add(producer, { groups: [request.groupId] })
    noteTransaction(context.connection, producer.id, number)
    return {}
  },
  reject: (_, failure, context) => ({ errorCode: codeOf(failure, context) }),
})

/** kafkajs sends version 1, and repeats it after no other error than UNKNOWN_TOPIC_OR_PARTITION, which all clients retry. */
const repeatErrorOf = (version: number) =>
  version < 2 ? 'UNKNOWN_TOPIC_OR_PARTITION' : 'COORDINATOR_LOAD_IN_PROGRESS'

export const txnOffsetCommit = defineApi(txnOffsetCommitSchema, {
  resource: 'transaction',
  async handle(request, context) {
    const { service, principal } = context
    const producer = producerOf(request)
    groupOf(request.groupId)
    const member = { generation: request.generationId, ...identityOf(request) }
    const finders = await resolveTopics(request.topics, context)
    const topics: { name: string; partitions: Committed[] }[] = []
    for (const [i, { name, partitions }] of request.topics.entries())
      topics.push({ name, partitions: await checkOffsets(partitions, finders[i]!) })
    const all = topics.flatMap(({ partitions }) => partitions)
    const valid = all.filter(({ offset }) => offset !== undefined)
    const offsets = valid.map(({ offset }) => offset!)
    const confirm = (transaction: Transaction) =>
      confirmOffsets(context.connection, producer.id, transaction, repeatErrorOf(context.version))
    try {
      if (offsets.length > 0) {
        accepted(
          await service.producers.stageOffsets(producer, request.groupId, { ...member, offsets }, confirm),
        )
        if (valid.length === all.length) noteOffsets(context.connection, producer.id)
      }
    } catch (error) {
      const mayConsume = topics.every(({ name }) => principal.allows('consume', objectOf('stream', name)))
      // It is then the transactional ID that the caller may not use.
      if (mayConsume && hasCode(error, 'DENIED')) throw error
      const errorCode = commitErrorOf(error, context)
      for (const each of valid) each.errorCode = errorCode
    }
    return { topics }
  },
  reject: ({ topics }, { errorCode }) => ({
    topics: mapPartitions(topics, (_, { partitionIndex }) => ({ partitionIndex, errorCode })),
  }),
})

export const endTxn = defineApi(endTxnSchema, {
  resource: 'transaction',
  async handle(request, context) {
    const { service, connection } = context
    const producer = producerOf(request)
    const confirm = (transaction: Transaction) => confirmEnd(connection, producer.id, transaction)
    await service.producers.end(producer, request.committed ? 'commit' : 'abort', confirm)
    return {}
  },
  reject: (_, failure, context) => ({ errorCode: codeOf(failure, context) }),
})
