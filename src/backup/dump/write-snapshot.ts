/** Writes a shard's copy into a physical backup (format/snapshot-file.ts) as it arrives from the node. */

import type { Bytes } from '../../base/lib/bytes.ts'
import {
  damagedPart,
  downloadPart,
  noPrefix,
  type Prefix,
  type Source,
} from '../../base/transfer/download.ts'
import type { Part } from '../../base/transfer/parts.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import { isRowsPart } from '../../storage/state/snapshots/snapshot-format.ts'
import { takeOver } from '../format/checks.ts'
import { FrameEncoder, frameBytesMax } from '../format/frames.ts'
import { type PartEntry, type PieceEntry, type ShardEntry, shardName } from '../format/manifest.ts'
import { type FileEntry, type NewFile, writeNewFile } from '../format/new-file.ts'
import type { Storage } from '../objects/storage.ts'
import type { Pace } from './pace.ts'
import { type CopyOfShard, type ReadCopy, sourceOf } from './pull.ts'
import { FactRows } from './shard-facts.ts'

/** A shorter end of a record file stays in the shard's file until it has grown, so that pieces do not become many. */
const pieceBytesMin = 256 * 1024

export interface SnapshotRun {
  readonly storage: Storage
  readonly signal: AbortSignal
  readonly pace: Pace
  readonly read: ReadCopy
  /** The same shard in an earlier backup. */
  readonly earlier: { readonly storage: Storage; readonly parts: readonly PartEntry[] } | null
  /** Called with the size of what was taken from the earlier backup instead of read. */
  readonly onReused: (bytes: number) => void
  /** Called with the rows that shard-facts.ts collects, before any record file is read. */
  readonly checkFacts: (rows: RowStore) => void
  /** Called with the length of the shard's file once the copy is no longer needed. */
  readonly onRead?: (fileBytes: number) => Promise<void>
}

export interface WrittenSnapshot extends FileEntry, Required<Pick<ShardEntry, 'snapshot'>> {
  readonly facts: RowStore
}

/** Throws CORRUPT if a part does not arrive as the node has described it. */
export async function writeSnapshot(
  shard: number,
  copy: CopyOfShard,
  run: SnapshotRun,
): Promise<WrittenSnapshot> {
  const writer = new PartWriter(shard, copy, run)
  const entries = new Map<Part, PartEntry>()
  let facts!: RowStore
  const fill = async (out: NewFile) => {
    const rows = new FactRows(`the copy of shard ${shard} on ${copy.node}`)
    for (const part of copy.parts.filter(({ name }) => isRowsPart(name)))
      entries.set(part, await writer.writeRows(part, out, rows))
    facts = rows.end()
    run.checkFacts(facts)
    for (const part of copy.parts)
      if (!entries.has(part)) entries.set(part, await writer.writeRecords(part, out))
    await run.onRead?.(out.bytes)
  }
  const bytes = copy.parts.reduce(
    (sum, part) => sum + (isRowsPart(part.name) ? part.bytes : Math.min(part.bytes, pieceBytesMin)),
    0,
  )
  const file = await writeNewFile(run.storage, `shard-${shardName(shard)}.blocks`, fill, bytes)
  return { ...file, snapshot: { term: copy.term, parts: copy.parts.map(part => entries.get(part)!) }, facts }
}

class PartWriter {
  private readonly shard: number
  private readonly source: Source
  private readonly run: SnapshotRun
  private readonly earlierPieces: ReadonlyMap<string, readonly PieceEntry[]>

  constructor(shard: number, copy: CopyOfShard, run: SnapshotRun) {
    this.shard = shard
    this.source = { ...sourceOf(shard, copy, run.read), checkWanted: () => run.signal.throwIfAborted() }
    this.run = run
    this.earlierPieces = new Map(run.earlier?.parts.map(({ name, pieces = [] }) => [name, pieces]))
  }

  async writeRows(part: Part, out: NewFile, rows: FactRows): Promise<PartEntry> {
    const at = out.bytes
    if (!(await this.writeRest(part, noPrefix, out, chunk => rows.add(chunk))))
      throw damagedPart(this.source, part.name)
    rows.endPart()
    return { ...part, at }
  }

  /**
   * Only the CRC of the whole part shows that the earlier pieces still belong to it. They do not if another node leads the
   * shard now, because each replica salts its files, or if `recover --unsafe` has lost records.
   */
  async writeRecords(part: Part, out: NewFile): Promise<PartEntry> {
    const linked = await this.linkPieces(part)
    const entry =
      (await this.complete(part, linked, out)) ??
      (linked.length > 0 ? await this.redo(part, linked, out) : null)
    if (entry === null) throw damagedPart(this.source, part.name)
    return entry
  }

  private async redo(part: Part, linked: readonly PieceEntry[], out: NewFile): Promise<PartEntry | null> {
    this.run.onReused(-part.bytes)
    await this.run.storage.remove(linked.map(({ file }) => file))
    return await this.complete(part, [], out)
  }

  private async linkPieces({ name, bytes }: Part): Promise<PieceEntry[]> {
    const { earlier, storage, signal, pace, onReused } = this.run
    const linked: PieceEntry[] = []
    for (const piece of this.earlierPieces.get(name) ?? []) {
      if (piece.end > bytes || !(await takeOver(earlier!.storage, piece, storage, signal))) break
      onReused(piece.end - (linked.at(-1)?.end ?? 0))
      linked.push(piece)
      await pace(0)
    }
    return linked
  }

  /** Writes what follows the pieces. Returns null if the CRC of the whole differs. */
  private async complete(part: Part, pieces: readonly PieceEntry[], out: NewFile): Promise<PartEntry | null> {
    const before = pieces.at(-1) ?? noPrefix
    const at = out.bytes
    if (part.bytes - before.end < pieceBytesMin) {
      // If the CRC differs, the frame stays in the shard's file, and no part refers to it.
      const isIntact = await this.writeRest(part, before, out)
      return isIntact ? { ...part, at, ...(pieces.length === 0 ? {} : { pieces }) } : null
    }
    const numbers = [shardName(this.shard), ...(part.name.match(/\d+/g) ?? []), before.end]
    let isIntact = false
    const file = await writeNewFile(this.run.storage, `records-${numbers.join('-')}.blocks`, async own => {
      isIntact = await this.writeRest(part, before, own)
    })
    return isIntact ? { ...part, at, pieces: [...pieces, { ...file, end: part.bytes, crc: part.crc }] } : null
  }

  /** Returns whether the CRC of the whole part is right. */
  private writeRest(
    part: Part,
    before: Prefix,
    out: NewFile,
    visit?: (chunk: Bytes) => void,
  ): Promise<boolean> {
    const frames = new FrameEncoder()
    const write = async (chunk: Bytes, _: number, crc: number) => {
      const startedMs = performance.now()
      visit?.(chunk)
      await out.write(...(await frames.encode(chunk, crc)))
      await this.run.pace(performance.now() - startedMs)
    }
    return downloadPart(this.source, part, frameBytesMax, write, before)
  }
}
