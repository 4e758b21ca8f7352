/** DescribeGroups, which covers every kind of group, and ConsumerGroupDescribe. */
import { hasCode } from '../../../base/errors.ts'
import type { DescribedGroup } from '../../../core/commands/groups/group-describe.ts'
import type { ConsumerGroupDescription } from '../../../core/keyspace/groups/kafka/consumer-messages.ts'
import type { KafkaDescription } from '../../../core/keyspace/groups/kafka/messages.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { ResponseOf } from '../codec/message.ts'
import { errorCodes } from '../errors.ts'
import { topicIdOf } from '../topics/lookup.ts'
import { consumerProtocolType, encodeAssignment, encodeSubscription } from './consumer-protocol.ts'
import { consumerGroupDescribeSchema } from './consumer-schemas.ts'
import { GroupCalls } from './group-calls.ts'
import { respondToEach } from './response-budget.ts'
import { describeGroupsSchema } from './schemas.ts'

type Description = ResponseOf<typeof describeGroupsSchema>['groups'][number]
type ConsumerDescription = ResponseOf<typeof consumerGroupDescribeSchema>['groups'][number]

/** The bits of READ, DELETE and DESCRIBE. The right to describe a group includes the other two. */
const allOperations = (1 << 3) | (1 << 6) | (1 << 8)
/** The first version in which a missing group is an error. */
const notFoundVersion = 6

export const describeGroups = defineApi(describeGroupsSchema, {
  resource: 'group',
  isWide: true,
  async handle(request, context) {
    const operations = request.includeAuthorizedOperations ? { authorizedOperations: allOperations } : {}
    // A description can have megabytes, so repeating a name must not multiply it.
    const groups = await respondToEach<string, Description>([...new Set(request.groups)], context, {
      async respond(groupId, budget) {
        const group = await describe(groupId, context)
        for (const each of group.members ?? [])
          budget.spend(
            each.memberId,
            each.groupInstanceId,
            each.clientId,
            each.memberMetadata,
            each.memberAssignment,
          )
        return { ...group, ...operations }
      },
      fail(groupId, error) {
        const isMissing = hasCode(error, 'NO_SUCH_GROUP')
        return {
          groupId,
          ...(isMissing ? { groupState: 'Dead', ...operations } : {}),
          ...(isMissing && context.version < notFoundVersion ? {} : context.failureOf(error)),
        }
      },
    })
    return { groups }
  },
  reject: ({ groups }, failure) => ({ groups: groups.map(groupId => ({ groupId, ...failure })) }),
})

/** Returns null for a native or missing group. */
const describeKafka = (calls: GroupCalls) =>
  calls.call<KafkaDescription | ConsumerGroupDescription | null>('GROUP.KAFKA.DESCRIBE')

/** Throws NO_SUCH_GROUP. */
async function describe(groupId: string, context: RequestContext): Promise<Description> {
  const calls = new GroupCalls(context, groupId)
  const group = await describeKafka(calls)
  if (group === null) {
    const { members, strategy } = await calls.call<DescribedGroup>('GROUP.DESCRIBE')
    const own = members.map(({ member, reads, assigned }) => {
      const topics = named(reads, context).map(({ topic }) => topic)
      return { member, instance: null, clientId: 'roundhouse', host: '', topics, assigned }
    })
    return asClassic(groupId, { assignor: strategy, members: own }, context)
  }
  if ('type' in group) return asClassic(groupId, group, context)
  return {
    groupId,
    groupState: group.state,
    protocolType: group.protocolType,
    protocolData: group.protocol,
    members: group.members.map(({ member, instance, clientId, host, metadata, assignment }) => ({
      memberId: member,
      groupInstanceId: instance,
      clientId,
      clientHost: host,
      memberMetadata: Buffer.from(metadata, 'base64'),
      memberAssignment: Buffer.from(assignment, 'base64'),
    })),
  }
}

interface AssignedByServer {
  readonly assignor: string
  readonly members: readonly Omit<
    ConsumerGroupDescription['members'][number],
    'epoch' | 'rack' | 'pattern' | 'target'
  >[]
}

/** Such a group keeps consuming while partitions move, so it counts as stable whenever it has members. */
function asClassic(
  groupId: string,
  { assignor, members }: AssignedByServer,
  context: RequestContext,
): Description {
  return {
    groupId,
    groupState: members.length === 0 ? 'Empty' : 'Stable',
    protocolType: consumerProtocolType,
    protocolData: members.length === 0 ? '' : assignor,
    members: members.map(({ member, instance, clientId, host, topics, assigned }) => ({
      memberId: member,
      groupInstanceId: instance,
      clientId,
      clientHost: host,
      memberMetadata: encodeSubscription(topics),
      memberAssignment: encodeAssignment(named(assigned, context)),
    })),
  }
}

/** Omits the streams that are deleted. */
function named<Item extends { readonly stream: number }>(
  items: readonly Item[],
  { service }: RequestContext,
) {
  return items.flatMap(item => {
    const stream = service.streams.known(item.stream)
    return stream === undefined ? [] : { ...item, topic: stream.name, topicId: topicIdOf(stream) }
  })
}

export const consumerGroupDescribe = defineApi(consumerGroupDescribeSchema, {
  resource: 'group',
  isWide: true,
  async handle({ groupIds, includeAuthorizedOperations }, context) {
    const assignmentOf = (partitions: ConsumerGroupDescription['members'][number]['assigned']) => ({
      topicPartitions: named(partitions, context).map(each => ({ ...each, topicName: each.topic })),
    })
    const groups = await respondToEach<string, ConsumerDescription>([...new Set(groupIds)], context, {
      async respond(groupId, budget) {
        const group = await describeKafka(new GroupCalls(context, groupId))
        // Clients then send DescribeGroups.
        if (group === null || !('type' in group))
          return {
            groupId,
            errorCode: errorCodes.GROUP_ID_NOT_FOUND,
            errorMessage: 'no group with this name uses the consumer protocol',
          }
        for (const { member, clientId, pattern, topics, assigned, target } of group.members) {
          budget.spend(member, clientId, pattern, topics.join())
          for (const { partitions } of [...assigned, ...target]) budget.spend(partitions)
        }
        return {
          groupId,
          groupState: group.state,
          groupEpoch: group.epoch,
          assignmentEpoch: group.epoch,
          assignorName: group.assignor,
          members: group.members.map(each => ({
            memberId: each.member,
            instanceId: each.instance,
            rackId: each.rack,
            memberEpoch: each.epoch,
            clientId: each.clientId,
            clientHost: each.host,
            subscribedTopicNames: each.topics,
            subscribedTopicRegex: each.pattern || null,
            assignment: assignmentOf(each.assigned),
            targetAssignment: assignmentOf(each.target),
          })),
          authorizedOperations: includeAuthorizedOperations ? allOperations : undefined,
        }
      },
      fail: (groupId, error) => ({ groupId, ...context.failureOf(error) }),
    })
    return { groups }
  },
  reject: ({ groupIds }, failure) => ({ groups: groupIds.map(groupId => ({ groupId, ...failure })) }),
})
