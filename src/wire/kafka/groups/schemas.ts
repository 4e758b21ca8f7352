/** The messages of the group APIs. */
import { defineSchema } from '../codec/message.ts'
import {
  array,
  boolean,
  bytes,
  int8,
  int16,
  int32,
  int64,
  nullableString,
  nullableStructs,
  string,
  struct,
  structs,
  uuid,
} from '../codec/schema.ts'
import { noTopicId } from '../topics/lookup.ts'

const errorCode = int16.default(0)
const throttleTimeSince = (version: number) => int32.since(version).default(0)
const textSince = (version: number) => nullableString.since(version).default(null)

/** The first version of OffsetCommit and OffsetFetch that names topics by ID. */
export const topicIdVersion = 10
const topic = {
  name: string.until(topicIdVersion - 1).default(''),
  topicId: uuid.since(topicIdVersion).default(noTopicId),
}

export const findCoordinatorSchema = defineSchema({
  name: 'FindCoordinator',
  key: 10,
  versions: [0, 6],
  flexibleSince: 3,
  request: struct({
    key: string.until(3).default(''),
    keyType: int8.since(1).default(0),
    coordinatorKeys: array(string).since(4).default([]),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(1),
    errorCode: errorCode.until(3),
    errorMessage: nullableString.since(1).until(3).default(null),
    nodeId: int32.until(3).default(-1),
    host: string.until(3).default(''),
    port: int32.until(3).default(-1),
    coordinators: structs({
      key: string,
      nodeId: int32.default(-1),
      host: string.default(''),
      port: int32.default(-1),
      errorCode,
      errorMessage: nullableString.default(null),
    }).since(4),
  }),
})

export const joinGroupSchema = defineSchema({
  name: 'JoinGroup',
  key: 11,
  versions: [0, 9],
  flexibleSince: 6,
  request: struct({
    groupId: string,
    sessionTimeoutMs: int32,
    rebalanceTimeoutMs: int32.since(1).default(-1),
    memberId: string,
    groupInstanceId: textSince(5),
    protocolType: string,
    protocols: structs({ name: string, metadata: bytes }),
    reason: textSince(8),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(2),
    errorCode,
    generationId: int32.default(-1),
    protocolType: textSince(7),
    protocolName: nullableString,
    leader: string.default(''),
    skipAssignment: boolean.since(9).default(false),
    memberId: string,
    members: structs({ memberId: string, groupInstanceId: textSince(5), metadata: bytes }).default([]),
  }),
})

export const syncGroupSchema = defineSchema({
  name: 'SyncGroup',
  key: 14,
  versions: [0, 5],
  flexibleSince: 4,
  request: struct({
    groupId: string,
    generationId: int32,
    memberId: string,
    groupInstanceId: textSince(3),
    protocolType: textSince(5),
    protocolName: textSince(5),
    assignments: structs({ memberId: string, assignment: bytes }),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(1),
    errorCode,
    protocolType: textSince(5),
    protocolName: textSince(5),
    assignment: bytes.default(Buffer.alloc(0)),
  }),
})

export const heartbeatSchema = defineSchema({
  name: 'Heartbeat',
  key: 12,
  versions: [0, 4],
  flexibleSince: 4,
  request: struct({
    groupId: string,
    generationId: int32,
    memberId: string,
    groupInstanceId: textSince(3),
  }),
  response: struct({ throttleTimeMs: throttleTimeSince(1), errorCode }),
})

export const leaveGroupSchema = defineSchema({
  name: 'LeaveGroup',
  key: 13,
  versions: [0, 5],
  flexibleSince: 4,
  request: struct({
    groupId: string,
    memberId: string.until(2).default(''),
    members: structs({ memberId: string, groupInstanceId: textSince(3), reason: textSince(5) })
      .since(3)
      .default([]),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(1),
    errorCode,
    members: structs({ memberId: string, groupInstanceId: textSince(3), errorCode })
      .since(3)
      .default([]),
  }),
})

export const offsetCommitSchema = defineSchema({
  name: 'OffsetCommit',
  key: 8,
  versions: [0, 10],
  flexibleSince: 8,
  request: struct({
    groupId: string,
    generationId: int32.since(1).default(-1),
    memberId: string.since(1).default(''),
    groupInstanceId: textSince(7),
    retentionTimeMs: int64.since(2).until(4).default(-1),
    topics: structs({
      ...topic,
      partitions: structs({
        partitionIndex: int32,
        committedOffset: int64,
        committedLeaderEpoch: int32.since(6).default(-1),
        commitTimestampMs: int64.since(1).until(1).default(-1),
        committedMetadata: nullableString.default(null),
      }),
    }),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(3),
    topics: structs({ ...topic, partitions: structs({ partitionIndex: int32, errorCode }) }),
  }),
})

