/**
 * Maps a key to a slot and a slot to a shard. Slots are the same as in Redis Cluster (CRC16/XMODEM of the hash tag, mod
 * 16384), so cluster-aware Redis clients can route requests themselves. A shard is a fixed, contiguous range of slots,
 * and the ring decides which nodes hold it. Clients import this file too, so it deals only in bytes.
 */
import { assert } from '../lib/assert.ts'
import type { Bytes } from '../lib/bytes.ts'

export const slotCount = 16384
/** The shard count is a power of two from 1 to this limit. */
export const shardCountMax = 4096

const braceOpen = 0x7b
const braceClose = 0x7d

/** Lookup table for CRC16/XMODEM: polynomial 0x1021, no reflection, initial value 0. */
const crcTable = Uint16Array.from({ length: 256 }, (_, byte) => {
  let crc = byte << 8
  for (let bit = 0; bit < 8; bit++) crc = crc & 0x8000 ? (crc << 1) ^ 0x1021 : crc << 1
  return crc
})

const crcStep = (crc: number, byte: number) => ((crc << 8) & 0xffff) ^ crcTable[(crc >>> 8) ^ byte]!

function crc16(bytes: Bytes, from: number, to: number): number {
  let crc = 0
  for (let i = from; i < to; i++) crc = crcStep(crc, bytes[i]!)
  return crc
}

/**
 * Returns a view of the part of `key` that is hashed. That is the text between the first `{` and the next `}` if it is
 * not empty, and otherwise the whole key.
 */
export function hashTag(key: Bytes): Bytes {
  const open = find(key, braceOpen, 0)
  const close = find(key, braceClose, open + 1)
  return isTag(key, open, close) ? key.subarray(open + 1, close) : key
}

/** Returns the key's length if the byte is not found. Keys are short, so this beats the native call of `indexOf`. */
function find(key: Bytes, byte: number, from: number): number {
  let at = from
  while (at < key.length && key[at] !== byte) at++
  return at
}

const isTag = (key: Bytes, open: number, close: number) => close < key.length && close > open + 1

/** Returns the slot of `key`, from 0 to 16383. */
export function slotOf(key: Bytes): number {
  let crc = 0
  for (let i = 0, { length } = key; i < length; i++) {
    const byte = key[i]!
    // Most keys have no hash tag, so one pass is enough.
    if (byte === braceOpen) return slotOfBraced(key, i)
    crc = crcStep(crc, byte)
  }
  return crc & (slotCount - 1)
}

function slotOfBraced(key: Bytes, open: number): number {
  const close = find(key, braceClose, open + 1)
  const crc = isTag(key, open, close) ? crc16(key, open + 1, close) : crc16(key, 0, key.length)
  return crc & (slotCount - 1)
}

let tags: readonly string[] | null = null

/** Returns a short hash tag that maps a key to `slot`. */
export function tagOfSlot(slot: number): string {
  if (tags === null) {
    const found = new Array<string>(slotCount)
    for (let number = 0, left = slotCount; left > 0; number++) {
      const tag = number.toString(36)
      let crc = 0
      for (let i = 0; i < tag.length; i++) crc = crcStep(crc, tag.charCodeAt(i))
      const its = crc & (slotCount - 1)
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
  assert(isShardCount(count), () => `shard count ${count} is not a power of two from 1 to ${shardCountMax}`)
}

/**
 * How the slots are divided into shards. A shard number is valid only for the shard count from which it was computed, so code that computes
 * a shard number takes the count and the shard epoch together.
 */
export interface Sharding {
  readonly shardCount: number
  /** How often the shards have doubled. Stored data and the API call it `doublings`. */
  readonly shardEpoch: number
}

/** Reads the sharding from a status, a map or a stored record. */
export function shardingOf(from: {
  readonly shardCount: number
  readonly doublings?: number | undefined
}): Sharding {
  return { shardCount: from.shardCount, shardEpoch: from.doublings ?? 0 }
}

/** The sharding of a database other than 0, whose keys are never divided. */
export const oneShard: Sharding = { shardCount: 1, shardEpoch: 0 }

/** Returns the shard that holds `slot`, from 0 to `shardCount` - 1. */
export function shardOfSlot(slot: number, shardCount: number): number {
  assertShardCount(shardCount)
  assert(
    Number.isInteger(slot) && slot >= 0 && slot < slotCount,
    () => `slot ${slot} is outside 0 … ${slotCount - 1}`,
  )
  return Math.floor(slot / (slotCount / shardCount))
}

/** Returns the shards that `shards` have become after the given number of doublings. */
export function descendantsOf(shards: Iterable<number>, doublings: number): number[] {
  return [...shards].flatMap(shard =>
    Array.from({ length: 2 ** doublings }, (_, i) => (shard << doublings) + i),
  )
}

/** Returns a map in which each descendant of a shard has that shard's value. */
export function inherited<Value>(byShard: ReadonlyMap<number, Value>, doublings: number): Map<number, Value> {
  return new Map(
    [...byShard].flatMap(([shard, value]) =>
      descendantsOf([shard], doublings).map(each => [each, value] as const),
    ),
  )
}

/** Returns the half-open range of slots in `shard`. */
export function slotsOfShard(shard: number, shardCount: number): { from: number; to: number } {
  assertShardCount(shardCount)
  assert(Number.isInteger(shard) && shard >= 0 && shard < shardCount, `shard ${shard} of ${shardCount}`)
  const width = slotCount / shardCount
  return { from: shard * width, to: (shard + 1) * width }
}
