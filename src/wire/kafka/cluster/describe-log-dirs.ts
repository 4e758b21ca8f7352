import { hasCode } from '../../../base/errors.ts'
import { defineApi, type RequestContext } from '../api.ts'
import { defineSchema } from '../codec/message.ts'
import {
  array,
  boolean,
  int16,
  int32,
  int64,
  nullableStructs,
  string,
  struct,
  structs,
} from '../codec/schema.ts'
import { itemBytes } from '../memory-lines.ts'
import { mapTopics } from '../topics/lookup.ts'

export const describeLogDirsSchema = defineSchema({
  name: 'DescribeLogDirs',
  key: 35,
  versions: [0, 5],
  flexibleSince: 2,
  request: struct({
    topics: nullableStructs({ name: string, partitions: array(int32) }).default(null),
  }),
  response: struct({
    throttleTimeMs: int32.default(0),
    errorCode: int16.since(3).default(0),
    results: structs({
      errorCode: int16.default(0),
      // The real path is not for every client to know.
      logDir: string.default('/data'),
      topics: structs({
        name: string,
        partitions: structs({
          partition: int32,
          bytes: int64,
          offsetLag: int64.default(0),
          isFutureKey: boolean.default(false),
        }),
      }),
      totalBytes: int64.since(4).default(-1),
      usableBytes: int64.since(4).default(-1),
      isCordoned: boolean.since(5).default(false),
    }),
  }),
})

/** A node has one directory, with the partitions that it replicates. Their sizes are those that `stream describe` shows. */
export const describeLogDirs = defineApi(describeLogDirsSchema, {
  resource: 'cluster',
  isWide: true,
  async handle({ topics }, context) {
    const { streams } = context.service
    await streams.catchUp()
    const wanted = new Map(topics?.map(({ name, partitions }) => [name, new Set(partitions)]))
    const known = streams.list().filter(({ name }) => topics === null || wanted.has(name))
    context.memory.expect(itemBytes * known.reduce((sum, { partitions }) => sum + 1 + partitions, 0))
    const described = await mapTopics(known, async ({ name }) => ({
      name,
      partitions: (await replicasOf(name, context)).filter(
        ({ partition }) => wanted.get(name)?.has(partition) ?? true,
      ),
    }))
    return {
      results: [
        {
          ...context.options.diskSpace?.(),
          topics: described.filter(({ partitions }) => partitions.length > 0),
        },
      ],
    }
  },
  reject: (_, { errorCode }) => ({ errorCode, results: [] }),
})

/** Omits what is unavailable, and a topic that has just been deleted. */
async function replicasOf(name: string, { service, options }: RequestContext) {
  try {
    const { partitions } = await service.streams.describe(name)
    return partitions.filter(
      ({ replicas, error }) => error === null && replicas.includes(options.node.nodeId),
    )
  } catch (error) {
    if (hasCode(error)) return []
    throw error
  }
}
