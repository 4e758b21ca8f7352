/**
 * A shard of a physical backup is the snapshot that its leader would send to a new replica, stored as frames (frames.ts).
 *
 * A part starts with its *pieces*, each in a file of its own, and the shard's file has the rest. Only record files have
 * pieces. They grow at their ends and never change otherwise, so the next backup links the pieces and adds one.
 */

import { disposable, dispose } from '../../base/lib/disposable.ts'
import { isRowsPart } from '../../storage/state/snapshots/snapshot-format.ts'
import type { Storage } from '../objects/storage.ts'
import { BlockSplitter } from './block-splitter.ts'
import { frameReader } from './frames.ts'
import type { PartEntry, ShardEntry } from './manifest.ts'

/** Yields the part's original bytes in chunks of at most 1 MiB, each after it is verified. Throws CORRUPT. */
export async function* readPart(
  storage: Storage,
  shard: ShardEntry,
  part: PartEntry,
): AsyncGenerator<Buffer> {
  const runs = [
    ...(part.pieces ?? []).map(({ file, end, crc }) => ({ file, at: 0, end, crc })),
    { file: shard.file, at: part.at, end: part.bytes, crc: part.crc },
  ]
  let length = 0
  let crc = 0
  for (const run of runs) {
    const readFrame = frameReader(storage, run.file, run.at, run.end - length)
    for (let { at } = run; length < run.end; ) {
      const frame = await readFrame(at, crc)
      length += frame.bytes.length
      crc = frame.crc
      at = frame.next
      // The last chunk is withheld unless the whole is right.
      if (length < run.end || (length === run.end && crc === run.crc)) yield frame.bytes
    }
    if (length !== run.end || crc !== run.crc)
      throw storage.corrupt(run.file, `${part.name} does not match the manifest`)
  }
}

/** Yields the shard's verified blocks of packed rows (storage/state/row-codec.ts), in key order. Throws CORRUPT. */
export async function* readRowBlocks(storage: Storage, shard: ShardEntry): AsyncGenerator<Buffer> {
  const splitter = new BlockSplitter(storage.pathOf(shard.file))
  for (const part of shard.snapshot!.parts.filter(({ name }) => isRowsPart(name))) {
    for await (const chunk of readPart(storage, shard, part)) yield* splitter.add(chunk)
    splitter.endPart()
  }
}

/** Frees each frame of a backup once the consumer has moved on to a view of the next one (lib/disposable.ts). */
export async function* freeing(views: AsyncIterable<Buffer>, signal: AbortSignal): AsyncGenerator<Buffer> {
  let last: ArrayBufferLike | null = null
  for await (const view of views) {
    signal.throwIfAborted()
    if (last !== null && last !== view.buffer) dispose(disposable(new Uint8Array(last)))
    last = view.buffer
    yield view
  }
}
