/**
 * The messages of Peer.Calls. Each is a roundhouse.v1.Packed with any number of calls, or of outcomes
 * (commands/machine/packed-calls.ts). An outcome names its call, so a slow shard holds up no other.
 *
 * ```
 *  to the leader   varint id · varint time-out ms · call
 *  back            varint id · outcome
 * ```
 */
import {
  type Outcome,
  readCall,
  readOutcome,
  writeCall,
  writeOutcome,
} from '../commands/machine/packed-calls.ts'
import { ByteReader, Malformed } from '../lib/byte-reader.ts'
import { ByteWriter } from '../lib/byte-writer.ts'
import type { Bytes } from '../lib/bytes.ts'
import { varintBytes } from '../lib/varint.ts'
import type { Call } from '../node/ports.ts'
import { ByteSink } from './byte-sink.ts'
import { malformedFrame } from './byte-source.ts'

/** Sent and not answered on one stream: as many as a connection may have calls of gRPC. */
export const unansweredMax = 1_000
/** A message that has so much takes nothing more. */
const fullBytes = 256 * 1024
/** Field 1, with a length. */
const packedTag = 0x0a

/** One message in the making. */
export class PackedWriter {
  private readonly writer = new ByteWriter()

  get bytes(): number {
    return this.writer.written
  }

  get isFull(): boolean {
    return this.bytes >= fullBytes
  }

  call(id: number, timeoutMs: number, call: Call): void {
    this.writer.varint(id)
    this.writer.varint(Math.max(1, Math.floor(timeoutMs)))
    writeCall(this.writer, call)
  }

  outcome(id: number, outcome: Outcome): void {
    this.writer.varint(id)
    writeOutcome(this.writer, outcome)
  }

  finish(): Buffer {
    const packed = this.writer.finish()
    const sink = new ByteSink(1 + varintBytes(packed.length) + packed.length)
    sink.byte(packedTag)
    sink.bytes(packed)
    return sink.finish()
  }
}

/** `bytes`: what each took of the message. Throws INVALID_ARGUMENT. */
export function decodeCalls(message: Bytes): { id: number; call: Call; bytes: number }[] {
  return decodeAll(message, reader => {
    const from = reader.at
    return { id: reader.varint(), call: readCall(reader, reader.varint()), bytes: reader.at - from }
  })
}

/** Throws INVALID_ARGUMENT. */
export function decodeAnswers(message: Bytes): { id: number; outcome: Outcome }[] {
  return decodeAll(message, reader => ({ id: reader.varint(), outcome: readOutcome(reader) }))
}

function decodeAll<Item>(message: Bytes, read: (reader: ByteReader) => Item): Item[] {
  const reader = new ByteReader(message)
  const items: Item[] = []
  try {
    if (reader.byte() !== packedTag || reader.varint() !== reader.remaining) throw new Malformed('no Packed')
    while (!reader.isAtEnd && items.length < unansweredMax) items.push(read(reader))
    reader.end()
    return items
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw malformedFrame(`up to ${unansweredMax} packed calls or outcomes`)
  }
}
