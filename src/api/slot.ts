/**
 * Where a key lives, first half: key → slot → shard. A slot is Redis Cluster's (CRC16/XMODEM of the hash tag, mod
 * 16384), so that a cluster-aware Redis client finds the place by itself. A shard is a contiguous range of slots, for
 * ever; which nodes hold it is the ring's business. Clients import this file too: it knows nothing but bytes.
 */
import { assert } from '../lib/assert.ts'
import type { Bytes } from '../lib/bytes.ts'

export const slotCount = 16384
/** Shard counts are powers of two from 1 to here. */
export const shardCountMax = 4096

const braceOpen = 0x7b
const braceClose = 0x7d

/** CRC16/XMODEM: polynomial 0x1021, no reflection, starting at 0. One entry a byte value. */
const crcTable = Uint16Array.from({ length: 256 }, (_, byte) => {
  let crc = byte << 8
  for (let bit = 0; bit < 8; bit++) crc = crc & 0x8000 ? (crc << 1) ^ 0x1021 : crc << 1
  return crc
})

function crc16(bytes: Bytes, from: number, to: number): number {
  let crc = 0
  for (let i = from; i < to; i++) crc = ((crc << 8) & 0xffff) ^ crcTable[(crc >>> 8) ^ bytes[i]!]!
  return crc
}

/**
 * The part of `key` that is hashed: what stands between the first `{` and the first `}` after it if that is not empty,
 * else the whole key. A view, not a copy.
 */
export function hashTag(key: Bytes): Bytes {
  const open = find(key, braceOpen, 0)
  const close = find(key, braceClose, open + 1)
  return isTag(key, open, close) ? key.subarray(open + 1, close) : key
}

/** The length where there is none. Keys are short, and a Buffer's `indexOf` is a native call. */
function find(key: Bytes, byte: number, from: number): number {
  let at = from
  while (at < key.length && key[at] !== byte) at++
  return at
}

const isTag = (key: Bytes, open: number, close: number) => close < key.length && close > open + 1

/** The slot of `key`: 0 … 16383. */
export function slotOf(key: Bytes): number {
  const open = find(key, braceOpen, 0)
  const close = find(key, braceClose, open + 1)
  const crc = isTag(key, open, close) ? crc16(key, open + 1, close) : crc16(key, 0, key.length)
  return crc & (slotCount - 1)
}

let tags: readonly string[] | null = null

/** A short text that hashes to `slot`: as a key's hash tag it sends the key there. */
export function tagOfSlot(slot: number): string {
  if (tags === null) {
    const found = new Array<string>(slotCount)
    for (let number = 0, left = slotCount; left > 0; number++) {
      const tag = number.toString(36)
      const its = slotOf(Uint8Array.from(tag, character => character.charCodeAt(0)))
      if (found[its] !== undefined) continue
      found[its] = tag
      left--
    }
    tags = found
  }
  return tags[slot]!
}

export function isShardCount(count: number): boolean {
  return Number.isInteger(count) && count >= 1 && count <= shardCountMax && (count & (count - 1)) === 0
}

function assertShardCount(count: number): void {
  assert(isShardCount(count), () => `shard count ${count} is no power of two from 1 to ${shardCountMax}`)
}

/** The shard that holds `slot`: 0 … shardCount - 1. */
export function shardOfSlot(slot: number, shardCount: number): number {
  assertShardCount(shardCount)
  assert(
    Number.isInteger(slot) && slot >= 0 && slot < slotCount,
    () => `slot ${slot} is outside 0 … ${slotCount - 1}`,
  )
  return Math.floor(slot / (slotCount / shardCount))
}

/** The slots of `shard`, half-open. */
export function slotsOfShard(shard: number, shardCount: number): { from: number; to: number } {
  assertShardCount(shardCount)
  assert(Number.isInteger(shard) && shard >= 0 && shard < shardCount, `shard ${shard} of ${shardCount}`)
  const width = slotCount / shardCount
  return { from: shard * width, to: (shard + 1) * width }
}
