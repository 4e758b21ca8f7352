/** A cluster below feature level 7 has no open images and no staged streams, so it is restored like an import. */

import type { Compression } from '../../base/api/streams/compression.ts'
import type { Partitioner } from '../../base/api/streams/partitioner.ts'
import { hasCode, invalid } from '../../base/errors.ts'
import type { Outcome } from '../../core/keyspace/groups/kafka/messages.ts'
import type { TopicConfigs } from '../../core/metadata/topic-configs.ts'
import type { FenceLine, GroupLine } from '../format/lines.ts'
import { type StreamEntry, sizeOf } from '../format/manifest.ts'
import { BackupReader } from './backup-reader.ts'
import { restoreFences } from './fences.ts'
import type { KeyTarget } from './key-writer.ts'
import { bitmapOf, shardsIn } from './note.ts'
import type { Skipped } from './report.ts'
import type { Run } from './run.ts'
import { batchesOf, loweredOffset, offsetsPerCallMax } from './streams/restore-streams.ts'
import { WriteBack, type WriteTarget } from './write-back.ts'

export interface CommandTarget extends WriteTarget {
  /** The names and current IDs of all streams. */
  streams(): Promise<ReadonlyMap<string, number>>
  /**
   * Creates a stream without retention, so that old records are not deleted before they can be read. Returns its
   * ID. Throws STREAM_EXISTS if one with other settings exists.
   */
  createStream(stream: StreamToRestore): Promise<number>
  deleteStream(name: string): Promise<void>
  restoreRetention(stream: StreamEntry): Promise<void>
}

export interface StreamToRestore {
  readonly name: string
  readonly partitions: number
  readonly compactAfterMs: number | null
  readonly partitioner?: Partitioner | undefined
  readonly compression?: Compression | undefined
  readonly kafkaConfigs?: TopicConfigs | undefined
  /** The lowest acceptable ID, so that readers with positions in the old stream cannot mistake the new one for it. */
  readonly leastId: number
}

