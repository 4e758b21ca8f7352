/** Connects scheduled backups (backup/dump/schedule.ts) to a node. */

import { slotsOfShard, tagOfSlot } from '../api/slot.ts'
import { compressionField } from '../api/streams/compression.ts'
import { partitionerField } from '../api/streams/partitioner.ts'
import { paced } from '../backup/dump/pull.ts'
import { BackupSchedule } from '../backup/dump/schedule.ts'
import { kafkaConfigsField } from '../backup/format/manifest.ts'
import { sizesIn } from '../commands/server/databases.ts'
import type { Settings } from '../config/table.ts'
import { featureLevels } from '../feature-levels.ts'
import { fromUtf8 } from '../lib/bytes.ts'
import { systemClock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import { compressionOf } from '../metadata/topic-configs.ts'
import type { Node } from '../node/node.ts'
import { plainCall } from '../node/ports.ts'

export function scheduleBackups(settings: Settings, node: Node, log: Logger): BackupSchedule {
  const { copies, streams } = node
  return new BackupSchedule({
    directory: settings.backupDir,
    intervalMs: settings.backupIntervalMs,
    keep: settings.backupKeep,
    reserveBytes: settings.diskReserveBytes,
    clock: systemClock,
    log,
    isResponsible: () => {
      const { meta, isRestoring } = node.status()
      return meta.leader === node.nodeId && !isRestoring && node.isServing()
    },
    backups: () => node.controller.metadata?.backups ?? [],
    restoresEnded: () => node.controller.metadata?.restoresEnded ?? 0,
    isEmpty: async () => {
      // The nodes write the audit stream themselves.
      if (streams.list().some(({ name }) => name !== settings.auditStream)) return false
      const run = async (command: string) =>
        (await node.execute(plainCall(command, [], settings.messageTimeoutMs))).reply
      const [keys, objects] = [await run('DBSIZE'), await run('GEO.LIST')]
      const others =
        node.status().level < featureLevels.databases
          ? []
          : [...sizesIn(await run('DATABASE.SIZES')).values()]
      const hasKeys = keys.kind !== 'count' || Number(keys.count) > 0 || others.some(count => count > 0)
      return !hasKeys && objects.kind === 'list' && objects.items.length === 0
    },
    report: job => node.metrics.report(job),
    note: created => copies.note(created),
    source: () => {
      const { clusterId, shardCount } = node.status()
      return {
        clusterId,
        shardCount,
        takeBarrier: () => copies.takeBarrier(),
        copy: (shard, barrier) => copies.create(shard, barrier),
        read: paced(({ node: at, id }, part, position, length) =>
          copies.read(at, { snapshot: id, part, position, length }),
        ),
        featureLevel: async () => node.status().level,
        drop: ({ node: at, id }) => copies.drop(at, id),
        streams: async () => {
          // A shard's copy may already have a partition that another node has added.
          await streams.catchUp()
          return streams
            .list()
            .map(
              ({
                name,
                id,
                partitions,
                retentionMs,
                retentionBytes,
                compactAfterMs,
                partitioner,
                ...rest
              }) => ({
                name,
                id,
                partitions,
                retention_ms: retentionMs,
                retention_bytes: retentionBytes,
                compact_after_ms: compactAfterMs ?? null,
                ...partitionerField(partitioner),
                ...compressionField(compressionOf(rest)),
                ...kafkaConfigsField(rest.configs),
                ...(rest.slots === undefined ? {} : { slots: rest.slots }),
              }),
            )
        },
        revisionOf: async shard => {
          const key = fromUtf8(`{${tagOfSlot(slotsOfShard(shard, shardCount).from)}}`)
          return (await node.execute(plainCall('GET', [key], settings.messageTimeoutMs))).revision
        },
      }
    },
  })
}
