import { featureLevels } from '../../../base/feature-levels.ts'
import type { Arena } from '../../../base/lib/arena.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { shortList } from '../../../base/lib/short-list.ts'
import {
  batchHeaderBytes,
  type Envelope,
  encodeEnvelope,
  envelopeBytes,
  writeBatchHeader,
  writeEnvelope,
} from '../../../core/commands/machine/envelope.ts'
import { runsScript } from '../../../core/commands/scripts/run.ts'
import { isBackground } from '../upkeep/background.ts'

export const entryLimits = {
  /** A batch is applied without a pause, so this bounds how long it holds up the loop. */
  batchWritesMax: 64,
  /** The same for a batch with a write that returns stored data, because all its replies are in memory at once. */
  returningWritesMax: 16,
  batchBytesMax: 32 * 1024,
  /** Above this size, an extra copy costs more than a separate buffer. */
  smallBytesMax: 2 * 1024,
} as const

/** An entry and the items whose envelopes it holds, in order. */
export interface WrittenEntry<Item> {
  readonly data: Bytes
  readonly items: Item[]
}

interface Draft<Item> {
  /** Null for an entry in the shared buffer, which is at [from, to) and starts with a batch header. */
  readonly data: Bytes | null
  readonly from: number
  to: number
  readonly items: Item[]
}

/**
 * Encodes one replica's entries for one turn. Consecutive small writes share an entry.
 * Small entries share a buffer: they have the same lifetime, and a separate buffer would cost more than their contents.
 */
export class EntryWriter<Item> {
  private readonly writer = new ByteWriter(spareBytes)
  private readonly drafts: Draft<Item>[] = shortList()
  /** The last entry, if further writes may join it. */
  private open: Draft<Item> | null = null
  private openWritesMax = 0
  private readonly arena: Arena
  private readonly batchBytesMax: number

  constructor(arena: Arena, batchBytesMax: number = entryLimits.batchBytesMax) {
    this.arena = arena
    this.batchBytesMax = Math.min(batchBytesMax, entryLimits.batchBytesMax)
  }

  /** Returns how many bytes the entries grew by, at most `bytesMax`, which must be `envelopeBytes(envelope)`. */
  add(
    envelope: Envelope,
    item: Item,
    bytesMax = envelopeBytes(envelope),
    isAlone = false,
    returnsData = false,
  ): number {
    const { writer } = this
    if (isAlone || bytesMax > entryLimits.smallBytesMax) {
      const data = encodeEnvelope(envelope)
      this.drafts.push({ data, from: 0, to: 0, items: [item] })
      this.open = null
      return data.length
    }
    // Background work is scheduled by entry (background.ts), so it stays alone. So does a script, which may be slow.
    const mayShare =
      (envelope.level ?? 1) >= featureLevels.batches &&
      !isBackground(envelope) &&
      !envelope.operations.some(runsScript)
    const from = writer.written
    const { open } = this
    const writesMax = returnsData ? entryLimits.returningWritesMax : entryLimits.batchWritesMax
    if (mayShare && open !== null && from - open.from + bytesMax <= this.batchBytesMax) {
      writeEnvelope(writer, envelope)
      open.to = writer.written
      this.openWritesMax = Math.min(this.openWritesMax, writesMax)
      if (open.items.push(item) >= this.openWritesMax) this.open = null
      return open.to - from + (open.items.length === 2 ? batchHeaderBytes : 0)
    }
    writeBatchHeader(writer)
    writeEnvelope(writer, envelope)
    const draft = { data: null, from, to: writer.written, items: [item] }
    this.drafts.push(draft)
    this.open = mayShare ? draft : null
    this.openWritesMax = writesMax
    return draft.to - from - batchHeaderBytes
  }

  /** Returns the entries in order. The writer cannot be used afterward. */
  finish(): WrittenEntry<Item>[] {
    const small = this.writer.finish(this.arena)
    return this.drafts.map(({ data, from, to, items }) => ({
      // A write that stayed alone is a plain entry.
      data: data ?? small.subarray(items.length === 1 ? from + batchHeaderBytes : from, to),
      items,
    }))
  }
}

/** Enough for most turns. */
const spareBytes = 4 * 1024