export async function restoreByCommands(run: Run, target: CommandTarget): Promise<void> {
  const { manifest, filter, note, report, rule, streams, leastId } = run
  const existing = await target.streams()
  const ids = new Map<string, number>()
  for (const { entry, name } of streams) {
    const { partitions, partitioner, compression, kafka_configs: kafkaConfigs } = entry
    const settings = {
      partitions,
      partitioner,
      compression,
      kafkaConfigs,
      compactAfterMs: entry.compact_after_ms,
    }
    const own = note.hasStreams ? existing.get(name) : undefined
    if (own === undefined && existing.has(name)) await target.deleteStream(name)
    const create = () => target.createStream({ ...settings, name, leastId })
    const replace = async (error: unknown) => {
      // A Kafka client has just created the topic with default settings.
      if (!hasCode(error, 'STREAM_EXISTS') || !(filter.isAll || rule === 'overwrite')) throw error
      await target.deleteStream(name)
      return await create()
    }
    ids.set(name, own ?? (await create().catch(replace)))
  }
  note.hasStreams = true
  await run.save()

  const names = new Map(streams.map(({ entry }) => [entry.id, entry.name]))
  const selection = {
    key: (name: Buffer, database: number) => filter.key(name, database),
    stream: (name: string, id: number) => (names.get(id) === name ? filter.stream(name) : null),
    hasGeoObjects: filter.hasAllKeys,
    keepsGeoObjects: rule !== 'overwrite',
    hasGroups: true,
  }
  const onDamaged = ({ message }: Error) => void report.skipped.push({ what: 'a key', why: message })
  const onKeptIn = (database: number): Pick<KeyTarget, 'onKept'> => ({
    onKept: (key, type) => run.keptKeys.add(type, database, key),
  })
  const { inDatabase } = target
  const naming: WriteTarget = {
    ...target,
    ...onKeptIn(0),
    ...(inDatabase && {
      inDatabase: async number => ({ ...(await inDatabase(number)), ...onKeptIn(number) }),
    }),
  }
  const done = shardsIn(note.shards)
  const [groups, fences, ends] = [[] as GroupLine[], [] as FenceLine[], new Map<string, number>()]
  const reader = new BackupReader(run.storage, run.signal)
  try {
    for (const shard of manifest.shards) {
      // A finished shard is read again, but only for its groups, its fences and the ends of its partitions.
      const own = done.has(shard.shard) ? { ...selection, key: () => null, hasGeoObjects: false } : selection
      // While clients are held, a large key is written in place, and an interruption may have left a part of it.
      const writer = new WriteBack(
        naming,
        own,
        rule === 'overwrite' || filter.isAll ? 'replace' : 'new',
        report,
      )
      const hasKey = (name: Uint8Array, database: number) => own.key(Buffer.from(name), database) !== null
      await reader.withLines(
        shard,
        names,
        { hasKey, hasOthers: true, onDamaged, endsAtStable: run.endsAtStable },
        lines => writer.write(lines),
      )
      run.onProgress(sizeOf(shard))
      groups.push(...writer.groups)
      fences.push(...writer.fences)
      for (const [partition, end] of writer.ends) ends.set(partition, end)
      if (filter.isAll) note.shards = bitmapOf(done.add(shard.shard))
      await run.save()
    }
  } finally {
    await reader.close()
  }
  for (const group of groups) {
    const offsets = group.offsets.flatMap(each => {
      const stream = filter.stream(each.stream)
      return stream === null ? [] : [{ ...each, stream }]
    })
    report.skipped.push(...(await restoreGroup({ ...group, offsets }, target, ids, ends)))
    report.groups += Math.min(1, offsets.length)
  }
  report.streams = streams.length
  if (filter.isAll) await restoreFences(fences, target, 'replace')
  for (const { entry } of streams) if (run.keepsRetention(entry)) await target.restoreRetention(entry)
}

/** Returns the offsets that were lowered to `ends`. */
export async function restoreGroup(
  { group, offsets }: GroupLine,
  target: Pick<WriteTarget, 'run'>,
  ids: ReadonlyMap<string, number>,
  ends: ReadonlyMap<string, number> | null,
): Promise<Skipped[]> {
  const name = typeof group === 'string' ? Buffer.from(group) : Buffer.from(group.base64, 'base64')
  const lowered: Skipped[] = []
  const restored = offsets.flatMap(
    ({ stream, partition, offset, metadata = '', leader_epoch: leaderEpoch }) => {
      const id = ids.get(stream)
      const end = ends === null ? offset : (ends.get(`${stream}/${partition}`) ?? 0)
      if (id !== undefined && offset > end)
        lowered.push(loweredOffset(name, `${stream}/${partition}`, offset, end))
      return id === undefined
        ? []
        : [{ stream: id, partition, offset: Math.min(offset, end), metadata, leaderEpoch }]
    },
  )
  for (const batch of batchesOf(restored, offsetsPerCallMax)) {
    const args = batch.flatMap(({ stream, partition, offset }) => [stream, partition, offset].map(String))
    await target.run('GROUP.RESET', [name, 'FORCE', ...args])
    // Only a Kafka commit carries metadata or an epoch. A client that is not a member can commit only while the group is empty.
    const commit = {
      member: '',
      instance: null,
      generation: -1,
      offsets: batch.filter(each => each.metadata !== '' || each.leaderEpoch !== undefined),
    }
    if (commit.offsets.length === 0) continue
    const outcome: Outcome = JSON.parse(
      String(await target.run('GROUP.KAFKA.COMMIT', [name, JSON.stringify(commit)])),
    )
    if (outcome.kind !== 'done')
      throw invalid(
        `group ${JSON.stringify(group)}, which has active members`,
        'a group without members; stop its consumers and repeat the command',
      )
  }
  return lowered
}
