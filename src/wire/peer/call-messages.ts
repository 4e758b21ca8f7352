/**
 * The messages of Peer.Calls. Each is a roundhouse.v1.Packed that holds many calls or outcomes
 * (commands/machine/call-codec.ts). An outcome carries the ID of its call, so a slow shard does not delay other
 * shards.
 *
 * ```
 *  to the leader     varint id · varint timeout ms · call
 *  from the leader   varint id · outcome
 * ```
 */

import { ByteReader, Malformed } from '../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../base/lib/byte-writer.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { shortList } from '../../base/lib/short-list.ts'
import { varintBytes, writeVarint } from '../../base/lib/varint.ts'
import type { Call } from '../../cluster/node/ports.ts'
import {
  type Outcome,
  readCall,
  readOutcome,
  writeCall,
  writeOutcome,
} from '../../core/commands/machine/call-codec.ts'
import { malformedFrame } from './byte-source.ts'

/** Limit on in-flight calls per stream. It equals the limit on concurrent gRPC calls per connection. */
export const inFlightCallsMax = 1_000
/** No more items are added to a message that has reached this size. */
const fullBytes = 256 * 1024
/** The tag of field 1, length-delimited. */
const packedTag = 0x0a

/** Builds one message. */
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
    const { written } = this.writer
    const message = Buffer.allocUnsafe(1 + varintBytes(written) + written)
    message[0] = packedTag
    this.writer.finishInto(message, writeVarint(message, 1, written))
    return message
  }
}

/** `bytes` is the encoded size of each call. Throws INVALID_ARGUMENT. */
export function decodeCalls(message: Bytes): { id: number; call: Call; bytes: number }[] {
  return decodeAll(message, reader => {
    const from = reader.at
    return { id: reader.varint(), call: readCall(reader, reader.varint()), bytes: reader.at - from }
  })
}

/** Throws INVALID_ARGUMENT. */
export function decodeResponses(message: Bytes): { id: number; outcome: Outcome }[] {
  return decodeAll(message, reader => ({ id: reader.varint(), outcome: readOutcome(reader) }))
}

function decodeAll<Item extends object>(message: Bytes, read: (reader: ByteReader) => Item): Item[] {
  const reader = new ByteReader(message)
  const items: Item[] = shortList()
  try {
    if (reader.byte() !== packedTag || reader.varint() !== reader.remaining) throw new Malformed('no Packed')
    while (!reader.isAtEnd && items.length < inFlightCallsMax) items.push(read(reader))
    reader.end()
    return items
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw malformedFrame(`up to ${inFlightCallsMax} packed calls or outcomes`)
  }
}
