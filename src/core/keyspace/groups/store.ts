import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { assert } from '../../../base/lib/assert.ts'
import { equalBytes } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import { largeGroupLimits, limits } from '../limits.ts'
import {
  dueKey,
  elementPrefixes,
  emptyRow,
  endOf,
  numberKey,
  prefixes,
  readCount,
  systemRows,
  writeCount,
} from '../rows/rows.ts'
import { scaled, scaleOf } from '../scale.ts'
import { Partitions } from '../streams/partitions.ts'
import type { Strategy } from './assignment.ts'
import { groupLock } from './group-lock.ts'
import {
  type Beat,
  decodeBeat,
  decodeGroup,
  decodeMember,
  decodeMemberSummary,
  decodeOffset,
  encodeBeat,
  encodeGroup,
  encodeMember,
  encodeOffset,
  type GroupRow,
  groupKeys,
  isOffsetKey,
  isOffsetRow,
  type MemberRow,
  type MemberSummary,
  type Members,
  type OffsetRow,
  type Partition,
  partitionKey,
  readPartitionKey,
  throwFull,
} from './rows.ts'

/** Reads and writes the rows of consumer groups. Names are latin1 strings. */
export class GroupStore {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  get nowMs(): number {
    return this.keys.logNowMs
  }

  /** Groups in this shard. */
  get count(): number {
    return readCount(this.keys.rows, systemRows.groups)
  }

  load(name: string): GroupRow | undefined {
    this.keys.onAccess?.(groupLock(name))
    const bytes = this.keys.rows.get(groupKeys.group(name))
    return bytes && decodeGroup(bytes)
  }

  private get isLarge(): boolean {
    return this.keys.level >= featureLevels.largeGroups
  }

  /** Throws GROUP_FULL, GROUPS_FULL. */
  create(name: string, strategy: Strategy): GroupRow {
    if (!this.isLarge && this.count >= limits.groupsMax) throwFull('groups in this shard', limits.groupsMax)
    if (this.count >= scaled(this.keys.rows, largeGroupLimits.groupsMax, this.count)) this.evictAbandoned()
    writeCount(this.keys.rows, systemRows.groups, this.count + 1)
    const row: GroupRow = {
      incarnation: this.keys.birth(),
      strategy,
      generation: readCount(this.keys.rows, systemRows.groupGeneration),
      filedMs: 0,
      isGraced: false,
      members: 0,
      offsets: 0,
      emptySinceMs: null,
      streams: [],
    }
    this.setEmpty(name, row)
    return row
  }

  /** Deletes the empty groups that are closest to their expiry. A group that lost its offsets would skip or repeat records. */
  private evictAbandoned(): void {
    const { groupsMax, evictedGroups } = largeGroupLimits
    const scale = scaleOf(this.keys.rows)
    const keepsOffsets = this.keys.level >= featureLevels.keptOffsets
    const empty = [...this.all()].filter(
      ([name, row]) =>
        row.emptySinceMs !== null && !(keepsOffsets && row.offsets > 0) && this.openTransactions(name) === 0,
    )
    if (empty.length === 0) throw new RoundhouseError('GROUPS_FULL', { max: groupsMax * scale })
    const expiryMs = ({ emptySinceMs, offsets }: GroupRow) =>
      emptySinceMs! + (offsets > 0 ? limits.groupEmptyMs : limits.kafkaUnusedGroupMs)
    // The sort is stable and the groups are in name order, so every replica chooses the same ones.
    empty.sort(([, a], [, b]) => expiryMs(a) - expiryMs(b))
    // If most groups are active, the few empty ones may only be restarting.
    const count = Math.min(evictedGroups * scale, Math.ceil(empty.length / 10))
    for (const [name, row] of empty.slice(0, count)) this.drop(name, row)
  }

  /** Whether a key has rows in the group's generation (../damage.ts), which must then not become garbage. */
  private isShared({ incarnation }: GroupRow): boolean {
    // Offsets start with a zero byte, and can be too many to visit.
    for (const prefix of elementPrefixes.map(each => each + incarnation))
      for (const _ of this.keys.rows.range(
        prefix[0] === prefixes.field ? `${prefix}\x01` : prefix,
        endOf(prefix),
      ))
        return true
    return false
  }

