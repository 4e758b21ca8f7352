/** The items of a list reply as bytes. machine/reply-codec.ts has the format. */
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { Slices } from '../../../base/lib/slices.ts'
import type { ListItem, Reply } from '../command.ts'
import { replyPageLimits } from '../redis/value.ts'
import { SlicedList } from './sliced-list.ts'

export type ListReply = Reply & { readonly kind: 'list' }

const flagKey = 1
const flagValue = 2
/** By the flags of the items. */
const holdings = [null, 'keys', 'values', 'both'] as const

/**
 * A long list reply that stays as another thread or node has encoded it. A protocol converts it a page at a time (pages.ts).
 * Any other caller gets `items`, which takes about a second per million.
 */
export class EncodedList {
  readonly kind = 'list'
  readonly encoded: Bytes
  readonly count: number
  /** The total length of its keys and values. */
  readonly bytes: number
  private created: ListItem[] | null = null

  constructor(encoded: Bytes, count: number, bytes: number) {
    this.encoded = encoded
    this.count = count
    this.bytes = bytes
  }

  /** Checks the items without decoding them. Throws Malformed. */
  static read(reader: ByteReader, count: number): EncodedList {
    const { bytes: input, at: from } = reader
    let at = from
    let bytes = 0
    // This cannot pause and is rarely compiled, so a valid item with short parts takes no call.
    for (let left = count; left > 0; left--) {
      const flags = input[at++]
      if (flags === undefined || flags > (flagKey | flagValue)) throw new Malformed(`flags ${flags}`)
      for (let parts = (flags + 1) >> 1; parts > 0; parts--) {
        let length = input[at] ?? 0x80
        if (length < 0x80) at += 1 + length
        else {
          reader.rewind(at)
          length = reader.skipSized()
          at = reader.at
        }
        bytes += length
      }
    }
    reader.rewind(from)
    reader.skip(at - from)
    return new EncodedList(input.subarray(from, at), count, bytes)
  }

  get items(): readonly ListItem[] {
    this.created ??= readItems(new ByteReader(this.encoded), this.count)
    return this.created
  }

  *pages(): Generator<ListReply> {
    const reader = new ByteReader(this.encoded)
    while (!reader.isAtEnd) yield readSlicedPage(reader) ?? readPage(reader)
  }
}

/** Joins lists. It keeps no object per item, because the garbage collector would stop the thread to move them all. */
export class ListBuilder {
  private readonly writer = new ByteWriter()
  private count = 0
  private bytes = 0

  add(list: ListReply): void {
    writeItems(this.writer, list)
    this.count += itemCountOf(list)
    this.bytes += itemBytesOf(list)
  }

  finish(): ListReply {
    const list = new EncodedList(this.writer.finish(), this.count, this.bytes)
    return this.count > replyPageLimits.itemsMax ? list : { kind: 'list', items: list.items }
  }
}

/** The number of items, without creating them. */
export function itemCountOf(reply: ListReply): number {
  return reply instanceof SlicedList || reply instanceof EncodedList ? reply.count : reply.items.length
}

/** The total length of the keys and values, without creating the items. */
export function itemBytesOf(reply: ListReply): number {
  if (reply instanceof SlicedList) return reply.slices.bytes
  if (reply instanceof EncodedList) return reply.bytes
  let bytes = 0
  for (const { key, value } of reply.items) bytes += (key?.length ?? 0) + (value?.length ?? 0)
  return bytes
}

export function writeItems(writer: ByteWriter, reply: ListReply): void {
  if (reply instanceof EncodedList) writer.raw(reply.encoded)
  else if (reply instanceof SlicedList) writeSliced(writer, reply)
  else
    for (const { key, value } of reply.items) {
      writer.byte((key === undefined ? 0 : flagKey) | (value === undefined ? 0 : flagValue))
      if (key !== undefined) writer.sized(key)
      if (value !== undefined) writer.sized(value)
    }
}

function writeSliced(writer: ByteWriter, { slices, holds }: SlicedList): void {
  const flags = holdings.indexOf(holds)
  for (let i = 0; i < slices.length; i++) {
    if (holds !== 'both' || i % 2 === 0) writer.byte(flags)
    writer.sizedRange(slices.source(i), slices.from(i), slices.to(i))
  }
}

/** Throws Malformed. */
export function readItems(reader: ByteReader, count: number): ListItem[] {
  const items: ListItem[] = []
  while (items.length < count) items.push(readItem(reader))
  return items
}

function readItem(reader: ByteReader): ListItem {
  const flags = readItemFlags(reader)
  if (flags === (flagKey | flagValue)) return { key: reader.sized(), value: reader.sized() }
  if (flags === flagValue) return { value: reader.sized() }
  return flags === flagKey ? { key: reader.sized() } : {}
}

function readItemFlags(reader: ByteReader): number {
  const flags = reader.byte()
  if (flags > (flagKey | flagValue)) throw new Malformed(`flags ${flags}`)
  return flags
}

const hasSpace = (reader: ByteReader, start: number, count: number) =>
  !reader.isAtEnd && count < replyPageLimits.itemsMax && reader.at - start < replyPageLimits.bytesMax

function readPage(reader: ByteReader): ListReply {
  const start = reader.at
  const items: ListItem[] = []
  while (hasSpace(reader, start, items.length)) items.push(readItem(reader))
  return { kind: 'list', items }
}

/** Returns null and consumes nothing unless all items of the page have the same parts. */
function readSlicedPage(reader: ByteReader): SlicedList | null {
  const { bytes, at: start } = reader
  const flags = bytes[start]!
  const holds = holdings[flags]
  if (holds == null) return null
  const parts = holds === 'both' ? 2 : 1
  const slices = new Slices(parts * replyPageLimits.itemsMax)
  for (let count = 0; hasSpace(reader, start, count); count++) {
    if (reader.byte() !== flags) {
      reader.rewind(start)
      return null
    }
    for (let left = parts; left > 0; left--) {
      const length = reader.skipSized()
      slices.add(bytes, reader.at - length, reader.at)
    }
  }
  return new SlicedList(slices, holds)
}
