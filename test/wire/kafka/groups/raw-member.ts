import type { Encodable } from '../../../../src/wire/kafka/codec/schema.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'
import { encodeAssignment, encodeSubscription } from '../../../../src/wire/kafka/groups/consumer-protocol.ts'
import {
  heartbeatSchema,
  joinGroupSchema,
  leaveGroupSchema,
  offsetCommitSchema,
  offsetFetchSchema,
  syncGroupSchema,
} from '../../../../src/wire/kafka/groups/schemas.ts'
import type { RawKafkaClient } from '../raw-client.ts'

export function errorName({ errorCode }: { readonly errorCode: number }): string {
  return Object.entries(errorCodes).find(([, code]) => code === errorCode)![0]
}

/** A group member that sends one request per step. A version above an API's range means its highest. */
export class RawMember {
  client: RawKafkaClient
  readonly groupId: string
  readonly topics: readonly string[]
  groupInstanceId: string | null = null
  memberId = ''
  generationId = -1
  /** Version 10 would name topics by ID. */
  version = 9

  constructor(client: RawKafkaClient, groupId: string, topics: readonly string[]) {
    this.client = client
    this.groupId = groupId
    this.topics = topics
  }

  /** Sends one JoinGroup. */
  async joinOnce(changes: Partial<Encodable<typeof joinGroupSchema.request>> = {}) {
    const request = {
      ...this.identity,
      sessionTimeoutMs: 120_000,
      rebalanceTimeoutMs: 120_000,
      protocolType: 'consumer',
      protocols: [{ name: 'range', metadata: encodeSubscription(this.topics) }],
      ...changes,
    }
    const response = await this.client.call(joinGroupSchema, request, this.versionOf(joinGroupSchema))
    this.memberId = response.memberId
    if (response.errorCode === 0) this.generationId = response.generationId
    return response
  }

  async join(changes: Parameters<RawMember['joinOnce']>[0] = {}) {
    const response = await this.joinOnce(changes)
    return response.errorCode === errorCodes.MEMBER_ID_REQUIRED ? this.joinOnce(changes) : response
  }

  /** `partitions` are those of the first topic, by member ID. */
  sync(partitions: Readonly<Record<string, readonly number[]>> = {}) {
    const assignments = Object.entries(partitions).map(([memberId, partitions]) => ({
      memberId,
      assignment: encodeAssignment([{ topic: this.topics[0]!, partitions }]),
    }))
    return this.client.call(
      syncGroupSchema,
      { ...this.identity, assignments },
      this.versionOf(syncGroupSchema),
    )
  }

  async heartbeat(): Promise<string> {
    return errorName(await this.client.call(heartbeatSchema, this.identity, this.versionOf(heartbeatSchema)))
  }

  async leave(): Promise<string> {
    const request = { ...this.identity, members: [this.identity] }
    const response = await this.client.call(leaveGroupSchema, request, this.versionOf(leaveGroupSchema))
    return errorName(response.members[0] ?? response)
  }

  /** Commits the partition of every topic, and returns the outcome for each. */
  async commit(partitionIndex: number, committedOffset: number, committedMetadata: string | null = null) {
    const partitions = [{ partitionIndex, committedOffset, committedMetadata }]
    const request = { ...this.identity, topics: this.topics.map(name => ({ name, partitions })) }
    const { topics } = await this.client.call(offsetCommitSchema, request, this.versionOf(offsetCommitSchema))
    return topics.map(({ partitions }) => errorName(partitions[0]!)).join(' ')
  }

  /** Returns `topic/partition=offset[:metadata]` or an error for the partitions of every topic, or for all offsets. */
  async offsets(partitionIndexes: readonly number[] | null = null): Promise<string> {
    const topics = partitionIndexes && this.topics.map(name => ({ name, partitionIndexes }))
    const group = { groupId: this.groupId, topics }
    const request = { ...group, groups: [group] }
    const response = await this.client.call(offsetFetchSchema, request, this.versionOf(offsetFetchSchema))
    const found = response.groups[0] ?? response
    if (found.errorCode !== 0) return errorName(found)
    return found.topics
      .flatMap(({ name, partitions }) =>
        partitions.map(each => {
          const value = each.errorCode === 0 ? each.committedOffset : errorName(each)
          return `${name}/${each.partitionIndex}=${value}${each.metadata ? `:${each.metadata}` : ''}`
        }),
      )
      .join(' ')
  }

  private get identity() {
    const { groupId, memberId, groupInstanceId, generationId } = this
    return { groupId, memberId, groupInstanceId, generationId }
  }

  private versionOf({ versions }: { readonly versions: readonly [number, number] }): number {
    return Math.min(Math.max(this.version, versions[0]), versions[1])
  }
}
