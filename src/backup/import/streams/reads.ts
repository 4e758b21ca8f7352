/** Reads the streams and groups of a cluster. */
import { setTimeout as pause } from 'node:timers/promises'
import { notReady, nullIf } from '../../../base/errors.ts'
import { ConsumeRequest, LogClient, type Record } from '../../../base/gen/log/v1/log.ts'
import {
  type ListStreamsResponse,
  type Stream,
  type StreamPartition,
  StreamsClient,
} from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { decodeBytes, readValue } from '../../../client/commands/reply.ts'
import type { DescribedGroup } from '../../../core/commands/groups/group-describe.ts'
import type { KafkaOffset } from '../../../core/keyspace/groups/kafka/messages.ts'
import type { Retry } from '../source.ts'
import type { Cluster, Offsets, Page, Position, StreamReader } from './ports.ts'

/** The size limit of one response. */
export const readBytes = 1024 * 1024
/** Compaction keeps a tombstone at least this long. */
export const tombstoneMsMin = 24 * 3_600_000

export const isTombstone = ({ isNull, value }: Record): boolean => isNull ?? value.length === 0

export const describe = (cluster: Cluster, name: string) =>
  cluster.call('read', StreamsClient, streams => streams.describe, { name })

/** A partition that cannot be read counts as written. */
export const isWritten = async (cluster: Cluster, name: string) =>
  (await describe(cluster, name)).partitions.some(each => each.error !== '' || rangeOf(each).logEnd > 0)

/** Returns the selected streams that have had records, except the audit stream. */
export async function writtenStreams(
  cluster: Cluster,
  isSelected: (name: string) => boolean,
): Promise<string[]> {
  const { streams, auditStream } = await catalogOf(cluster)
  const names = streams.map(({ name }) => name).filter(name => name !== auditStream && isSelected(name))
  const written = await inParallel(names, callsMax.wide, name => isWritten(cluster, name))
  return names.filter((_, i) => written[i])
}

export interface Range {
  readonly start: number
  /** The offset after the last record that can be read. */
  readonly end: number
  /** The records from `end` up to here are aborted. */
  readonly stable: number
  /** It is above `stable` while a Kafka transaction is open. */
  readonly logEnd: number
}

/** Throws NOT_READY if the partition could not be read. */
export function rangeOf(partition: StreamPartition): Range {
  const { startOffset, endOffset, stableOffset = endOffset, logEndOffset = endOffset, error: why } = partition
  if (why !== '') throw notReady(why)
  return {
    start: Number(startOffset),
    end: Number(endOffset),
    stable: Number(stableOffset),
    logEnd: Number(logEndOffset),
  }
}

/** The limits of concurrent calls: those that a node passes to several shards, and those for one shard. */
export const callsMax = { wide: 16, narrow: 256 } as const

const retryMs = 100

export type Pairs = [name: Buffer, value: Buffer][]

export async function run<Reply>(
  cluster: Cluster,
  command: string,
  args: readonly (string | Uint8Array)[] = [],
) {
  return readValue(await cluster.run(command, args), decodeBytes) as Reply
}

/** Throws NOT_READY instead of returning an outdated list. */
export async function catalogOf(cluster: Cluster): Promise<ListStreamsResponse> {
  for (
    const untilMs = performance.now() + cluster.timeoutMs;
    performance.now() < untilMs;
    await pause(retryMs)
  ) {
    const catalog = await cluster.call('read', StreamsClient, streams => streams.list, {})
    if (catalog.isStale !== true) return catalog
  }
  throw notReady(`${cluster.address} cannot read the current list of streams`)
}

/** Each value starts with the number of members. With several streams, the groups of all others are listed too. */
const listGroups = async (cluster: Cluster, streams: readonly Stream[]) =>
  streams.length === 0
    ? []
    : await run<Pairs>(cluster, 'GROUP.LIST', streams.length > 1 ? [] : [`${streams[0]!.id}`])

