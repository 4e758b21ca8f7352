import { slotOf, tagOfSlot } from '../../../base/api/slot.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, fromUtf8, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { type Area, areaOfShape, type Shape } from '../../geometry/area.ts'
import type { Position } from '../../geometry/cells.ts'
import type { Keys } from '../keys.ts'
import type { RowStore } from '../rows/row-store.ts'
import { endOf, numberKey, prefixes, readNumber, systemRows, writeCount, writeNumber } from '../rows/rows.ts'
import { lockOf, type PartitionId, type Partitions } from '../streams/partitions.ts'
import { encodeRecords } from '../streams/record.ts'
import type { GeoObject } from './object-rows.ts'

/**
 * Geofences: areas whose events are appended to a stream by the same entry that moves an object, in the object's shard.
 * The cluster metadata defines the fences, and each shard has a versioned copy of all of them. A copy changes only
 * to a newer version, so late or duplicate updates have no effect. A fence never changes, so the IDs identify a copy.
 *
 * ```
 *  'c' fences       catalog version(8)
 *  'h'              the fences as JSON, if they were last replaced as a whole
 *  'h' 'd' fence(8) otherwise, one fence as JSON
 *  'h' fence(8)     log clock(8) and revision(8) at which this shard received the fence, and, while its initial
 *                   events are being written, the last object ID processed
 * ```
 *
 * An event depends only on the old and new positions. An expired object's exit event carries the expiry time, although
 * it is written by the next write to the object or by the sweep, whichever comes first.
 */
export interface Fence {
  /** Never reused. */
  readonly id: number
  /** A latin1 string. */
  readonly namespace: string
  readonly name: string
  readonly shape: Shape
  readonly detect: readonly FenceEvent[]
  /** Objects that are inside when the fence is created get an enter event. */
  readonly isInitial: boolean
  /** The partition for this shard's events. `key` is its routing key, as a latin1 string. */
  readonly events: PartitionId & { readonly key: string }
  /** If the shard has several of the fence's ranges (metadata/fence-ranges.ts), their partitions are used instead of `events`. */
  readonly ranges?: readonly (readonly [partition: number, slot: number])[] | undefined
}

/** The difference between two versions. */
export interface FenceChanges {
  readonly added: readonly Fence[]
  readonly removedIds: readonly number[]
  /** See `checksumOf`. It covers all fences of the later version. */
  readonly checksum: number
}

export const fenceEvents = ['enter', 'exit', 'inside'] as const
export type FenceEvent = (typeof fenceEvents)[number]

export const fenceLimits = {
  /** Events per entry. Enforced while entries are applied. */
  eventsMax: 10_000,
  /** Objects visited for initial events by the entry that installs a fence, and by each later sweep. */
  initialObjectsMax: 1_000,
} as const

interface Known extends Fence {
  readonly area: Area
}

interface Loaded {
  readonly version: number
  readonly all: readonly Known[]
  readonly byNamespace: ReadonlyMap<string, readonly Known[]>
  /** The locks of the partitions of each namespace's fences, filled on demand. */
  readonly locks: Map<string, readonly string[]>
}

interface Creation {
  readonly clockMs: number
  readonly revision: number
  /** The last object ID processed for initial events, or null when they are complete. */
  readonly after: string | null
}

