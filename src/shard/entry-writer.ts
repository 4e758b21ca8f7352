import { type Envelope, encodeEnvelope, envelopeBytes, writeEnvelope } from '../commands/machine/envelope.ts'
import type { Arena } from '../lib/arena.ts'
import { ByteWriter } from '../lib/byte-writer.ts'
import type { Bytes } from '../lib/bytes.ts'

/**
 * Encodes one replica's entries for one turn. Small entries share a buffer: they have the same lifetime, and a separate
 * buffer would cost more than their contents.
 */
export class EntryWriter {
  private readonly writer = new ByteWriter(spareBytes)
  /** The end offset of each small entry, or the buffer of a large one. */
  private readonly made: (number | Bytes)[] = []
  private readonly arena: Arena

  constructor(arena: Arena) {
    this.arena = arena
  }

  /** Returns the entry's size in bytes. */
  add(envelope: Envelope): number {
    if (envelopeBytes(envelope) > smallBytesMax) {
      const entry = encodeEnvelope(envelope)
      this.made.push(entry)
      return entry.length
    }
    const from = this.writer.written
    writeEnvelope(this.writer, envelope)
    this.made.push(this.writer.written)
    return this.writer.written - from
  }

  /** Returns the entries in order. The writer cannot be used afterward. */
  finish(): Bytes[] {
    const small = this.writer.finish(this.arena)
    if (this.made.length === 1 && typeof this.made[0] === 'number') return [small]
    let from = 0
    return this.made.map(made => {
      if (typeof made !== 'number') return made
      const entry = small.subarray(from, made)
      from = made
      return entry
    })
  }
}

/** Enough for most turns. */
const spareBytes = 4 * 1024
/** Above this size, an extra copy costs more than a separate buffer. */
const smallBytesMax = 2 * 1024
