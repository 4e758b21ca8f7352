/** Backs up the streams while the workers run, and restores them over themselves with the code of `restore --overwrite`. */
import { dump } from '../../../src/backup/dump/dump.ts'
import { FrameEncoder } from '../../../src/backup/format/frames.ts'
import type { BackupLine } from '../../../src/backup/format/lines.ts'
import {
  type Manifest,
  type PartEntry,
  type ShardEntry,
  streamEntryOf,
} from '../../../src/backup/format/manifest.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import type { StreamsTarget } from '../../../src/backup/restore/streams/ports.ts'
import { restoreStreams } from '../../../src/backup/restore/streams/restore-streams.ts'
import { hasCode } from '../../../src/base/errors.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import type { ReplicaState } from '../../../src/cluster/shard/ports.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'
import type { StreamRecord } from '../../../src/core/metadata/metadata.ts'
import { MemoryStore } from '../../backup/objects/memory-store.ts'
import { plain, toBytes } from '../../core/commands/shard.ts'
import { copyAll } from '../transactions/backups.ts'
import { type Contents, restoredIdMin } from './model.ts'
import { isExcused, NoResponse, type Scene, timeoutMs } from './scene.ts'

const restoreId = '0123456789abcdef'
const backupMsMax = 6_000

/** What an export of these shards has of the original streams. */
export function contentsOf(shards: readonly RowStore[], streams: readonly StreamRecord[]): Contents {
  const names = new Map(streams.map(({ id, name }) => [id, name]))
  const lines = shards
    .flatMap(rows => [...dump(rows, names, { keys: 0, places: 0, records: 0, groups: 0 })])
    .map(line => JSON.parse(line) as BackupLine)
  const valuesOf = (name: string) =>
    lines.flatMap(line => ('offset' in line && line.stream === name ? [line.value as string] : []))
  const offsets = lines.flatMap(line => ('group' in line ? line.offsets : []))
  return {
    era: 0,
    output: valuesOf('output'),
    table: valuesOf('table'),
    offsets: new Map(offsets.map(({ partition, offset }) => [partition, offset])),
  }
}

/** Checks the backup. Returns null if it fails or would start over. */
export async function backUp(
  scene: Scene,
  streams: readonly StreamRecord[],
  hasBarrier: boolean,
): Promise<ReplicaState[] | null> {
  const { cluster, model } = scene
  const acknowledged = model.committed
  const between = () => scene.pause(scene.random.below(200))
  const shards = await scene
    .once(node => copyAll(cluster, node, hasBarrier, between), backupMsMax)
    .catch(() => null)
  if (shards !== null)
    scene.report(model.wrongContents(contentsOf(shards, streams), acknowledged), ', in a backup')
  return shards
}

/** Repeats the restore until it succeeds. */
export async function restore(
  scene: Scene,
  streams: readonly StreamRecord[],
  shards: readonly ReplicaState[],
): Promise<void> {
  const store = new MemoryStore(true)
  const entries: ShardEntry[] = []
  for (const [shard, state] of shards.entries()) entries.push(await save(store, shard, state))
  const manifest = { shard_count: shards.length, shards: entries } as Partial<Manifest> as Manifest
  const options = {
    streams: streams.map(stream => ({ entry: streamEntryOf(stream), name: stream.name, isReplacing: true })),
    restoreId,
    leastId: restoredIdMin,
    retentionOf: () => ({ retentionMs: null, retentionBytes: null }),
    isDryRun: false,
    signal: new AbortController().signal,
    onProgress: () => {},
  }
  const note = { note: 'running', holdsClients: false, replacedStreams: [], id: restoreId }
  for (;;)
    try {
      await scene.retried(node => node.copies.restore(note))
      await restoreStreams({ storage: new Storage(store), manifest }, targetOf(scene), options)
      return scene.cluster.coverage.see('transactionsRestored')
    } catch (error) {
      if (!isExcused(error) && !hasCode(error, 'NO_SUCH_TRANSFER')) throw error
      await scene.pause(200)
    }
}

/** It does not compress, which would leave the simulated time. */
async function save(store: MemoryStore, shard: number, state: ReplicaState): Promise<ShardEntry> {
  const snapshot = await state.takeSnapshot()
  const parts: PartEntry[] = []
  let content = Buffer.alloc(0)
  for (const part of snapshot.manifest.parts) {
    parts.push({ ...part, at: content.length })
    const frame = await new FrameEncoder(false).encode(snapshot.read(part.name, 0, part.bytes), part.crc)
    content = Buffer.concat([content, ...frame])
  }
  const file = `shard-${shard}`
  store.objects.set(file, content)
  return {
    shard,
    file,
    records: 1,
    groups: 1,
    snapshot: { term: 1, parts },
  } as Partial<ShardEntry> as ShardEntry
}

function targetOf(scene: Scene): StreamsTarget {
  const { settings, machines } = scene.cluster
  return {
    describe: async () => ({ shardCount: settings.shardCount, shardEpoch: 0, timeMs: 0 }),
    isVacant: async () => false,
    close: () => {},
    nodeFor: () =>
      scene.once(async node => {
        // The object of a process that has crashed would still write to the disk.
        const call = <Result>(start: () => Promise<Result>) =>
          machines.some(each => each.node === node)
            ? scene.once(start, backupMsMax)
            : Promise.reject(new NoResponse())
        return {
          write: chunk => call(() => node.images.write(chunk)),
          install: request => call(() => node.images.install(request)),
        }
      }),
    stage: (_, leastId, streams) =>
      scene.retried(node => node.streams.staging.stage({ restoreId, leastId, streams })),
    publish: (_, streams) => scene.retried(node => node.streams.staging.publish({ restoreId, streams })),
    run: async (command, args) =>
      plain(
        (await scene.retried(node => execute(node, plainCall(command, args.map(toBytes), timeoutMs)))).reply,
      ),
  }
}
