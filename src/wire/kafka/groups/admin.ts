/** ListGroups and DeleteGroups. They cover the groups of our own protocol too. */

import { hasCode } from '../../../base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { execute, plainCall } from '../../../cluster/node/ports.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { errorCodes } from '../errors.ts'
import { itemBytes } from '../memory-lines.ts'
import { GroupCalls } from './group-calls.ts'
import { respondToEach } from './response-budget.ts'
import { deleteGroupsSchema, listGroupsSchema } from './schemas.ts'

/** Clients concatenate the lists of all brokers, so each node lists only the groups that it coordinates. */
export const listGroups = defineApi(listGroupsSchema, {
  resource: 'cluster',
  isWide: true,
  async handle({ statesFilter, typesFilter }, context) {
    const [hasState, hasType] = [filterOf(statesFilter), filterOf(typesFilter)]
    const groups = Array.from(await listCoordinated(context), ([groupId, text]) => {
      const space = text.indexOf(' ')
      const [groupState = '', groupType = 'classic'] = text.slice(0, space).split('/')
      return { groupId, groupState, groupType, protocolType: text.slice(space + 1) }
    })
    context.memory.expect(groups.reduce((sum, { groupId }) => sum + itemBytes + groupId.length, 0))
    return {
      groups: groups.filter(({ groupState, groupType }) => hasState(groupState) && hasType(groupType)),
    }
  },
  reject: (_, { errorCode }) => ({ errorCode, groups: [] }),
})

/** An empty filter admits everything. */
function filterOf(names: readonly string[]): (name: string) => boolean {
  const wanted = new Set(names.map(name => name.toLowerCase()))
  return name => wanted.size === 0 || wanted.has(name.toLowerCase())
}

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
      const { reply } = await execute(service, { ...call, shards })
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
    const results = await respondToEach([...new Set(groupsNames)], context, {
      async respond(groupId): Promise<{ groupId: string; errorCode: number }> {
        await context.connection.rejectIfAbandoned()
        const reply = await new GroupCalls(context, groupId).writeOnce('GROUP.DELETE')
        const isDeleted = reply.kind === 'success' && reply.success
        return { groupId, errorCode: isDeleted ? errorCodes.NONE : errorCodes.GROUP_ID_NOT_FOUND }
      },
      fail: (groupId, error) => ({ groupId, errorCode: context.failureOf(error).errorCode }),
    })
    return { results }
  },
  reject: ({ groupsNames }, { errorCode }) => ({
    results: groupsNames.map(groupId => ({ groupId, errorCode })),
  }),
})
