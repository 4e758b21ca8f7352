/**
 * Restores streams exactly: it stages them (metadata/staged-streams.ts), loads and checks their partitions, writes the
 * offsets of their groups, and only then publishes them. Every step can be repeated, and the cluster says which are done.
 */
import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { hasCode, nullIf } from '../../../base/errors.ts'
import { fromLatin1, quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { groupBy, partsOf, sum } from '../../../base/lib/lists.ts'
import { hasRanges } from '../../../core/metadata/fence-ranges.ts'
import { partitionKey, slotsOfStream } from '../../../core/metadata/partition-slots.ts'
import {
  type StagedStream,
  type StreamToStage,
  stagedPerCallMax,
} from '../../../core/metadata/staged-streams.ts'
import { withCompression } from '../../../core/metadata/topic-configs.ts'
import type { Manifest, StreamEntry } from '../../format/manifest.ts'
import type { Report, Skipped } from '../report.ts'
import {
  callsAtOnce,
  check,
  held,
  loadFiles,
  loadRows,
  recordsOf,
  shardsAtOnce,
  type Transfer,
} from './load-partitions.ts'
import type { ChosenStream, StreamsOptions, StreamsSource, StreamsTarget } from './ports.ts'
import { catalogOf, type SavedOffset } from './read-streams.ts'

/** By their IDs in the backup. */
type Streams = ReadonlyMap<number, ChosenStream & StagedStream>

/** This many offsets fit into one call, even if each has the longest metadata. */
export const offsetsPerCallMax = 250

/** Adds the number of records of each stream to `recordsByStream`. */
export async function restoreStreams(
  source: StreamsSource,
  target: StreamsTarget,
  options: StreamsOptions,
  recordsByStream = new Map<string, number>(),
): Promise<Pick<Report, 'streams' | 'records' | 'groups' | 'skipped'>> {
  const { manifest } = source
  const { restoreId, isDryRun, signal } = options
  const { shardCount } = await target.describe()
  const streams = await stage(manifest, target, options)
  const isPending = (id: number) => !isDryRun && !streams.get(id)!.isPublished
  const { shards, skipped } = shardsFor(manifest, options.streams)

  const run = { ...options, ...source, target }
  const catalogs = await inParallel(shards, shardsAtOnce, shard => catalogOf(run, shard, streams))
  const transfers = catalogs.flatMap(({ partitions }) =>
    partitions.map((saved): Transfer => {
      const { name, id, slots } = streams.get(saved.stream)!
      const key = partitionKey({ name, slots }, saved.partition)
      const to = {
        stream: name,
        id,
        partition: saved.partition,
        key,
        shard: shardOfSlot(slotOf(key), shardCount),
      }
      return { ...saved, to, isWanted: false, compactedRecords: 0, checksum: 0 }
    }),
  )
  for (const { shard, files, compacted } of transfers)
    options.onPartition?.(shard.shard, sum(files.map(each => each.bytes)), compacted)
  const pending = transfers.filter(({ stream }) => isPending(stream))
  await inParallel(pending, callsAtOnce, async transfer => {
    const [, end] = await held(run, transfer)
    transfer.isWanted = end === 0
  })
  for (const { isWanted, files } of transfers)
    if (!isWanted) for (const { bytes } of files) options.onProgress(bytes)
  await inParallel([...groupBy(transfers, each => each.shard)], shardsAtOnce, each => loadRows(run, ...each))
  const wanted = transfers.filter(({ isWanted }) => isWanted)
  await inParallel([...groupBy(wanted, ({ to }) => to.shard)], shardsAtOnce, each =>
    loadFiles(run, ...each),
  ).finally(() => target.close())
  await inParallel(pending, callsAtOnce, transfer => check(run, transfer))

  const offsets = lowered(
    catalogs.flatMap(each => each.offsets),
    transfers,
    streams,
    skipped,
  )
  const unwritten = groupBy(
    offsets.filter(({ stream }) => isPending(stream)),
    each => each.group,
  )
  await inParallel([...unwritten], callsAtOnce, async ([group, own]) => {
    for (const some of partsOf(own, offsetsPerCallMax)) {
      const args = some.flatMap(({ stream, partition, offset, metadata = '', leaderEpoch = -1 }) =>
        [streams.get(stream)!.id, partition, offset, metadata, leaderEpoch].map(String),
      )
      await target.run('GROUP.LOAD', [fromLatin1(group), ...args])
    }
  })
  const unpublished = options.streams.filter(({ entry }) => isPending(entry.id))
  for (const some of partsOf(unpublished, stagedPerCallMax)) {
    signal.throwIfAborted()
    await target.publish(
      restoreId,
      some.map(({ entry, name }) => ({ name, ...options.retentionOf(entry) })),
    )
  }
  // This also covers streams that an earlier run has published, because that run may have stopped right afterward. Repeating it does not
  // affect members that read only the new streams.
  const readers = await readersOf(target, streams, offsets)
  await inParallel([...readers], callsAtOnce, each => evictReaders(target, skipped, ...each))
  for (const { name } of streams.values()) recordsByStream.set(name, 0)
  for (const each of transfers)
    recordsByStream.set(each.to.stream, recordsByStream.get(each.to.stream)! + recordsOf(each))
  return {
    streams: streams.size,
    records: sum(transfers.map(recordsOf)),
    groups: new Set(offsets.map(({ group }) => group)).size,
    skipped,
  }
}

const unstaged: StagedStream = { id: 0, slots: [], isPublished: false, replacedId: 0 }

/** Whether an earlier run of this restore has published the stream that has this name now. */
export async function isOwnStream(
  manifest: Manifest,
  target: StreamsTarget,
  options: Pick<StreamsOptions, 'restoreId' | 'leastId' | 'signal'>,
  stream: Omit<ChosenStream, 'isReplacing'>,
): Promise<boolean> {
  const streams = [{ ...stream, isReplacing: false }]
  const staging = stage(manifest, target, { ...options, streams, isDryRun: false })
  return (await staging.catch(nullIf('STREAM_EXISTS'))) !== null
}

async function stage(
  manifest: Manifest,
  target: StreamsTarget,
  { streams, restoreId, leastId, isDryRun, signal }: Omit<StreamsOptions, 'retentionOf' | 'onProgress'>,
): Promise<Streams> {
  const { shardCount } = await target.describe()
  const staged = new Map<number, ChosenStream & StagedStream>()
  for (const some of partsOf(streams, stagedPerCallMax)) {
    signal.throwIfAborted()
    const request = some.map(({ entry, name, isReplacing }): StreamToStage => {
      const { partitions, partitioner, compression, kafka_configs: configs = {} } = entry
      const keepsSlots = shardCount === manifest.shard_count || hasRanges(slotsOfStream(entry))
      return {
        name,
        partitions,
        partitioner,
        firstPartitions: entry.first_partitions,
        origin: entry.origin,
        compactAfterMs: entry.compact_after_ms ?? undefined,
        configs:
          compression === undefined || 'compression.type' in configs
            ? configs
            : withCompression({ configs }, compression),
        // A new name may have another hash tag.
        slots: name === entry.name && keepsSlots ? slotsOfStream(entry) : [],
        isReplacing,
      }
    })
    const results = isDryRun ? [] : await target.stage(restoreId, leastId, request)
    for (const [i, chosen] of some.entries())
      staged.set(chosen.entry.id, { ...chosen, ...(results[i] ?? unstaged) })
  }
  return staged
}

/** The shard of the backup that has each partition. */
export const shardsOf = (entry: StreamEntry, { shard_count }: Manifest) =>
  slotsOfStream(entry).map(slot => shardOfSlot(slot, shard_count))

/** Returns the shards that can have partitions or offsets of the streams, and names the partitions of missing shards. */
function shardsFor(manifest: Manifest, streams: readonly ChosenStream[]) {
  const present = new Set(manifest.shards.map(({ shard }) => shard))
  const used = new Set<number>()
  const skipped: Skipped[] = []
  for (const { entry, name } of streams)
    for (const [partition, shard] of shardsOf(entry, manifest).entries()) {
      used.add(shard)
      if (!present.has(shard))
        skipped.push({
          what: `${name}/${partition}`,
          why: `it is empty, because shard ${shard} of the backup was skipped`,
        })
    }
  // A partition whose records were all deleted adds nothing to its shard's count of records, but still has its offsets.
  const shards = manifest.shards.filter(each => used.has(each.shard) || each.records + each.groups > 0)
  return { shards: streams.length === 0 ? [] : shards, skipped }
}

/**
 * A group and its partitions were copied at different moments. An offset beyond a partition's end is lowered to the end,
 * because the next records would otherwise be skipped silently.
 */
function lowered(
  offsets: readonly SavedOffset[],
  transfers: readonly Transfer[],
  streams: Streams,
  skipped: Skipped[],
): SavedOffset[] {
  const ends = new Map(transfers.map(({ stream, partition, end }) => [`${stream}/${partition}`, end]))
  return offsets.map(saved => {
    const { group, stream, partition, offset } = saved
    const end = ends.get(`${stream}/${partition}`) ?? 0
    if (offset <= end) return saved
    skipped.push({
      what: `group ${quote(fromLatin1(group))} in ${streams.get(stream)!.name}/${partition}`,
      why: `its offset ${offset} was lowered to ${end}, the end of the partition`,
    })
    return { ...saved, offset: end }
  })
}

/** For each group that may read replaced streams, returns the IDs of those streams. This includes groups that are newer than the backup. */
async function readersOf(target: StreamsTarget, streams: Streams, offsets: readonly SavedOffset[]) {
  const readers = new Map<string, Set<number>>()
  const add = (group: string, id: number) =>
    id !== 0 && readers.set(group, (readers.get(group) ?? new Set()).add(id))
  for (const { group, stream } of offsets) add(group, streams.get(stream)!.replacedId)
  const replaced = [...streams.values()].flatMap(({ replacedId }) => replacedId || [])
  await inParallel(replaced, shardsAtOnce, async id => {
    // Without this right, the caller could not remove the members either.
    const listed = await target.run('GROUP.LIST', [String(id)]).catch(nullIf('DENIED'))
    for (const [group] of (listed ?? []) as Buffer[][]) add(group!.toString('latin1'), id)
  })
  return readers
}

/** Kafka consumers know a topic by its name. Unless they are made to rejoin, they would keep their old positions in a replaced topic. */
async function evictReaders(
  target: StreamsTarget,
  skipped: Skipped[],
  group: string,
  replaced: ReadonlySet<number>,
): Promise<void> {
  try {
    for (const some of partsOf(replaced, offsetsPerCallMax))
      await target.run('GROUP.RESET', [
        fromLatin1(group),
        'FORCE',
        ...some.flatMap(id => [String(id), '0', 'NONE']),
      ])
  } catch (error) {
    if (!hasCode(error, 'DENIED')) throw error
    const why = `its running consumers keep their positions until they restart: ${error.message}`
    skipped.push({ what: `group ${quote(fromLatin1(group))}`, why })
  }
}
