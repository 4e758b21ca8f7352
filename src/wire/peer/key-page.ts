/** Encodes a page of KEY.LIST as a CommandResponse. The generated encoder would take longer than reading the page does. */
import { isUtf8 } from 'node:buffer'
import type { Bytes } from '../../base/lib/bytes.ts'
import { varintBytes } from '../../base/lib/varint.ts'
import type { ListItem } from '../../core/commands/command.ts'
import { ByteSink } from './byte-sink.ts'
import { lengthDelimited, varint } from './byte-source.ts'

const tags = {
  list: (5 << 3) | lengthDelimited,
  item: (1 << 3) | lengthDelimited,
  key: (1 << 3) | lengthDelimited,
  value: (2 << 3) | lengthDelimited,
  // These take two bytes.
  keyBytes: (16 << 3) | lengthDelimited,
  type: (17 << 3) | lengthDelimited,
  revision: (18 << 3) | varint,
  expiresAtMs: (19 << 3) | varint,
} as const

const sized = (length: number) => varintBytes(length) + length

function isText(key: Bytes): boolean {
  for (let i = 0; i < key.length; i++) if (key[i]! >= 0x80) return isUtf8(key)
  return true
}

function bytesOf({ key, value, facts }: ListItem): number {
  const { type, revision, expiresAtMs } = facts!
  const ofKey = (isText(key!) ? 1 : 2) + sized(key!.length)
  const ofFacts =
    4 + sized(type.length) + varintBytes(revision) + (expiresAtMs === null ? 0 : 2 + varintBytes(expiresAtMs))
  return ofKey + (value === undefined ? 0 : 1 + sized(value.length)) + ofFacts
}

/** `rest` is the encoded response without its list. */
export function encodeKeyPage(items: readonly ListItem[], rest: Bytes): Buffer {
  const sizes = items.map(bytesOf)
  const listBytes = sizes.reduce((sum, size) => sum + 1 + sized(size), 0)
  const sink = new ByteSink(1 + sized(listBytes) + rest.length)
  const field = (tag: number, bytes: Bytes) => {
    sink.varint(tag)
    sink.bytes(bytes)
  }
  sink.tagged(tags.list, listBytes)
  for (let i = 0; i < items.length; i++) {
    const { key, value, facts } = items[i]!
    const { type, revision, expiresAtMs } = facts!
    sink.tagged(tags.item, sizes[i]!)
    const isKeyText = isText(key!)
    if (isKeyText) field(tags.key, key!)
    if (value !== undefined) field(tags.value, value)
    if (!isKeyText) field(tags.keyBytes, key!)
    sink.varint(tags.type)
    sink.byte(type.length)
    for (let at = 0; at < type.length; at++) sink.byte(type.charCodeAt(at))
    sink.varint(tags.revision)
    sink.varint(revision)
    if (expiresAtMs === null) continue
    sink.varint(tags.expiresAtMs)
    sink.varint(expiresAtMs)
  }
  for (const byte of rest) sink.byte(byte)
  return sink.finish()
}
