import { RoundhouseError } from '../../errors.ts'
import { decodeGroup, groupKeys } from '../../keyspace/groups/rows.ts'
import { databasePrefix } from '../../keyspace/rows/database-rows.ts'
import { databaseAt, isImageRow, namespaceAt } from '../../keyspace/rows/image.ts'
import { MemoryRows } from '../../keyspace/rows/memory-rows.ts'
import {
  decodeHeader,
  dueKey,
  emptyRow,
  hasExpiryAt,
  parseDueKey,
  prefixes,
  readNumber,
} from '../../keyspace/rows/rows.ts'
import {
  decodePartition,
  type Partition,
  type PartitionId,
  partitionIdOf,
  partitionRow,
} from '../../keyspace/streams/partitions.ts'
import { inStream, streamOfTimesRow } from '../../keyspace/streams/producer-times.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { headBytes, packedBytes, packRow } from '../../storage/state/row-codec.ts'
import { clockOf } from '../dump/dump.ts'

const codeOf = (prefix: string) => prefix.charCodeAt(0)
const headerCode = codeOf(prefixes.header)
const dueCode = codeOf(prefixes.due)
const nodeCode = codeOf(prefixes.node)
const partitionCode = codeOf(prefixes.partition)
/** The first characters of the rows from which `dump` lists fences and consumer groups. */
const notedPrefixes = [prefixes.clock, prefixes.fence, groupKeys.groups, groupKeys.kafkaGroup('')]
const notedCodes = notedPrefixes.map(codeOf)

/**
 * Turns the rows of a shard, in key order, into those of an image (keyspace/rows/image.ts). Most rows pass unchanged and
 * undecoded. It drops the rows that belong to the old shard, expired keys and deleted streams, and renumbers the other streams.
 * The elements of what it drops have passed already, so it marks them as garbage.
 */
export class ImageFilter {
  keys = 0
  /** The keys that have expired since the backup. */
  expired = 0
  /** With their old stream IDs. */
  readonly partitions: (PartitionId & Partition)[] = []
  /** The system rows, fences and consumer groups. */
  readonly noted = new MemoryRows()
  /** The generations of the groups' offsets. */
  readonly groups = new Set<string>()
  private readonly streamIds: ReadonlyMap<number, number>
  private readonly nowMs: number
  private patch: Bytes[] = []

  /** `streamIds` maps old IDs to new ones. `nowMs` is the time of the new cluster. */
  constructor(streamIds: ReadonlyMap<number, number>, nowMs: number) {
    this.streamIds = streamIds
    this.nowMs = nowMs
  }

  /** Returns views of the block's rows that stay, and the rows for the image's patch. Throws CORRUPT. */
  add(block: Buffer): { readonly rows: readonly Bytes[]; readonly patch: readonly Bytes[] } {
    const rows: Bytes[] = []
    let from = 0
    for (let at = 0; at < block.length; ) {
      const keyAt = at + headBytes
      const keyEnd = keyAt > block.length ? keyAt : keyAt + block.readUInt32LE(at)
      const end = keyEnd > block.length ? keyEnd : keyEnd + 4 + block.readUInt32LE(at + 4)
      if (end > block.length)
        throw new RoundhouseError('CORRUPT', { where: 'a backup', what: 'truncated row' })
      if (!this.keeps(block, keyAt, keyEnd, end)) {
        if (at > from) rows.push(block.subarray(from, at))
        from = end
      }
      at = end
    }
    if (from < block.length) rows.push(block.subarray(from))
    const { patch } = this
    this.patch = []
    return { rows, patch }
  }

  private keeps(block: Buffer, keyAt: number, keyEnd: number, end: number): boolean {
    const at = namespaceAt(block, keyAt)
    const code = block[at]!
    const valueAt = keyEnd + 4
    if (code === headerCode) {
      const isLive = !hasExpiryAt(block, valueAt) || !this.dropIfExpired(block, keyAt, keyEnd, end)
      if (isLive) this.keys++
      return isLive
    }
    const isAllowed = isImageRow(block, keyAt, keyEnd)
    if (isAllowed && code === dueCode)
      return (
        readNumber(block, at + 1) > this.nowMs ||
        parseDueKey(block.toString('latin1', at, keyEnd)).kind !== 'key'
      )
    // The generation of a collection starts with a 0, unlike that of a partition's producer times.
    const isOfStream = at === keyAt && (code === partitionCode || (code === nodeCode && block[at + 1] !== 0))
    if (isOfStream || (at === keyAt && notedCodes.includes(code)))
      this.take(block.toString('latin1', keyAt, keyEnd), block.subarray(valueAt, end))
    return isAllowed && !isOfStream
  }

  /** `keeps` has dropped the key's due row by the same rule. */
  private dropIfExpired(block: Buffer, keyAt: number, keyEnd: number, end: number): boolean {
    const header = decodeHeader(block.subarray(keyEnd + 4, end), false)
    if (header.expiresAtMs! > this.nowMs) return false
    if (header.expiresAtMs! > clockOf(this.noted)) this.expired++
    const database = databasePrefix(databaseAt(block, keyAt))
    if (header.type !== 'string') this.put(database + prefixes.garbage + header.generation, emptyRow)
    if (header.type === 'hash' && header.fieldsDueMs !== 0) {
      const name = block.toString('latin1', namespaceAt(block, keyAt) + 1, keyEnd)
      this.put(database + dueKey(header.fieldsDueMs, 'fields', name), null)
    }
    return true
  }

  private take(row: string, value: Bytes): void {
    if (row.startsWith(prefixes.partition)) this.takePartition(partitionIdOf(row), Uint8Array.from(value))
    else if (row.startsWith(prefixes.node)) {
      const stream = this.streamIds.get(streamOfTimesRow(row))
      if (stream !== undefined) this.put(inStream(row, stream), value)
    } else if (notedPrefixes.some(prefix => row.startsWith(prefix)))
      this.noted.put(row, Uint8Array.from(value))
    if (!row.startsWith(groupKeys.groups)) return
    const { incarnation } = decodeGroup(value)
    this.groups.add(incarnation)
    this.put(prefixes.garbage + incarnation, emptyRow)
  }

  private takePartition(id: PartitionId, value: Bytes): void {
    const partition = decodePartition(value)
    const stream = this.streamIds.get(id.stream)
    if (stream !== undefined) {
      this.partitions.push({ ...id, ...partition })
      this.put(partitionRow({ ...id, stream }), value)
    } else if (partition.compacted !== null)
      this.put(prefixes.garbage + partition.compacted.generation, emptyRow)
  }

  private put(row: string, value: Bytes | null): void {
    const packed = Buffer.allocUnsafe(packedBytes(row, value))
    packRow(packed, 0, row, value)
    this.patch.push(packed)
  }
}
