import { type ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import type { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { indexIn } from '../../../base/lib/short-list.ts'
import type { Reply } from '../command.ts'
import { readNested, writeNested } from '../redis/nested.ts'
import { replyPageLimits } from '../redis/value.ts'
import { EncodedList, itemBytesOf, itemCountOf, readItems, writeItems } from '../shared/encoded-list.ts'
import { countOf } from '../shared/integer.ts'
import { done } from '../shared/replies.ts'

/**
 * Replies as bytes, for a session's rows and for other nodes.
 *
 * ```
 *  kind 1 byte, then
 *    0 nil
 *    1 value     varint length, bytes
 *    2 success   flags 1 byte (bit 0: the outcome, bit 1: an integer follows) [varint]
 *    3 count     int64, big-endian
 *    4 list      flags 1 byte (bit 0: a cursor follows) [sized cursor] varint count, each:
 *                  flags 1 byte (bit 0: key, bit 1: value) [sized key] [sized value]
 *    5 nested    see redis/nested.ts
 * ```
 */
const kinds = ['nil', 'value', 'success', 'count', 'list', 'nested'] as const

export function writeReply(writer: ByteWriter, reply: Reply): void {
  writer.byte(indexIn(kinds, reply.kind))
  switch (reply.kind) {
    case 'nil':
      return
    case 'value':
      writer.sized(reply.value)
      return
    case 'success':
      writer.byte((reply.success ? 1 : 0) | (reply.integer === undefined ? 0 : 2))
      if (reply.integer !== undefined) writer.varint(reply.integer)
      return
    case 'count':
      writer.int64(BigInt(reply.count))
      return
    case 'nested':
      writeNested(writer, reply.value)
      return
    case 'list':
      writer.byte(reply.cursor === undefined ? 0 : 1)
      if (reply.cursor !== undefined) writer.sized(reply.cursor)
      writer.varint(itemCountOf(reply))
      writeItems(writer, reply)
  }
}

/** The keys and values of a list or a value, without their framing. It is 0 for other replies. */
export function leastBytesOf(reply: Reply): number {
  return reply.kind === 'list' ? itemBytesOf(reply) : reply.kind === 'value' ? reply.value.length : 0
}

export function readReply(reader: ByteReader): Reply {
  const byte = reader.byte()
  const kind = kinds[byte]
  if (kind === undefined) throw new Malformed(`reply of kind ${byte}`)
  switch (kind) {
    case 'nil':
      return { kind }
    case 'value':
      return { kind, value: reader.sized() }
    case 'success': {
      const flags = readFlags(reader, 3)
      if (flags === 1) return done
      const success = (flags & 1) !== 0
      return (flags & 2) === 0 ? { kind, success } : { kind, success, integer: reader.varint() }
    }
    case 'count':
      return { kind, count: countOf(reader.int64()) }
    case 'nested':
      return { kind, value: readNested(reader) }
    case 'list': {
      const cursor = readFlags(reader, 1) === 0 ? undefined : reader.sized()
      const count = reader.varint()
      if (cursor !== undefined) return { kind, items: readItems(reader, count), cursor }
      return count > replyPageLimits.itemsMax
        ? EncodedList.read(reader, count)
        : { kind, items: readItems(reader, count) }
    }
  }
}

function readFlags(reader: ByteReader, known: number): number {
  const flags = reader.byte()
  if ((flags & ~known) !== 0) throw new Malformed(`flags ${flags}`)
  return flags
}
