/** Reads the committed offsets of a Kafka's consumer groups. */
import { RemoteError } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { checkGroup } from '../../../core/commands/shared/groups.ts'
import { largeGroupLimits, limits } from '../../../core/keyspace/limits.ts'
import { errorCodes } from '../../../wire/kafka/errors.ts'
import { decodeSubscription } from '../../../wire/kafka/groups/consumer-protocol.ts'
import {
  describeGroupsSchema,
  describeShareGroupOffsetsSchema,
  listGroupsSchema,
  offsetFetchSchema,
} from '../../../wire/kafka/groups/schemas.ts'
import type { Failures } from '../failures.ts'
import type { Offset, Offsets } from '../streams/ports.ts'
import { callsMax } from '../streams/reads.ts'
import type { Brokers } from './brokers.ts'
import { checked } from './errors.ts'
import { hiddenAmong } from './hidden.ts'

const offsetsTopic = '__consumer_offsets'

async function listGroups(brokers: Brokers) {
  await requireCoordinators(brokers)
  const lists = await inParallel(brokers.metadata.brokers, callsMax.wide, async ({ nodeId }) =>
    checked(await brokers.call(nodeId, listGroupsSchema, {}), 'list the groups').groups.map(each => ({
      ...each,
      nodeId,
      name: Buffer.from(each.groupId),
      isShare: each.groupType.toLowerCase() === 'share',
    })),
  )
  return lists.flat()
}

/** See `StreamReader.groups`. */
export async function groupsOf(
  brokers: Brokers,
  topics: ReadonlySet<string>,
  failures: Failures,
): Promise<Map<string, Offsets>> {
  const groups = new Map<string, Offsets>()
  const listed = topics.size === 0 ? [] : await listGroups(brokers)
  await inParallel(listed, callsMax.narrow, ({ groupId, name, isShare, nodeId }) =>
    failures.attempt(`group ${quote(name)}`, async () => {
      const action = `read the offsets of ${groupId}`
      if (isShare) {
        const response = await brokers.call(nodeId, describeShareGroupOffsetsSchema, {
          groups: [{ groupId }],
        })
        const read = checked(response.groups[0], action).topics.find(topic => topics.has(topic.name))
        if (read === undefined) return
        throw new RemoteError(
          'MIRROR',
          `it is a share group of ${read.name}, and Roundhouse has no share groups`,
        )
      }
      const response = checked(await brokers.call(nodeId, offsetFetchSchema, { groupId }), action)
      const offsets = new Map<string, Offset>()
      for (const { name: stream, partitions } of response.topics.filter(topic => topics.has(topic.name)))
        for (const each of partitions) {
          const { partitionIndex: partition, committedOffset: offset, metadata } = checked(each, action)
          // The epoch counts Kafka's leaders. A client that kept it would take our metadata for outdated.
          const committed = { stream, partition, offset, metadata: metadata ?? '', leader_epoch: undefined }
          if (offset >= 0) offsets.set(`${stream}/${partition}`, committed)
        }
      if (offsets.size === 0) return
      requireStorable(name, offsets)
      groups.set(name.toString('latin1'), offsets)
    }),
  )
  return groups
}

/** See `StreamReader.activeGroups`. `known` has the groups with offsets in these topics. */
export async function activeGroupsOf(
  brokers: Brokers,
  topics: ReadonlySet<string>,
  known: ReadonlyMap<string, Offsets>,
): Promise<string[]> {
  const listed = (await listGroups(brokers)).filter(
    ({ groupState }) => !['Empty', 'Dead'].includes(groupState),
  )
  const names = await inParallel(listed, callsMax.narrow, async ({ groupId, name, nodeId, groupType }) => {
    const key = name.toString('latin1')
    // Only the classic protocol shows its subscriptions in this response, and not during a rebalance.
    if (!['', 'classic'].includes(groupType.toLowerCase())) return known.has(key) ? [key] : []
    const [group] = (await brokers.call(nodeId, describeGroupsSchema, { groups: [groupId] })).groups
    // A group that the user may not describe has already failed, and one that is gone has no members.
    const isUnreadable = [errorCodes.GROUP_AUTHORIZATION_FAILED, errorCodes.GROUP_ID_NOT_FOUND].some(
      code => code === group?.errorCode,
    )
    const members = isUnreadable ? [] : checked(group, `describe ${groupId}`).members
    const subscriptions = members.map(({ memberMetadata }) => decodeSubscription(memberMetadata))
    return subscriptions.some(read =>
      read.length === 0 ? known.has(key) : read.some(each => topics.has(each)),
    )
      ? [key]
      : []
  })
  return names.flat()
}

/** No broker lists the groups whose coordinator is down, and they would seem to be deleted. Throws NOT_READY. */
async function requireCoordinators(brokers: Brokers): Promise<void> {
  const { topics, brokers: live } = brokers.metadata
  const partitions = topics.find(({ name }) => name === offsetsTopic)?.partitions
  for (const partition of partitions ?? []) brokers.leaderOf(offsetsTopic, partition)
  if (partitions !== undefined) return
  const replicas = new Set(topics.flatMap(topic => topic.partitions.flatMap(each => each.replicaNodes)))
  const down = [...replicas].find(id => !live.some(({ nodeId }) => nodeId === id))
  if (down === undefined || (await hiddenAmong(brokers, [offsetsTopic])).length === 0) return
  throw new RemoteError(
    'NOT_READY',
    `broker ${down} of the source is down, and may be the coordinator of groups; start it, or allow the user to describe ${offsetsTopic}`,
  )
}

/** Finds what the destination would reject, so that a dry run names it. Throws MIRROR, TOO_LARGE, INVALID_ARGUMENT. */
function requireStorable(name: Buffer, offsets: Offsets): void {
  const rejection = (why: string) =>
    new RemoteError('MIRROR', `${why}; change or delete the group at the source`)
  // Old clients commit under the empty name by default.
  if (name.length === 0) throw rejection('its name is empty')
  checkGroup({ name: 'import' }, name)
  if (offsets.size > largeGroupLimits.groupOffsetsMax)
    throw rejection(`it has more than ${largeGroupLimits.groupOffsetsMax} offsets`)
  for (const [at, { offset, metadata = '' }] of offsets) {
    if (!Number.isSafeInteger(offset))
      throw rejection(`its offset in ${at} exceeds ${Number.MAX_SAFE_INTEGER}`)
    if (Buffer.byteLength(metadata) > limits.offsetMetadataBytesMax)
      throw rejection(`its metadata in ${at} has more than ${limits.offsetMetadataBytesMax} bytes`)
  }
}
