/** DescribeGroups, ListGroups and DeleteGroups. They cover the groups of our own protocol too. */

import { hasCode } from '../../../base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { plainCall } from '../../../cluster/node/ports.ts'
import type { DescribedGroup } from '../../../core/commands/groups/group-describe.ts'
import type { KafkaDescription } from '../../../core/keyspace/groups/kafka/messages.ts'
import { defineApi, type RequestContext } from '../api.ts'
import type { ResponseOf } from '../codec/message.ts'
import { errorCodes } from '../errors.ts'
import { consumerProtocolType, encodeAssignment, encodeSubscription } from './consumer-protocol.ts'
import { GroupCalls } from './group-calls.ts'
import { ResponseBudget } from './response-budget.ts'
import { deleteGroupsSchema, describeGroupsSchema, listGroupsSchema } from './schemas.ts'

type Description = ResponseOf<typeof describeGroupsSchema>['groups'][number]

/** The bits of READ, DELETE and DESCRIBE. The right to describe a group includes the other two. */
const allOperations = (1 << 3) | (1 << 6) | (1 << 8)
/** The first version in which a missing group is an error. */
const notFoundVersion = 6

export const describeGroups = defineApi(describeGroupsSchema, {
  resource: 'group',
  async handle(request, context) {
    const operations = request.includeAuthorizedOperations ? { authorizedOperations: allOperations } : {}
    const groups: Description[] = []
    const budget = new ResponseBudget()
    // A description can have megabytes, so repeating a name must not multiply it.
    for (const groupId of new Set(request.groups))
      try {
        budget.check()
        const group = await describe(groupId, context)
        for (const {
          memberId,
          groupInstanceId,
          clientId,
          memberMetadata,
          memberAssignment,
        } of group.members ?? [])
          budget.spend(memberId, groupInstanceId, clientId, memberMetadata, memberAssignment)
        groups.push({ ...group, ...operations })
      } catch (error) {
        const isMissing = hasCode(error, 'NO_SUCH_GROUP')
        groups.push({
          groupId,
          ...(isMissing ? { groupState: 'Dead', ...operations } : {}),
          ...(isMissing && context.version < notFoundVersion ? {} : context.failureOf(error)),
        })
      }
    return { groups }
  },
  reject: ({ groups }, failure) => ({ groups: groups.map(groupId => ({ groupId, ...failure })) }),
})

/** Throws NO_SUCH_GROUP. */
async function describe(groupId: string, context: RequestContext): Promise<Description> {
  const calls = new GroupCalls(context, groupId)
  const group = await calls.call<KafkaDescription | null>('GROUP.KAFKA.DESCRIBE')
  if (group === null) return describeOwn(groupId, await calls.call<DescribedGroup>('GROUP.DESCRIBE'), context)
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

/** Such a group keeps consuming while partitions move, so it counts as stable whenever it has members. */
function describeOwn(
  groupId: string,
  { members, strategy }: DescribedGroup,
  context: RequestContext,
): Description {
  const { streams } = context.service
  const named = <Item extends { readonly stream: number }>(items: readonly Item[]) =>
    items.flatMap(item => {
      const topic = streams.known(item.stream)?.name
      return topic === undefined ? [] : { ...item, topic }
    })
  return {
    groupId,
    groupState: members.length === 0 ? 'Empty' : 'Stable',
    protocolType: consumerProtocolType,
    protocolData: members.length === 0 ? '' : strategy,
    members: members.map(({ member, reads, assigned }) => ({
      memberId: member,
      clientId: 'roundhouse',
      clientHost: '',
      memberMetadata: encodeSubscription(named(reads).map(({ topic }) => topic)),
      memberAssignment: encodeAssignment(named(assigned)),
    })),
  }
}

/** Clients concatenate the lists of all brokers, so each node lists only the groups that it coordinates. */
export const listGroups = defineApi(listGroupsSchema, {
  resource: 'cluster',
  async handle({ statesFilter, typesFilter }, context) {
    if (typesFilter.length > 0 && !typesFilter.some(type => type.toLowerCase() === 'classic'))
      return { groups: [] }
    const states = new Set(statesFilter.map(state => state.toLowerCase()))
    const groups = Array.from(await listCoordinated(context), ([groupId, text]) => {
      const space = text.indexOf(' ')
      return { groupId, groupState: text.slice(0, space), protocolType: text.slice(space + 1) }
    })
    return {
      groups: groups.filter(({ groupState }) => states.size === 0 || states.has(groupState.toLowerCase())),
    }
  },
  reject: (_, { errorCode }) => ({ errorCode, groups: [] }),
})

/** Returns the state and protocol type by group. A caller who may not consume all streams sees the groups of its own. */
async function listCoordinated(context: RequestContext): Promise<Map<string, string>> {
  const { service, options } = context
  const shards = context.brokers().ownShards()
  const groups = new Map<string, string>()
  const add = async (...args: readonly number[]): Promise<boolean> => {
    const call = plainCall(
      'GROUP.KAFKA.LIST',
      args.map(id => fromUtf8(String(id))),
      options.messageTimeoutMs,
    )
    try {
      const { reply } = await service.execute({ ...call, shards })
      for (const { key, value } of reply.kind === 'list' ? reply.items : [])
        groups.set(toUtf8(key!), toUtf8(value!))
      return true
    } catch (error) {
      if (hasCode(error, 'DENIED')) return false
      throw error
    }
  }
  if (shards.size > 0 && !(await add())) for (const { id } of service.streams.list()) await add(id)
  return groups
}

export const deleteGroups = defineApi(deleteGroupsSchema, {
  resource: 'group',
  async handle({ groupsNames }, context) {
    const results: { groupId: string; errorCode: number }[] = []
    for (const groupId of new Set(groupsNames))
      try {
        const reply = await new GroupCalls(context, groupId).writeOnce('GROUP.DELETE')
        const isDeleted = reply.kind === 'success' && reply.success
        results.push({ groupId, errorCode: isDeleted ? errorCodes.NONE : errorCodes.GROUP_ID_NOT_FOUND })
      } catch (error) {
        results.push({ groupId, errorCode: context.failureOf(error).errorCode })
      }
    return { results }
  },
  reject: ({ groupsNames }, { errorCode }) => ({
    results: groupsNames.map(groupId => ({ groupId, errorCode })),
  }),
})