const strictText = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export class Fences {
  private readonly keys: Keys
  private readonly partitions: Partitions
  /** Cache of the decoded fences, valid for one version. */
  private known: Loaded = loadedOf(0, [])
  private entry = { revision: 0, events: 0 }

  constructor(keys: Keys, partitions: Partitions) {
    this.keys = keys
    this.partitions = partitions
  }

  get version(): number {
    const bytes = this.keys.rows.get(systemRows.fences)
    return bytes === undefined ? 0 : readNumber(bytes, 0)
  }

  private of(namespace: string): readonly Known[] {
    return this.load().byNamespace.get(namespace) ?? []
  }

  /** Caching by version is safe because a version always denotes the same fences on every replica. */
  private load(): Loaded {
    const { version } = this
    if (this.known.version === version) return this.known
    const list = this.keys.rows.get(prefixes.fence)
    const fences: Fence[] =
      list === undefined
        ? this.definitions().map(([, bytes]) => JSON.parse(toUtf8(bytes)))
        : JSON.parse(toUtf8(list))
    this.known = loadedOf(version, fences.map(withArea))
    return this.known
  }

  private definitions() {
    return [...this.keys.rows.range(definitionPrefix, endOf(definitionPrefix))]
  }

  /** Returns the fences of all namespaces, as of this shard's version. */
  all(): readonly Fence[] {
    return this.load().all
  }

  /** Installs the fences if `version` is newer than the current one. */
  replace(version: number, fences: readonly Fence[]): void {
    const { rows } = this.keys
    if (version <= this.version) return
    const old = new Set(this.load().all.map(({ id }) => id))
    const isKnown = ({ id }: Fence) => old.delete(id)
    for (const fence of fences.filter(each => !isKnown(each))) this.noteCreation(fence)
    for (const id of old) rows.delete(creationRow(id))
    for (const [row] of this.definitions()) rows.delete(row)
    rows.put(prefixes.fence, fromUtf8(JSON.stringify(fences)))
    writeCount(rows, systemRows.fences, version)
  }

  /**
   * Like `replace`, but writes only the fences that differ. Does nothing if the result would not be the fences of that version,
   * because this shard has missed an earlier change.
   */
  change(version: number, { added, removedIds, checksum }: FenceChanges): void {
    const { rows } = this.keys
    const known = this.load()
    if (version <= known.version) return
    const removed = new Set(removedIds)
    const kept = known.all.filter(({ id }) => !removed.has(id))
    const ids = new Set(kept.map(({ id }) => id))
    const created = added.filter(({ id }) => !ids.has(id) && ids.add(id))
    const all = [...kept, ...created.map(withArea)].sort((a, b) => a.id - b.id)
    if (checksumOf(all) !== checksum) return
    const list = rows.get(prefixes.fence)
    if (list !== undefined) {
      for (const fence of JSON.parse(toUtf8(list)) as Fence[]) this.define(fence)
      rows.delete(prefixes.fence)
    }
    for (const id of removed) for (const row of [creationRow(id), definitionRow(id)]) rows.delete(row)
    for (const fence of created) {
      this.define(fence)
      this.noteCreation(fence)
    }
    writeCount(rows, systemRows.fences, version)
    this.known = loadedOf(version, all)
  }

  private define(fence: Fence): void {
    this.keys.rows.put(definitionRow(fence.id), fromUtf8(JSON.stringify(fence)))
  }

  private noteCreation({ id, isInitial }: Fence): void {
    const { rows, logNowMs, revision } = this.keys
    rows.put(creationRow(id), encodeCreation({ clockMs: logNowMs, revision, after: isInitial ? '' : null }))
  }

  // --- Object changes ------------------------------------------------------------------------------------------------

  /**
   * Emits the events for a change. `position` is null for a removal. Throws OVERLOADED if the entry has too many
   * events.
   */
  changed(namespace: string, id: string, old: GeoObject | undefined, position: Position | null): void {
    const fences = this.of(namespace)
    if (fences.length === 0) return
    const { logNowMs } = this.keys
    for (const fence of fences) {
      const was = old !== undefined && fence.area.contains(old.position)
      const is = position !== null && fence.area.contains(position)
      if (!was && !is) continue
      const isOver = old !== undefined && old.expiresAtMs !== null && old.expiresAtMs <= logNowMs
      if (was) {
        const creation = this.creationOf(fence)
        // The object expired before the fence was created.
        const isBefore = isOver && old.expiresAtMs! <= creation.clockMs
        if (isBefore) {
          if (is) this.emit(fence, 'enter', id, position, logNowMs)
          continue
        }
        if (isUnreported(creation, id, old)) this.emit(fence, 'enter', id, old.position, creation.clockMs)
        if (isOver) this.emit(fence, 'exit', id, old.position, old.expiresAtMs!)
      }
      const stays = was && !isOver
      if (is) this.emit(fence, stays ? 'inside' : 'enter', id, position, logNowMs)
      else if (stays) this.emit(fence, 'exit', id, position ?? old.position, logNowMs)
    }
  }

  /** Whether a transaction has locked a partition that receives the events of these objects. */
  isLocked(namespace: string): boolean {
    const [fences, { locks }] = [this.of(namespace), this.known]
    if (fences.length === 0) return false
    if (!locks.has(namespace)) locks.set(namespace, [...new Set(fences.flatMap(locksOf))])
    return locks.get(namespace)!.some(lock => this.keys.isLocked(lock))
  }

  /** True when the entry has used half of its event budget. Resumable work should then stop. */
  get isAtLimit(): boolean {
    return this.entry.revision === this.keys.revision && this.entry.events >= fenceLimits.eventsMax / 2
  }

  private emit(fence: Fence, event: FenceEvent, id: string, position: Position, at: number): void {
    const { name, detect } = fence
    // A stream can be deleted once no fence uses it, and this shard may learn of the fence's removal later.
    if (!detect.includes(event) || this.partitions.isGone(fence.events.stream)) return
    const { revision } = this.keys
    if (this.entry.revision !== revision) this.entry = { revision, events: 0 }
    if (++this.entry.events > fenceLimits.eventsMax)
      throw new RoundhouseError('OVERLOADED', {
        what: 'events of fences in one entry',
        max: fenceLimits.eventsMax,
      })
    const { latitude: lat, longitude: lon } = position
    const value = fromUtf8(JSON.stringify({ fence: name, event, id: textOf(id), lat, lon, at }))
    const record = { value, key: fromLatin1(id), headers: [], type: 0 }
    const events = eventsOfObject(fence, record.key)
    this.partitions.append(events, fromLatin1(events.key), [encodeRecords([record])])
  }

  // --- Initial events ------------------------------------------------------------------------------------------------

  private creationOf({ id }: Fence): Creation {
    return decodeCreation(this.keys.rows.get(creationRow(id))!)
  }

  /** Returns the fences whose initial events are incomplete. */
  unfinished(): readonly Fence[] {
    return this.load().all.filter(fence => fence.isInitial && this.creationOf(fence).after !== null)
  }

  /** Emits initial events for the objects after the fence's cursor, in ID order. Returns the number visited. */
  start(fence: Fence, objects: Iterable<GeoObject & { readonly id: string }>, objectsMax: number): number {
    const creation = this.creationOf(fence)
    const { area } = this.load().all.find(({ id }) => id === fence.id)!
    let visited = 0
    let after: string | null = creation.after
    for (const { id, ...object } of objects) {
      if (visited === objectsMax || this.isAtLimit) {
        this.keys.rows.put(creationRow(fence.id), encodeCreation({ ...creation, after }))
        return visited
      }
      visited++
      after = id
      const isLive = object.expiresAtMs === null || object.expiresAtMs > creation.clockMs
      if (isLive && isUnreported(creation, id, object) && area.contains(object.position))
        this.emit(fence, 'enter', id, object.position, creation.clockMs)
    }
    this.keys.rows.put(creationRow(fence.id), encodeCreation({ ...creation, after: null }))
    return visited
  }

  /** Returns the object ID after which `start` resumes. */
  cursorOf(fence: Fence): string {
    return this.creationOf(fence).after ?? ''
  }
}

