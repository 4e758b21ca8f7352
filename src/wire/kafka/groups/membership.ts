/** FindCoordinator, SyncGroup, Heartbeat and LeaveGroup. */

import { fromUtf8 } from '../../../base/lib/bytes.ts'
import { areAssignmentsSmall, isMemberId } from '../../../core/commands/groups/kafka/requests.ts'
import type {
  KafkaGroupError,
  Outcome,
  SyncRequest,
  SyncResult,
} from '../../../core/keyspace/groups/kafka/messages.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { RequestOf } from '../codec/message.ts'
import { errorCodes, KafkaError } from '../errors.ts'
import { decodeAssignment } from './consumer-protocol.ts'
import { accepted, GroupCalls, identityOf, isValidIdentity, memberClass } from './group-calls.ts'
import { findCoordinatorSchema, heartbeatSchema, leaveGroupSchema, syncGroupSchema } from './schemas.ts'

const keyTypes = { group: 0, transaction: 1 } as const

/**
 * kafkajs requests this version before each request of a transaction, and does not repeat an EndTxn, as a new coordinator would require
 * (producers/late-requests.ts). So the coordinator of its transactional ID does not follow the leader of the shard.
 */
const steadyVersion = 2

/** It names the leader of the key's shard to save a hop. Any node serves any key, so a client need never move. */
export const findCoordinator = defineApi(findCoordinatorSchema, {
  resource: 'group',
  handle({ key, keyType, coordinatorKeys }, context) {
    if (keyType !== keyTypes.group && keyType !== keyTypes.transaction)
      throw new KafkaError(
        'INVALID_REQUEST',
        `key type ${keyType} is not supported: expected a consumer group or a transactional ID`,
      )
    const brokers = context.brokers()
    const isSteady = keyType === keyTypes.transaction && context.version === steadyVersion
    const coordinatorOf = (key: string) => ({
      key,
      ...(isSteady ? brokers.brokerOfClient(key) : brokers.leaderOf(brokers.shardOf(fromUtf8(key)))),
    })
    return { ...coordinatorOf(key), coordinators: coordinatorKeys.map(coordinatorOf) }
  },
  reject: ({ coordinatorKeys }, failure) => ({
    ...failure,
    coordinators: coordinatorKeys.map(key => ({ key, ...failure })),
  }),
})

export const syncGroup = defineApi(syncGroupSchema, {
  mayWait: true,
  resource: 'group',
  async handle(request, context) {
    const calls = new GroupCalls(context, request.groupId)
    const member = { ...identityOf(request), generation: request.generationId }
    const named = {
      protocolType: request.protocolType ?? undefined,
      protocol: request.protocolName ?? undefined,
    }
    const sync: SyncRequest = { ...member, ...named, assignments: assignmentsOf(request, context) }
    accepted(await calls.write<SyncResult>('GROUP.KAFKA.SYNC', sync))
    const assigned = await calls.waitFor<SyncResult>('GROUP.KAFKA.ASSIGNMENT', member)
    const { protocolType, protocol, bytes } = { ...named, ...assigned }
    return { protocolType, protocolName: protocol, assignment: Buffer.from(bytes, 'base64') }
  },
  reject: (_, { errorCode }) => ({ errorCode }),
})

/** Throws KafkaError. */
function assignmentsOf(
  { assignments }: RequestOf<typeof syncGroupSchema>,
  { service }: RequestContext,
): SyncRequest['assignments'] {
  const converted = assignments
    .filter(({ memberId }) => isMemberId(memberId))
    .map(({ memberId, assignment }) => ({
      member: memberId,
      bytes: assignment.toString('base64'),
      partitions: decodeAssignment(assignment).flatMap(({ topic, partitions }) => {
        const stream = service.streams.known(topic)
        if (stream === undefined) return []
        return {
          stream: stream.id,
          partitions: partitions.filter(each => each >= 0 && each < stream.partitions),
        }
      }),
    }))
  if (areAssignmentsSmall(converted)) return converted
  throw new KafkaError('MESSAGE_TOO_LARGE', `assignments have at most ${limits.kafkaGroupBytesMax} bytes`)
}

export const heartbeat = defineApi(heartbeatSchema, {
  resource: 'group',
  concurrency: memberClass,
  async handle(request, context) {
    const calls = new GroupCalls(context, request.groupId)
    const member = { ...identityOf(request), generation: request.generationId }
    accepted(await calls.call<Outcome>('GROUP.KAFKA.HEARTBEAT', member))
    return {}
  },
  reject: (_, { errorCode }) => ({ errorCode }),
})

/** The first version that removes a list of members. */
const batchVersion = 3
/** The outcomes of one command must fit into the reply that its session stores. */
const leavingMax = 100

export const leaveGroup = defineApi(leaveGroupSchema, {
  resource: 'group',
  async handle(request, context) {
    const calls = new GroupCalls(context, request.groupId)
    const isBatch = context.version >= batchVersion
    const leaving = isBatch ? request.members : [{ memberId: request.memberId, groupInstanceId: null }]
    const valid = leaving.filter(
      each => isValidIdentity(each) && (each.memberId !== '' || each.groupInstanceId !== null),
    )
    const errors = new Map<object, KafkaGroupError | 'NONE'>()
    for (let from = 0; from < valid.length; from += leavingMax) {
      const batch = valid.slice(from, from + leavingMax)
      const members = batch.map(identityOf)
      const outcomes = await calls.write<(KafkaGroupError | null)[]>('GROUP.KAFKA.LEAVE', { members })
      for (const [i, each] of batch.entries()) errors.set(each, outcomes[i] ?? 'NONE')
    }
    calls.wakeWaiters()
    const members = leaving.map(each => ({
      ...each,
      errorCode: errorCodes[errors.get(each) ?? 'UNKNOWN_MEMBER_ID'],
    }))
    return isBatch ? { members } : { errorCode: members[0]!.errorCode }
  },
  reject: (_, { errorCode }) => ({ errorCode }),
})
