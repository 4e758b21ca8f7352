/** Shards without a cluster, as the sources and the target of a restore of keys. */

import { countsOf } from '../../../../src/backup/dump/shard-facts.ts'
import type { KeySource, KeyTarget } from '../../../../src/backup/restore/keys/restore-keys.ts'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { emptyBytes } from '../../../../src/base/lib/bytes.ts'
import { encodeImageEntry } from '../../../../src/core/commands/machine/image-entry.ts'
import { allRows, type Image } from '../../../../src/core/keyspace/rows/image.ts'
import type { RowStore } from '../../../../src/core/keyspace/rows/row-store.ts'
import { readPatch, readRows } from '../../../../src/storage/images/image-blocks.ts'
import { ImageFiles } from '../../../../src/storage/images/image-files.ts'
import { unpackRows } from '../../../../src/storage/state/row-codec.ts'
import { type Shard, toBytes } from '../../../core/commands/shard.ts'
import { SimDisk } from '../../../support/sim-disk.ts'
import { packedRows } from '../../rows-part.ts'

export function sourceOf(rows: RowStore, shard: number): KeySource {
  const all = [...rows.range(...allRows)]
  async function* blocks(): AsyncGenerator<Buffer> {
    for (let from = 0; from < all.length; from += 50) {
      const block = packedRows(all.slice(from, from + 50))
      yield block
      // A real block is freed at this point.
      block.fill(0)
    }
  }
  return { ...countsOf(rows, new Map()), shard, where: `shard ${shard}`, blocks }
}

export function targetOver(shards: readonly Shard[]): KeyTarget {
  const disk = new SimDisk({ schedule: queueMicrotask })
  const store = new ImageFiles(disk, async () => {})
  const nothing = { id: 'x', parts: [], revision: 0, keys: [], streams: [], lastRecordMs: 0 }

  /** Does what a replica does at an image entry. */
  const load = (shard: Shard, image: Image) => {
    const { machine, rows, entries, nowMs } = shard
    if (!machine.accepts(image, nowMs)) return 'occupied'
    const entry = encodeImageEntry({ timestampMs: nowMs, image })
    machine.applyEntry(entries.push(emptyBytes), entry, 0)
    const awaited = machine.awaitedLoad
    if (awaited === null || !('rows' in awaited)) throw new Error('the entry has not started a load')
    for (const block of [...readRows(disk, image, awaited.revision), ...readPatch(disk, image)])
      for (const { key, value } of unpackRows(block, Error)) rows.put(key, Uint8Array.from(value))
    for (const [key, value] of awaited.rows.range(...allRows)) rows.put(key, value)
    machine.noteLoaded()
    machine.applyEntry(entries.length, entry, 0)
    return 'installed'
  }

  return {
    run: async (command, args) =>
      shards[shardOfSlot(slotOf(toBytes(args[0]!)), shards.length)]!.call(command, ...args),
    images: {
      describe: async () => ({ shardCount: shards.length, shardEpoch: 0, timeMs: shards[0]!.nowMs }),
      close: () => {},
      isVacant: async shard => shards[shard]!.machine.accepts(nothing, 0),
      nodeFor: async shard => {
        let upload: ReturnType<typeof store.upload> | undefined
        return {
          write: async ({ id, part, data, crc }) => {
            upload ??= store.upload(id)
            await upload.write(part, Uint8Array.from(data), crc)
          },
          install: async ({ revision }) => load(shards[shard]!, await upload!.finish(revision, 'keys')),
        }
      },
    },
  }
}