function eventsOfObject({ events, ranges }: Fence, id: Bytes): Fence['events'] {
  if (ranges === undefined) return events
  // Slots of the same range have more leading bits in common than those of different ranges.
  const own = slotOf(id)
  const [partition, slot] = ranges.reduce((best, each) => ((each[1] ^ own) < (best[1] ^ own) ? each : best))
  return { stream: events.stream, partition, key: keyInSlot(slot) }
}

/** A shard uses only the slot of a partition's routing key. */
const keyInSlot = (slot: number) => `{${tagOfSlot(slot)}}`

const locksOf = ({ events, ranges }: Fence) =>
  ranges?.map(([partition]) => lockOf({ stream: events.stream, partition })) ?? [lockOf(events)]

/** Formats a shape as arguments of GEO.FENCE.CREATE and GEO.WITHIN. */
export function shapeWords(shape: Shape): readonly string[] {
  switch (shape.kind) {
    case 'box': {
      const { latitudes, west, east } = shape
      return ['BOX', ...[latitudes[0], west, latitudes[1], east].map(String)]
    }
    case 'circle':
      return ['CIRCLE', ...[shape.latitude, shape.longitude, shape.meters].map(String)]
    case 'polygon':
      return [
        'POLYGON',
        ...shape.corners.flatMap(({ latitude, longitude }) => [String(latitude), String(longitude)]),
      ]
  }
}