  /** Deletes the group and returns the number of rows removed. */
  drop(name: string, row: GroupRow): number {
    const { rows } = this.keys
    const going = [groupKeys.group(name), dueKey(row.filedMs, 'group', name)]
    if (rows.get(groupKeys.kafkaGroup(name)) !== undefined) going.push(groupKeys.kafkaGroup(name))
    const { members, beats, kafkaMembers, kafkaMetadata, kafkaAssignments, pendingOffsets } = groupKeys
    const ofMembers = [members, beats, kafkaMembers, kafkaMetadata, kafkaAssignments, pendingOffsets]
    ofMembers.push(groupKeys.subscriptionTimes)
    if (row.kafka !== undefined) ofMembers.push(groupKeys.consumers)
    if (row.offsetsDueMs !== undefined) ofMembers.push(groupKeys.leftStreams)
    for (const prefix of ofMembers.map(of => of(name)))
      for (const [key] of rows.range(prefix, endOf(prefix))) going.push(key)
    const isShared = row.offsets > 0 && this.keys.sparesSharedRows && this.isShared(row)
    const offsets = groupKeys.offsets(row.incarnation)
    for (const [key] of isShared ? rows.range(offsets, `${offsets}\x01`) : [])
      if (isOffsetRow(key)) going.push(key)
    for (const key of going) rows.delete(key)
    if (row.offsets > 0 && !isShared) rows.put(prefixes.garbage + row.incarnation, emptyRow)
    writeCount(rows, systemRows.groups, this.count - 1)
    const highest = readCount(rows, systemRows.groupGeneration)
    if (row.generation > highest) writeCount(rows, systemRows.groupGeneration, row.generation)
    return going.length
  }

  /** The number of Kafka transactions that have offsets for the group. */
  openTransactions(name: string): number {
    const prefix = groupKeys.pendingOffsets(name)
    return [...this.keys.rows.range(prefix, endOf(prefix))].length
  }

  setEmpty(name: string, row: GroupRow): void {
    row.emptySinceMs = this.nowMs
    this.file(name, row, this.nowMs + retentionMsOf(row))
  }

  /** Schedules the group's next sweep, which must not be later than any member's deadline. */
  file(name: string, row: GroupRow, dueMs: number): void {
    if (row.filedMs !== 0) this.keys.rows.delete(dueKey(row.filedMs, 'group', name))
    row.filedMs = dueMs
    this.keys.rows.put(dueKey(dueMs, 'group', name), emptyRow)
  }

  save(name: string, row: GroupRow): void {
    if (this.keys.level >= featureLevels.groupAges)
      row.sinceMs ??= this.offsets(row, null).reduce((ms, each) => Math.min(ms, each.committedMs), this.nowMs)
    this.keys.rows.put(groupKeys.group(name), encodeGroup(row))
  }

  /** Yields all groups in name order. */
  *all(): Iterable<readonly [name: string, row: GroupRow]> {
    const { groups } = groupKeys
    for (const [key, bytes] of this.keys.rows.range(groups, endOf(groups)))
      yield [key.slice(groups.length), decodeGroup(bytes)]
  }

  member(name: string, id: string): MemberRow | undefined {
    const bytes = this.keys.rows.get(groupKeys.members(name) + id)
    return bytes && decodeMember(bytes)
  }

  hasMember(name: string, id: string): boolean {
    return this.keys.rows.get(groupKeys.beats(name) + id) !== undefined
  }

  /** The member must exist. */
  memberSummary(name: string, id: string): MemberSummary {
    return decodeMemberSummary(this.keys.rows.get(groupKeys.members(name) + id)!)
  }

  *memberSummaries(name: string): Iterable<MemberSummary> {
    const prefix = groupKeys.members(name)
    for (const [, bytes] of this.keys.rows.range(prefix, endOf(prefix))) yield decodeMemberSummary(bytes)
  }

  removeMember(name: string, id: string): void {
    const consumer = groupKeys.consumers(name) + id
    if (this.keys.rows.get(consumer) !== undefined) this.keys.rows.delete(consumer)
    this.keys.rows.delete(groupKeys.members(name) + id)
    this.keys.rows.delete(groupKeys.beats(name) + id)
  }

  /** Returns the members in ID order. */
  loadMembers(name: string): Members {
    const prefix = groupKeys.members(name)
    const members: Members = new Map()
    for (const [key, bytes] of this.keys.rows.range(prefix, endOf(prefix)))
      members.set(key.slice(prefix.length), decodeMember(bytes))
    return members
  }

  saveMember(name: string, id: string, member: MemberRow): void {
    const key = groupKeys.members(name) + id
    const bytes = encodeMember(member)
    const old = this.keys.rows.get(key)
    if (old === undefined || !equalBytes(old, bytes)) this.keys.rows.put(key, bytes)
  }

  saveMembers(name: string, members: Members): void {
    for (const [id, member] of members) this.saveMember(name, id, member)
  }

