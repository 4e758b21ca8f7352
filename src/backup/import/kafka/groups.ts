/** Reads the committed offsets of a Kafka's consumer groups. */
import { RemoteError } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { listGroupsSchema, offsetFetchSchema } from '../../../wire/kafka/groups/schemas.ts'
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
  const { metadata } = brokers
  // No broker lists the groups of a partition without a leader, and they would seem to be deleted.
  for (const partition of metadata.topics.find(({ name }) => name === offsetsTopic)?.partitions ?? [])
    brokers.leaderOf(offsetsTopic, partition)
  const lists = await inParallel(metadata.brokers, callsMax.wide, async ({ nodeId }) =>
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
        return { name, offsets: new Map(offsets), hasMembers: !['', 'Empty', 'Dead'].includes(groupState) }
      })
    },
  )
  return groups.flatMap(group => (group?.offsets.size ? [group] : []))
}