const requestedTopics = nullableStructs({ ...topic, partitionIndexes: array(int32) }).default(null)
const fetchedTopics = structs({
  ...topic,
  partitions: structs({
    partitionIndex: int32,
    committedOffset: int64.default(-1),
    committedLeaderEpoch: int32.since(5).default(-1),
    metadata: nullableString.default(''),
    errorCode,
  }),
})

export const offsetFetchSchema = defineSchema({
  name: 'OffsetFetch',
  key: 9,
  versions: [0, 10],
  flexibleSince: 6,
  request: struct({
    groupId: string.until(7).default(''),
    topics: requestedTopics.until(7),
    groups: structs({
      groupId: string,
      memberId: textSince(9),
      memberEpoch: int32.since(9).default(-1),
      topics: requestedTopics,
    })
      .since(8)
      .default([]),
    requireStable: boolean.since(7).default(false),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(3),
    topics: fetchedTopics.until(7).default([]),
    errorCode: errorCode.since(2).until(7),
    groups: structs({ groupId: string, topics: fetchedTopics, errorCode }).since(8),
  }),
})

export const describeGroupsSchema = defineSchema({
  name: 'DescribeGroups',
  key: 15,
  versions: [0, 6],
  flexibleSince: 5,
  request: struct({ groups: array(string), includeAuthorizedOperations: boolean.since(3).default(false) }),
  response: struct({
    throttleTimeMs: throttleTimeSince(1),
    groups: structs({
      errorCode,
      errorMessage: textSince(6),
      groupId: string,
      groupState: string.default(''),
      protocolType: string.default(''),
      protocolData: string.default(''),
      members: structs({
        memberId: string,
        groupInstanceId: textSince(4),
        clientId: string,
        clientHost: string,
        memberMetadata: bytes,
        memberAssignment: bytes,
      }).default([]),
      authorizedOperations: int32.since(3).default(-(2 ** 31)),
    }),
  }),
})

/** Roundhouse has no share groups. An import sends this request to find the topics that one reads. */
export const describeShareGroupOffsetsSchema = defineSchema({
  name: 'DescribeShareGroupOffsets',
  key: 90,
  versions: [0, 0],
  flexibleSince: 0,
  request: struct({
    groups: structs({
      groupId: string,
      topics: nullableStructs({ name: string, partitions: array(int32) }).default(null),
    }),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(0),
    groups: structs({
      groupId: string,
      topics: structs({
        name: string,
        topicId: uuid,
        partitions: structs({
          partitionIndex: int32,
          startOffset: int64,
          leaderEpoch: int32,
          errorCode,
          errorMessage: textSince(0),
        }),
      }),
      errorCode,
      errorMessage: textSince(0),
    }),
  }),
})

export const listGroupsSchema = defineSchema({
  name: 'ListGroups',
  key: 16,
  versions: [0, 5],
  flexibleSince: 3,
  request: struct({
    statesFilter: array(string).since(4).default([]),
    typesFilter: array(string).since(5).default([]),
  }),
  response: struct({
    throttleTimeMs: throttleTimeSince(1),
    errorCode,
    groups: structs({
      groupId: string,
      protocolType: string,
      groupState: string.since(4),
      groupType: string.since(5).default('classic'),
    }),
  }),
})

export const deleteGroupsSchema = defineSchema({
  name: 'DeleteGroups',
  key: 42,
  versions: [0, 2],
  flexibleSince: 2,
  request: struct({ groupsNames: array(string) }),
  response: struct({
    throttleTimeMs: throttleTimeSince(0),
    results: structs({ groupId: string, errorCode }),
  }),
})

export const offsetDeleteSchema = defineSchema({
  name: 'OffsetDelete',
  key: 47,
  versions: [0, 0],
  request: struct({
    groupId: string,
    topics: structs({ name: string, partitions: structs({ partitionIndex: int32 }) }),
  }),
  response: struct({
    errorCode,
    throttleTimeMs: throttleTimeSince(0),
    topics: structs({ name: string, partitions: structs({ partitionIndex: int32, errorCode }) }).default([]),
  }),
})
