/** Reads the committed offsets of a Kafka's consumer groups. */
import { RemoteError } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { checkGroup } from '../../../core/commands/shared/groups.ts'
import { largeGroupLimits, limits } from '../../../core/keyspace/limits.ts'
import { errorCodes } from '../../../wire/kafka/errors.ts'
import { listGroupsSchema, offsetFetchSchema } from '../../../wire/kafka/groups/schemas.ts'
import { metadataSchema } from '../../../wire/kafka/topics/metadata.ts'
import type { Failures } from '../failures.ts'
import type { Offsets } from '../streams/ports.ts'
import { callsMax } from '../streams/reads.ts'
import type { Brokers } from './brokers.ts'
import { checked } from './errors.ts'

export interface Group {
  readonly name: Buffer
  readonly offsets: Offsets
  /** It is false before Kafka 2.6, which does not list the state. */
  readonly hasMembers: boolean
}

const offsetsTopic = '__consumer_offsets'

/** Returns the groups that have offsets in these topics. */
export async function groupsOf(
  brokers: Brokers,
  topics: ReadonlySet<string>,
  failures: Failures,
): Promise<Group[]> {
  if (topics.size === 0) return []
  await requireCoordinators(brokers)
  const lists = await inParallel(brokers.metadata.brokers, callsMax.wide, async ({ nodeId }) =>
    checked(await brokers.call(nodeId, listGroupsSchema, {}), 'list the groups').groups.map(each => ({
      ...each,
      nodeId,
    })),
  )
  const groups = await inParallel(
    lists.flat(),
    callsMax.narrow,
    ({ groupId, groupState, groupType, nodeId }) => {
      const name = Buffer.from(groupId)
      return failures.attempt(`group ${quote(name)}`, async () => {
        const action = `read the offsets of ${groupId}`
        if (groupType.toLowerCase() === 'share')
          throw new RemoteError('MIRROR', 'it is a share group, which Roundhouse does not support')
        const response = checked(await brokers.call(nodeId, offsetFetchSchema, { groupId }), action)
        const offsets = response.topics
          .filter(topic => topics.has(topic.name))
          .flatMap(({ name: stream, partitions }) =>
            partitions.flatMap(each => {
              const { partitionIndex: partition, committedOffset: offset, metadata } = checked(each, action)
              // The epoch counts Kafka's leaders. A client that kept it would take our metadata for outdated.
              const committed = {
                stream,
                partition,
                offset,
                metadata: metadata ?? '',
                leader_epoch: undefined,
              }
              return offset < 0 ? [] : [[`${stream}/${partition}`, committed] as const]
            }),
          )
        const hasMembers = !['', 'Empty', 'Dead'].includes(groupState)
        const group = { name, offsets: new Map(offsets), hasMembers }
        if (offsets.length > 0) requireStorable(group)
        return group
      })
    },
  )
  return groups.flatMap(group => (group?.offsets.size ? [group] : []))
}

/** No broker lists the groups whose coordinator is down, and they would seem to be deleted. Throws NOT_READY. */
async function requireCoordinators(brokers: Brokers): Promise<void> {
  const { topics, brokers: live } = brokers.metadata
  const partitions = topics.find(({ name }) => name === offsetsTopic)?.partitions
  for (const partition of partitions ?? []) brokers.leaderOf(offsetsTopic, partition)
  if (partitions !== undefined) return
  const replicas = new Set(topics.flatMap(topic => topic.partitions.flatMap(each => each.replicaNodes)))
  const down = [...replicas].find(id => !live.some(({ nodeId }) => nodeId === id))
  if (down === undefined) return
  // The list of all topics does not distinguish a hidden topic from one that does not exist.
  const request = { topics: [{ name: offsetsTopic }], allowAutoTopicCreation: false }
  const [named] = (await brokers.callAny(metadataSchema, request)).topics
  if (named?.errorCode !== errorCodes.TOPIC_AUTHORIZATION_FAILED) return
  throw new RemoteError(
    'NOT_READY',
    `broker ${down} of the source is down, and may be the coordinator of groups; start it, or allow the user to describe ${offsetsTopic}`,
  )
}

/** Finds what the destination would reject, so that a dry run names it. Throws MIRROR, TOO_LARGE, INVALID_ARGUMENT. */
function requireStorable({ name, offsets }: Group): void {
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
