import { type ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import type { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { indexIn } from '../../../base/lib/short-list.ts'
import { Slices } from '../../../base/lib/slices.ts'
import type { ListItem, Reply } from '../command.ts'
import { readNested, writeNested } from '../redis/nested.ts'
import { countOf } from '../shared/integer.ts'
import { done } from '../shared/replies.ts'
import { SlicedList } from '../shared/sliced-list.ts'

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
/** A longer list is decoded without an object per item, which would block the main thread for a second per million. */
const objectItemsMax = 1_000
/** By the flags of the items. */
const holdings = [null, 'keys', 'values', 'both'] as const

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
      writer.varint(reply.items.length)
      for (const { key, value } of reply.items) {
        writer.byte((key === undefined ? 0 : 1) | (value === undefined ? 0 : 2))
        if (key !== undefined) writer.sized(key)
        if (value !== undefined) writer.sized(value)
      }
  }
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
      const sliced = cursor === undefined && count > objectItemsMax ? readSliced(reader, count) : null
      if (sliced !== null) return sliced
      const items: ListItem[] = []
      for (let left = count; left > 0; left--) {
        const flags = readFlags(reader, 3)
        if (flags === 3) items.push({ key: reader.sized(), value: reader.sized() })
        else if (flags === 2) items.push({ value: reader.sized() })
        else items.push(flags === 1 ? { key: reader.sized() } : {})
      }
      return cursor === undefined ? { kind, items } : { kind, items, cursor }
    }
  }
}

/** Returns null and consumes nothing unless all items have the same parts. */
function readSliced(reader: ByteReader, count: number): SlicedList | null {
  const { bytes, at: start } = reader
  const flags = bytes[start] ?? 0
  const holds = holdings[flags]
  if (holds == null) return null
  const slices = new Slices(count)
  for (let left = count; left > 0; left--) {
    if (reader.byte() !== flags) {
      reader.reset(bytes, start)
      return null
    }
    for (let parts = holds === 'both' ? 2 : 1; parts > 0; parts--) {
      const length = reader.varint()
      reader.skip(length)
      slices.add(bytes, reader.at - length, reader.at)
    }
  }
  return new SlicedList(slices, holds)
}

function readFlags(reader: ByteReader, known: number): number {
  const flags = reader.byte()
  if ((flags & ~known) !== 0) throw new Malformed(`flags ${flags}`)
  return flags
}
