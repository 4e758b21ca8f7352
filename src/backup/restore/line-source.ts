/** Makes a backup in JSON lines a source of the restore, by writing its lines to shards outside of any cluster. */

import { supportedLevel } from '../../base/feature-levels.ts'
import { type Bytes, fromUtf8 } from '../../base/lib/bytes.ts'
import type { WritableCodec } from '../../base/lib/compression/codecs.ts'
import { pack } from '../../base/lib/packed.ts'
import { systemRandom } from '../../base/lib/prng.ts'
import type { Reply } from '../../core/commands/command.ts'
import { encodeEnvelope, prepareOperation } from '../../core/commands/machine/envelope.ts'
import { fillArguments, inRuns, streamFill } from '../../core/commands/streams/stream-fill.ts'
import { parseCall } from '../../core/commands/table.ts'
import { encodeRecord } from '../../core/keyspace/streams/record.ts'
import type { FenceLine } from '../format/lines.ts'
import { physicalFormat, type ShardEntry, sizeOf } from '../format/manifest.ts'
import { readLines } from '../format/shard-file.ts'
import { outcomesOf } from './key-writer.ts'
import { restoreGroup } from './restore-group.ts'
import type { Run } from './run.ts'
import type { StreamsSource } from './streams/ports.ts'
import { OfflineShard, type TemporaryShards, withTemporaryShards } from './temporary-backup.ts'
import { WriteBack, type WriteTarget } from './write-back.ts'

/** Compresses records as a node does. Each run of records with one timestamp becomes one item. */
export type Compress = (
  codec: WritableCodec,
  records: readonly Bytes[],
  timesMs: readonly number[],
) => readonly (readonly [timeMs: number, packed: Bytes])[]

/** The rows must be those that the cluster would write itself. */
interface Cluster {
  readonly compress: Compress
  readonly level: number
}

export function withLinesAsRows(
  run: Run,
  cluster: Cluster,
  use: (source: StreamsSource, fences: readonly FenceLine[]) => Promise<void>,
): Promise<void> {
  const { storage, manifest, filter, signal } = run
  const ids = new Map(run.streams.map(({ entry }) => [entry.name, entry.id]))
  const selection = {
    // The filter renames the keys later.
    key: (name: Buffer, database: number) => (filter.key(name, database) === null ? null : name),
    stream: (name: string, id: number) => (ids.get(name) === id ? name : null),
    hasGeoObjects: filter.hasAllKeys,
  }
  let fences: readonly FenceLine[] = []
  const build = async ({ store, save }: TemporaryShards) => {
    const shards: ShardEntry[] = []
    for (const entry of manifest.shards) {
      const { index, revision, time } = entry
      const shard = new OfflineShard(store.open(entry.shard + 1))
      const target = targetOf(shard, entry, run, cluster, 0)
      const counts = { keys: 0, places: 0, records: 0, expired: 0, kept: 0 }
      const writer = new WriteBack(target, selection, 'replace', counts)
      await writer.write(readLines(storage, entry.file))
      // The offsets are limited to their partitions later, when all of them are known.
      for (const group of writer.groups) await restoreGroup(group, target, ids, null)
      if (writer.fences.length > fences.length) fences = writer.fences
      run.report.expired += counts.expired
      run.onProgress(sizeOf(entry))
      await shard.checkpoint(true)
      shards.push({ ...(await save(entry.shard, manifest.streams)), index, revision, time })
    }
    return { ...manifest, format: physicalFormat, shards }
  }
  return withTemporaryShards(signal, build, source => use(source, fences))
}

/** The shard's clock is that of the backup, so that nothing expires here that was alive in it. */
function targetOf(
  shard: OfflineShard,
  entry: ShardEntry,
  run: Run,
  cluster: Cluster,
  database: number,
): WriteTarget {
  const level = Math.min(cluster.level, supportedLevel)
  const timestampMs = Date.parse(entry.time)
  const streams = new Map(run.streams.map(({ entry }) => [entry.name, entry]))
  const call = async (name: string, given: readonly (Bytes | string | number)[]): Promise<Reply> => {
    run.signal.throwIfAborted()
    await shard.checkpoint()
    const args = given.map(arg => (typeof arg === 'object' ? arg : fromUtf8(String(arg))))
    const { command } = parseCall(name, args)
    const operations = [prepareOperation(command, args, { wallMs: timestampMs, random: systemRandom })]
    const envelope = { timestampMs, session: null, level, database, operations }
    const applied = shard.machine.apply(++shard.index, encodeEnvelope(envelope))
    if (applied.kind === 'rejected') throw applied.error
    return applied.replies[0]!
  }
  const plainOf = (reply: Reply) => (reply.kind === 'value' ? Buffer.from(reply.value) : true)
  const locate = (stream: string, partition: number) => [
    `${stream}/${partition}`,
    streams.get(stream)!.id,
    partition,
  ]
  return {
    inDatabase: async other => targetOf(shard, entry, run, cluster, other),
    run: async (command, args) => plainOf(await call(command, args)),
    load: async keys => outcomesOf(String(plainOf(await call('KEY.LOAD', keys.flat())))),
    rangeOf: async () => ({ start: 0, end: 0 }),
    needsOffsets: true,
    nowMs: timestampMs,
    copy: async (stream, partition, offset, records, offsets, areGapsAborted) => {
      const { compression: codec } = streams.get(stream)!
      const encoded = records.map(record => encodeRecord({ ...record, key: record.key ?? null }))
      const timesMs = records.map(record => record.timestampMs)
      if (offsets !== null && areGapsAborted) {
        const copy = { from: offset, to: offsets.at(-1)! + 1, offsets, timesMs, records: encoded }
        const packRun = (some: readonly Bytes[]) =>
          codec === 'gzip' || codec === 'snappy'
            ? cluster.compress(
                codec,
                some,
                some.map(() => 0),
              )[0]![1]
            : pack(some).bytes
        for (const args of fillArguments(inRuns(copy, packRun)))
          await call(streamFill.name, [...locate(stream, partition), ...args])
        return
      }
      const [command, parts] =
        offsets !== null
          ? ['STREAM.PLACE', encoded.map((record, i) => [offsets[i]!, timesMs[i]!, record])]
          : codec !== 'gzip' && codec !== 'snappy'
            ? ['STREAM.COPY', encoded.map((record, i) => [timesMs[i]!, record])]
            : ['STREAM.COPY.COMPRESSED', cluster.compress(codec, encoded, timesMs)]
      await call(command, [...locate(stream, partition), offset, ...parts.flat()])
    },
    truncate: async (stream, partition, before) =>
      void (await call('STREAM.TRIM', [...locate(stream, partition), before])),
    produce: () => Promise.reject(new Error('a backup has no record without an offset')),
  }
}