/** True if the object predates the fence and its initial event has not been emitted yet. */
function isUnreported({ after, revision }: Creation, id: string, object: GeoObject): boolean {
  return after !== null && id > after && object.revision <= revision
}

/** Returns the JSON form of an ID: a string if it is valid UTF-8, otherwise base64. */
function textOf(id: string): string | { readonly base64: string } {
  try {
    return strictText.decode(fromLatin1(id))
  } catch {
    return { base64: btoa(id) }
  }
}

/** Identifies a list of fences, in the order of their IDs. */
export function checksumOf(fences: readonly Pick<Fence, 'id'>[]): number {
  const bytes = new Uint8Array(8 * fences.length)
  for (const [i, { id }] of fences.entries()) writeNumber(bytes, 8 * i, id)
  return crc32(bytes)
}

/**
 * Points each fence in a child of a doubling to that child's partitions. A fence without a partition there is dropped. Such a fence is no
 * longer in the metadata, or the doubling would have added partitions to its stream.
 */
export function redirectFences(
  rows: RowStore,
  isOwn: (key: string) => boolean,
  ofBothChildren: readonly Fence['events'][],
): void {
  const own = new Map(ofBothChildren.filter(({ key }) => isOwn(key)).map(each => [each.stream, each]))
  const redirected = (fences: readonly Fence[]) =>
    fences.flatMap(fence => {
      const events = isOwn(fence.events.key) ? fence.events : own.get(fence.events.stream)
      const left = fence.ranges?.filter(([, slot]) => isOwn(keyInSlot(slot))) ?? []
      if (events === undefined) rows.delete(creationRow(fence.id))
      return events === undefined ? [] : [{ ...fence, events, ranges: left.length > 1 ? left : undefined }]
    })
  const list = rows.get(prefixes.fence)
  if (list !== undefined)
    rows.put(prefixes.fence, fromUtf8(JSON.stringify(redirected(JSON.parse(toUtf8(list))))))
  for (const [row, bytes] of [...rows.range(definitionPrefix, endOf(definitionPrefix))]) {
    const [fence] = redirected([JSON.parse(toUtf8(bytes))])
    if (fence === undefined) rows.delete(row)
    else rows.put(row, fromUtf8(JSON.stringify(fence)))
  }
}

const withArea = (fence: Fence): Known => ({ ...fence, area: areaOfShape(fence.shape) })

function loadedOf(version: number, all: readonly Known[]): Loaded {
  return { version, all, byNamespace: groupBy(all, fence => fence.namespace), locks: new Map() }
}

const definitionPrefix = `${prefixes.fence}d`
const definitionRow = (id: number) => definitionPrefix + numberKey(id)
const creationRow = (id: number) => prefixes.fence + numberKey(id)

function encodeCreation({ clockMs, revision, after }: Creation): Bytes {
  const bytes = new Uint8Array(after === null ? 16 : 17 + after.length)
  writeNumber(bytes, 0, clockMs)
  writeNumber(bytes, 8, revision)
  if (after !== null) bytes.set(fromLatin1(after), 17)
  return bytes
}

function decodeCreation(bytes: Bytes): Creation {
  const after = bytes.length === 16 ? null : toLatin1(bytes.subarray(17))
  return { clockMs: readNumber(bytes, 0), revision: readNumber(bytes, 8), after }
}