/** See `StreamReader.activeGroups`. */
export async function activeGroupsOf(cluster: Cluster, streams: readonly Stream[]): Promise<string[]> {
  const ids = new Set(streams.map(({ id }) => Number(id)))
  const listed = (await listGroups(cluster, streams)).filter(
    ([, text]) => Number.parseInt(String(text), 10) > 0,
  )
  const names = await inParallel(listed, callsMax.narrow, async ([group]) => {
    const json = await run(cluster, 'GROUP.DESCRIBE', [group]).catch(nullIf('NO_SUCH_GROUP'))
    const { members = [] }: Partial<DescribedGroup> = JSON.parse(String(json ?? '{}'))
    return members.some(({ reads }) => reads.some(({ stream }) => ids.has(stream)))
      ? [group.toString('latin1')]
      : []
  })
  return names.flat()
}

/** See `StreamReader.groups`. */
export async function groupsOf(cluster: Cluster, streams: readonly Stream[]): Promise<Map<string, Offsets>> {
  const names = new Map(streams.map(({ id, name }) => [Number(id), name]))
  const groups = await inParallel(await listGroups(cluster, streams), callsMax.narrow, async ([group]) => {
    // This reads native groups too, and only this has the metadata and the epoch.
    const json = await run(cluster, 'GROUP.KAFKA.OFFSETS', [group, '{"streams":null}'])
    const offsets = (JSON.parse(String(json)) as KafkaOffset[]).flatMap(
      ({ stream: id, leaderEpoch, ...rest }) => {
        const stream = names.get(id)
        if (stream === undefined || rest.offset < 0) return []
        return [[`${stream}/${rest.partition}`, { stream, ...rest, leader_epoch: leaderEpoch }] as const]
      },
    )
    return [group.toString('latin1'), new Map(offsets)] as const
  })
  return new Map(groups.filter(([, offsets]) => offsets.size > 0))
}

/** `records` must not be empty. */
export const pageOf = (records: readonly Record[]): Page => ({
  next: Number(records.at(-1)!.offset) + 1,
  records: () => records,
})

export function readerOf(cluster: Cluster): StreamReader {
  return {
    list: async name =>
      (
        await (name === undefined
          ? catalogOf(cluster)
          : cluster.call('read', StreamsClient, each => each.list, { name }))
      ).streams,
    describe: name => describe(cluster, name),
    groups: streams => groupsOf(cluster, streams),
    activeGroups: streams => activeGroupsOf(cluster, streams),
    tombstoneMsOf: () => tombstoneMsMin,
    async read(at, isSingle = false) {
      const request = ConsumeRequest.fromPartial({
        ...at,
        offset: BigInt(at.offset),
        ...(!isSingle && { batches: true }),
        maxBytes: readBytes,
        linearizable: true,
      })
      const { record, records } = await cluster.call('read', LogClient, log => log.consume, request)
      if (record === undefined && records.length === 0) throw notReady('the response contained no record')
      return pageOf(record === undefined ? records : [record])
    },
  }
}

/** Repeats each call alone, so that a long read continues where it was interrupted. */
export function retrying(reader: StreamReader, retry: Retry): StreamReader {
  const repeat = <Result>(work: () => Promise<Result>) => {
    let attempts = 0
    // A list also finds the new leaders of a Kafka.
    return retry(() => (attempts++ === 0 ? work() : reader.list().then(work)))
  }
  return {
    list: name => retry(() => reader.list(name)),
    describe: name => repeat(() => reader.describe(name)),
    read: (at, isSingle) => repeat(() => reader.read(at, isSingle)),
    groups: streams => repeat(() => reader.groups(streams)),
    activeGroups: streams => repeat(() => reader.activeGroups(streams)),
    tombstoneMsOf: stream => reader.tombstoneMsOf(stream),
  }
}

/** Yields the records from a position up to `end`. */
export async function* recordsOf(
  reader: StreamReader,
  at: Position,
  end: number,
  isSingle = false,
): AsyncGenerator<Record, undefined> {
  for (let { offset } = at; offset < end; ) {
    const page = await reader.read({ ...at, offset }, isSingle)
    for (const record of page.records()) if (record.offset < end) yield record
    offset = page.next
  }
}

/** Returns the first record from a position up to `end`, if there is one. */
export const firstRecord = async (reader: StreamReader, at: Position, end: number) =>
  (await recordsOf(reader, at, end, true).next()).value