  beat(name: string, id: string, timeoutMs: number, lastMs = this.nowMs): void {
    this.keys.rows.put(groupKeys.beats(name) + id, encodeBeat({ lastMs, timeoutMs }))
  }

  beatOf(name: string, id: string): Beat {
    const bytes = this.keys.rows.get(groupKeys.beats(name) + id)
    assert(bytes !== undefined, 'a member without a heartbeat')
    return decodeBeat(bytes)
  }

  *beats(name: string): Iterable<Beat> {
    const prefix = groupKeys.beats(name)
    for (const [, bytes] of this.keys.rows.range(prefix, endOf(prefix))) yield decodeBeat(bytes)
  }

  offsetOf(row: GroupRow, partition: Partition): OffsetRow | undefined {
    const bytes = this.keys.rows.get(groupKeys.offsets(row.incarnation) + partitionKey(partition))
    return bytes && decodeOffset(bytes)
  }

  putOffset(
    row: GroupRow,
    {
      offset,
      metadata,
      leaderEpoch,
      ...partition
    }: Partition & Pick<OffsetRow, 'offset' | 'metadata' | 'leaderEpoch'>,
    generation = row.generation,
  ): void {
    if (this.offsetOf(row, partition) === undefined) {
      this.requireSpace(row, 1)
      row.offsets++
    }
    const hasEpoch = this.keys.level >= featureLevels.kafkaFields && isEpoch(leaderEpoch)
    this.writeOffset(row, partition, {
      offset,
      metadata,
      leaderEpoch: hasEpoch ? leaderEpoch : undefined,
      generation,
      committedMs: this.nowMs,
    })
  }

  /** The caller counts a new offset. */
  writeOffset(row: GroupRow, partition: Partition, offset: OffsetRow): void {
    this.keys.rows.put(groupKeys.offsets(row.incarnation) + partitionKey(partition), encodeOffset(offset))
  }

  /** Throws GROUP_FULL unless the group can take `count` more offsets. */
  requireSpace(row: GroupRow, count: number): void {
    const { groupOffsetsMax } = this.isLarge ? largeGroupLimits : limits
    const isFull = () => count > 0 && row.offsets + count > groupOffsetsMax
    if (this.isLarge && isFull()) this.removeOffsetsOfDeleted(row)
    if (isFull()) throwFull('offsets of this group', groupOffsetsMax)
  }

  /** The limit exceeds the partitions of a cluster, so the offsets of deleted streams always make up the difference. */
  private removeOffsetsOfDeleted(row: GroupRow): void {
    const { deleted } = new Partitions(this.keys)
    for (const each of this.offsets(row, null)) if (deleted.has(each.stream)) this.removeOffset(row, each)
  }

  removeOffset(row: GroupRow, partition: Partition): void {
    if (this.offsetOf(row, partition) === undefined) return
    this.keys.rows.delete(groupKeys.offsets(row.incarnation) + partitionKey(partition))
    row.offsets--
  }

  /** Lists committed offsets by stream and partition, optionally for one stream. */
  offsets(row: GroupRow, stream: number | null): (Partition & OffsetRow)[] {
    const offsets = groupKeys.offsets(row.incarnation)
    const prefix = stream === null ? offsets : offsets + numberKey(stream)
    const found: (Partition & OffsetRow)[] = []
    for (const [key, bytes] of this.keys.rows.range(prefix, endOf(prefix))) {
      const isOwn = isOffsetKey(key.slice(offsets.length))
      // An entry of an earlier feature level takes a damaged key's row for an offset if it can be read as one.
      if (!isOwn && this.keys.level >= featureLevels.damagedKeys) continue
      try {
        found.push({ ...readPartitionKey(key, offsets.length), ...decodeOffset(bytes) })
      } catch (error) {
        if (isOwn) throw error
      }
    }
    return found
  }

  hasOffsets(row: GroupRow, stream: number): boolean {
    const prefix = groupKeys.offsets(row.incarnation) + numberKey(stream)
    for (const _ of this.keys.rows.range(prefix, endOf(prefix))) return true
    return false
  }
}

/** How long an empty group is retained, unless it is a classic Kafka group. Kafka clients often invent a group and never commit. */
export function retentionMsOf({ kafka, offsets }: GroupRow): number {
  return kafka !== undefined && offsets === 0 ? limits.kafkaUnusedGroupMs : limits.groupEmptyMs
}

function isEpoch(value: unknown): value is number {
  return Number.isInteger(value) && (value as number) >= 0 && (value as number) < 2 ** 31
}
