/** Moves partitions from a backup into the shards of their staged streams, and checks what the shards hold afterward. */

import { hasCode } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import { pack } from '../../../base/lib/packed.ts'
import { loadedItemsMax } from '../../../core/commands/streams/stream-load.ts'
import { imageParts } from '../../../core/keyspace/rows/image.ts'
import { abortedItemOf, withFile, withItem } from '../../../core/keyspace/streams/partition-loads.ts'
import {
  encodePartition,
  logStart,
  partitionLog,
  partitionRow,
} from '../../../core/keyspace/streams/partitions.ts'
import { argsOf, type PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import { recordPartName } from '../../../storage/records/record-logs.ts'
import { packedBytes, packRow } from '../../../storage/state/row-codec.ts'
import { abortedInLog } from '../../dump/transactions.ts'
import type { ShardEntry } from '../../format/manifest.ts'
import { freeing, readPart } from '../../format/snapshot-file.ts'
import { ImageUpload, withRestarts } from '../image-upload.ts'
import type { StreamsOptions, StreamsSource, StreamsTarget } from './ports.ts'
import { compactedOf, type SavedPartition } from './read-streams.ts'

export interface Transfer extends SavedPartition {
  readonly to: PartitionLocation
  /** False if an earlier run has loaded it, and in a dry run. */
  isWanted: boolean
  /** What has been read from the backup so far. */
  compactedRecords: number
  checksum: number
}

const storedOf = (each: Transfer) => each.end - logStart(each) + each.compactedRecords

export const recordsOf = (each: Transfer): number => storedOf(each) - abortedInLog(each)

export const callsAtOnce = 64
export const shardsAtOnce = 8
const loadBytesMax = 1024 * 1024
/** An image is closed at this size, so that an interruption loses little. A partition is never split. */
const imageBytes = 1024 * 1024 * 1024

export interface Loading extends StreamsSource, StreamsOptions {
  readonly target: StreamsTarget
}

/** The start, end, number of records and checksum, as the partition's shard has them. */
export async function held({ target }: Loading, { to }: Transfer): Promise<number[]> {
  return ((await target.run('STREAM.LOADED', argsOf(to))) as unknown[]).map(each => Number(String(each)))
}

/** Sends the rows of the partitions that come from one shard, and sums up those of all. */
export async function loadRows(
  run: Loading,
  shard: ShardEntry,
  transfers: readonly Transfer[],
): Promise<void> {
  const send = async (
    transfer: Transfer,
    records: readonly Bytes[],
    times: readonly Bytes[],
    aborted: readonly Bytes[] = [],
  ) => {
    for (const item of [...records, ...times, ...aborted])
      transfer.checksum = withItem(transfer.checksum, item)
    transfer.compactedRecords += records.length
    const lists = aborted.length === 0 ? [records, times] : [records, times, aborted]
    if (transfer.isWanted)
      await run.target.run('STREAM.LOAD', [...argsOf(transfer.to), ...lists.map(items => pack(items).bytes)])
  }
  await inParallel(transfers, callsAtOnce / shardsAtOnce, async transfer => {
    for (const times of partsOf(transfer.times, loadedItemsMax)) await send(transfer, [], times)
    for (const aborted of partsOf(transfer.aborted, loadedItemsMax))
      await send(transfer, [], [], aborted.map(abortedItemOf))
  })
  let open = null as { readonly transfer: Transfer; readonly items: Bytes[]; bytes: number } | null
  for await (const found of compactedOf(run, shard, transfers))
    for (const [transfer, item] of found) {
      const isFull =
        open !== null && (open.items.length === loadedItemsMax || open.bytes + item.length > loadBytesMax)
      if (open === null || open.transfer !== transfer || isFull) {
        if (open !== null) await send(open.transfer, open.items, [])
        open = { transfer, items: [], bytes: 0 }
      }
      open.items.push(item)
      open.bytes += item.length
    }
  if (open !== null) await send(open.transfer, open.items, [])
}

/** Completes the partitions that go to one shard. Their rows must be loaded. */
export async function loadFiles(run: Loading, shard: number, transfers: readonly Transfer[]): Promise<void> {
  let image: Transfer[] = []
  let bytes = 0
  let files = 0
  for (const [i, transfer] of transfers.entries()) {
    image.push(transfer)
    files += transfer.files.length
    for (const file of transfer.files) bytes += file.bytes
    const next = transfers[i + 1]
    const hasSpace = image.length < imageParts.partitionsMax && bytes < imageBytes
    if (next !== undefined && hasSpace && files + next.files.length < imageParts.countMax) continue
    await install(run, shard, image)
    image = []
    bytes = files = 0
  }
}

async function install(run: Loading, shard: number, transfers: readonly Transfer[]): Promise<void> {
  let reportedBytes = 0
  await withRestarts(() => {
    let readBytes = 0
    return sendImage(run, shard, transfers, bytes => {
      readBytes += bytes
      if (readBytes > reportedBytes) run.onProgress(readBytes - reportedBytes)
      reportedBytes = Math.max(reportedBytes, readBytes)
    })
  }).catch((error: unknown) => {
    if (!hasCode(error, 'NO_SPACE')) throw error
    throw run.storage.rejection(`shard ${shard}: ${error.message}: free some and repeat the command`)
  })
}

async function sendImage(
  run: Loading,
  shard: number,
  transfers: readonly Transfer[],
  onRead: (bytes: number) => void,
) {
  const upload = new ImageUpload(await run.target.nodeFor(shard))
  for (const transfer of transfers) {
    const { to, compacted, compactedRecords: records } = transfer
    const id = { stream: to.id, partition: to.partition }
    const row = partitionRow(id)
    const value = encodePartition({
      ...transfer,
      key: to.key,
      compacted: compacted && { ...compacted, records },
    })
    const packed = Buffer.allocUnsafe(packedBytes(row, value))
    packRow(packed, 0, row, value)
    await upload.add(imageParts.patch, packed)
    for (const file of transfer.files) {
      const name = recordPartName({ log: partitionLog(id, transfer.birth), baseOffset: file.baseOffset })
      for await (const chunk of freeing(readPart(run.storage, transfer.shard, file), run.signal)) {
        await upload.add(name, chunk)
        onRead(chunk.length)
      }
      await upload.send(name)
    }
  }
  // If the shard does not accept a partition, `check` names it.
  await upload.install(shard, 0, 'partitions')
}

/** Throws BACKUP unless the shard has what the backup has. */
export async function check(run: Loading, transfer: Transfer): Promise<void> {
  const { start, end, files, to } = transfer
  const checksum = files.reduce((sum, file) => withFile(sum, file.baseOffset, file), transfer.checksum)
  const [saved, found] = [[start, end, storedOf(transfer), checksum], await held(run, transfer)].map(
    ([from, until, records, sum]) => `${records} records at offsets ${from} to ${until} with checksum ${sum}`,
  )
  if (saved === found) return
  throw run.storage.rejection(
    `${to.stream}/${to.partition} has ${found} in the cluster, but ${saved} in the backup; the stream was not published: run restore with --give-up, and then again`,
  )
}
