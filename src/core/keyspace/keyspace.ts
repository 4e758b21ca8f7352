import { featureLevels } from '../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../base/lib/bytes.ts'
import type { Random } from '../../base/lib/prng.ts'
import { Flushes } from './flushes.ts'
import { Fences } from './geo/fences.ts'
import { GeoObjects } from './geo/objects.ts'
import { Groups } from './groups/groups.ts'
import { Keys, type ValueType } from './keys.ts'
import type { ApplyLimits } from './limits.ts'
import { copyStream } from './redis-streams/items.ts'
import { DatabaseRows, databasePrefix, usedDatabases } from './rows/database-rows.ts'
import type { RowStore } from './rows/row-store.ts'
import {
  decodeHeader,
  endOf,
  type Header,
  hasRows,
  isUndecodable,
  prefixes,
  type StringHeader,
} from './rows/rows.ts'
import { SessionTable } from './sessions.ts'
import { Partitions } from './streams/partitions.ts'
import { Producers } from './streams/producers.ts'
import { Sweeper } from './sweep.ts'
import { Hashes } from './types/hashes.ts'
import { Lists } from './types/lists.ts'
import { Sets } from './types/sets.ts'
import { SortedSets } from './types/sorted-sets.ts'
import { StringParts } from './types/strings.ts'

/** A flush deletes up to this many keys of a database in a shard one by one, so that watches can report them. */
export const reportedKeysMax = 200
/** The number of keys that one entry deletes one by one. Their elements are left to the sweep. */
const keysAtOnce = 2_000

function partsOf(keys: Keys, shardRows: RowStore) {
  const sessions = new SessionTable(keys.rows)
  const hashes = new Hashes(keys)
  const partitions = new Partitions(keys)
  const groups = new Groups(keys)
  const fences = new Fences(keys, partitions)
  const geoObjects = new GeoObjects(keys, fences)
  return {
    sessions,
    hashes,
    lists: new Lists(keys),
    sets: new Sets(keys),
    sortedSets: new SortedSets(keys),
    partitions,
    producers: new Producers(keys),
    groups,
    fences,
    geoObjects,
    sweeper: new Sweeper(keys, hashes, sessions, groups, geoObjects, fences, shardRows),
  }
}

type Parts = ReturnType<typeof partsOf>

/**
 * The typed view of a shard's rows that commands use: strings and collections, each with an optional expiry. An expired
 * key is invisible even before it is swept. See keys.ts for the clock and rows/rows.ts for the encoding.
 *
 * A shard has one keyspace for each database. The one of database 0, the root, also holds what belongs to the shard as a
 * whole: sessions, partitions, consumer groups and geo objects.
 *
 * As in Redis, `keyCount` includes expired keys that have not been swept yet.
 */
export class Keyspace {
  readonly rows: RowStore
  readonly keys: Keys
  readonly database: number
  readonly root: Keyspace
  readonly flushes: Flushes
  private createdParts: Parts | null = null
  /** In the root: the keyspaces of the other databases, created on first use. */
  private readonly others: Keyspace[] = []
  /** In the root: the number of entries and reads so far. In the others: its value when they last joined one. */
  private turn = 0
  private isEntry = false

  constructor(rows: RowStore, database = 0, root: Keyspace | null = null) {
    this.rows = rows
    this.database = database
    this.root = root ?? this
    this.flushes = root?.flushes ?? new Flushes(rows)
    this.keys = new Keys(rows, this.flushes, database)
  }

  /** They are created on first use, because each dry run of a transaction has a keyspace, and most use only strings. */
  private get parts(): Parts {
    this.createdParts ??= partsOf(this.keys, this.root.rows)
    return this.createdParts
  }

  get sessions(): SessionTable {
    return this.parts.sessions
  }

  get hashes(): Hashes {
    return this.parts.hashes
  }

  get lists(): Lists {
    return this.parts.lists
  }

  get sets(): Sets {
    return this.parts.sets
  }

  get sortedSets(): SortedSets {
    return this.parts.sortedSets
  }

  get groups(): Groups {
    return this.parts.groups
  }

  get partitions(): Partitions {
    return this.parts.partitions
  }

  get producers(): Producers {
    return this.parts.producers
  }

  get fences(): Fences {
    return this.parts.fences
  }

  get geoObjects(): GeoObjects {
    return this.parts.geoObjects
  }

  /** `revision` and `term` are those of the entry. `logNowMs` is the log clock, including the entry's timestamp. */
  startEntry(revision: number, logNowMs: number, term = 0, level = 1, writeMebibytes = 0): void {
    this.turn++
    this.isEntry = true
    if (this.root === this) this.flushes.refresh()
    this.keys.startEntry(revision, logNowMs, term, level, writeMebibytes)
  }

  /** `wallNowMs` is the leader's wall clock for a linearizable read, null for a stale one. */
  startRead(revision: number, logNowMs: number, wallNowMs: number | null): void {
    this.turn++
    this.isEntry = false
    if (this.root === this) this.flushes.refresh()
    this.keys.startRead(revision, logNowMs, wallNowMs)
  }

  /** Returns the keyspace of a database in this shard, as part of the current entry or read. */
  inDatabase(database: number): Keyspace {
    const { root } = this
    if (database === 0) return root
    const other = root.others[database] ?? root.open(database)
    // It begins once per entry, because beginning again would reuse the generations of new collections.
    if (other.turn === root.turn) return other
    const { revision, logNowMs, wallNowMs, term, level, writeMebibytes } = root.keys
    if (root.isEntry) other.startEntry(revision, logNowMs, term, level, writeMebibytes)
    else other.startRead(revision, logNowMs, wallNowMs)
    other.turn = root.turn
    return other
  }

  private open(database: number): Keyspace {
    const other = new Keyspace(new DatabaseRows(this.rows, database), database, this)
    const prefix = databasePrefix(database)
    other.keys.onKey = (row, became, events) => this.keys.onKey(prefix + row, became, events)
    other.turn = -1
    this.others[database] = other
    return other
  }

  /** Returns the root and the keyspaces of the other databases that have rows in this shard. */
  everyDatabase(): Keyspace[] {
    return [0, ...usedDatabases(this.root.rows)].map(database => this.inDatabase(database))
  }

  /**
   * Set when a read found data that has expired by the wall clock but not by the log clock. Its result must be
   * discarded.
   */
  get clockWanted(): boolean {
    return this.keys.clockWanted
  }

  /** The current time for computing a remaining TTL, in ms since 1970. */
  get nowMs(): number {
    return this.keys.nowMs
  }

  /** The revision of the entry being applied or, in a read, of the last applied entry. */
  get revision(): number {
    return this.keys.revision
  }

  /** Makes later entries have revisions above this one. */
  raiseRevision(revision: number): void {
    this.root.keys.raiseRevision(revision)
  }

  /** Gives the remaining writes of the entry the next revision. */
  nextRevision(): void {
    const revision = this.revision + 1
    this.raiseRevision(revision)
    this.keys.revision = this.root.keys.revision = revision
  }

  /** The feature level recorded in the entry being applied, or `readLevel` (feature-levels.ts). */
  get level(): number {
    return this.keys.level
  }

  /** The limits for the current entry or read. */
  get limits(): ApplyLimits {
    return this.keys.limits
  }

  /** The source of a command's random choices (keys.ts). */
  get random(): Random {
    return this.keys.random
  }

  // --- Keys -----------------------------------------------------------------------------------------------------------

  type(key: Bytes): ValueType | null {
    return this.keys.find(toLatin1(key))?.type ?? null
  }

  has(key: Bytes): boolean {
    return this.keys.find(toLatin1(key)) !== undefined
  }

  /** Returns the revision that last changed the key, or null if the key is missing. */
  revisionOf(key: Bytes): number | null {
    return this.keys.find(toLatin1(key))?.revision ?? null
  }

  /** Returns the expiry in ms since 1970, null if there is none, or undefined if the key is missing. */
  expiryOf(key: Bytes): number | null | undefined {
    return this.keys.find(toLatin1(key))?.expiresAtMs
  }

  /**
   * Sets the expiry, or removes it if null. An expiry in the past deletes the key. Returns false if the key is missing.
   */
  setExpiry(key: Bytes, expiresAtMs: number | null): boolean {
    const name = toLatin1(key)
    const header = this.keys.find(name)
    if (header === undefined) return false
    if (expiresAtMs !== null && expiresAtMs <= this.keys.logNowMs) this.keys.remove(name, header)
    else this.keys.store(name, header, expiresAtMs)
    return true
  }

  deleteKey(key: Bytes): boolean {
    const name = toLatin1(key)
    const header = this.keys.load(name)
    if (header === undefined) return false
    const wasLive = this.keys.isLive(header)
    this.keys.remove(name, header)
    return wasLive
  }

  /** Deletes all keys if it can do so at once, and otherwise some. Returns how many remain. */
  flush(): number {
    const { keys } = this
    if (this.level >= featureLevels.flushes && keys.count === 0) return 0
    // The few keys may lie among any number of flushed headers.
    const isLarge = keys.count > reportedKeysMax || keys.flushedBefore > 0
    return isLarge && keys.flush() ? 0 : this.deleteSome(keysAtOnce)
  }

  /** Deletes up to `keysMax` keys, including expired ones but no locked ones, and returns how many remain. */
  private deleteSome(keysMax: number): number {
    const { keys, rows } = this
    const found: (readonly [name: string, header: Header])[] = []
    for (const [row, bytes] of rows.range(prefixes.header, endOf(prefixes.header), true)) {
      if (found.length === keysMax) break
      const name = row.slice(prefixes.header.length)
      if (!keys.isLocked(name)) found.push([name, decodeHeader(bytes)])
    }
    for (const [name, header] of found) if (!keys.removeFlushed(name)) keys.remove(name, header)
    return keys.count
  }

  /** Moves the value and expiry to `to`, overwriting it. Returns false if `from` is missing. */
  rename(from: Bytes, to: Bytes): boolean {
    const [name, newName] = [toLatin1(from), toLatin1(to)]
    const header = this.keys.find(name)
    if (header === undefined) return false
    if (name !== newName) this.keys.rename(name, newName, header)
    return true
  }

  /** Copies the value and expiry. Returns false if `from` is missing, or if `to` exists and may not be replaced. */
  copy(from: Bytes, to: Bytes, mayReplace: boolean): boolean {
    const { keys } = this
    const name = toLatin1(to)
    const header = keys.find(toLatin1(from))
    if (header === undefined || (!mayReplace && keys.find(name) !== undefined)) return false
    keys.clear(name)
    keys.store(
      name,
      keys.create({ ...this.copyOf(toLatin1(from), header, name), expiresAtMs: null }),
      header.expiresAtMs,
    )
    return true
  }

  private copyOf(from: string, header: Header, name: string): Header {
    if (!hasRows(header)) return { ...header }
    switch (header.type) {
      case 'hash':
        return this.hashes.copy(from, header, name)
      case 'list':
        return this.lists.copy(from, header)
      case 'set':
        return this.sets.copy(from, header)
      case 'zset':
        return this.sortedSets.copy(header)
      case 'stream':
        return copyStream(this.keys, from, header, name)
    }
  }

  get keyCount(): number {
    return this.keys.count
  }

  // --- Strings --------------------------------------------------------------------------------------------------------

  /** Returns undefined if the key is missing. Throws WRONG_TYPE. */
  getString(key: Bytes): Bytes | undefined {
    return this.keys.findTyped(toLatin1(key), 'string')?.value
  }

  /** Like `getString`, but treats a key of another type as missing. */
  getIfString(key: Bytes): Bytes | undefined {
    const header = this.keys.find(toLatin1(key))
    return header?.type === 'string' ? header.value : undefined
  }

  /** For a command that needs only parts of a string. Throws WRONG_TYPE. */
  getParts(key: Bytes): StringParts {
    return new StringParts(this.keys.findTyped(toLatin1(key), 'string'))
  }

  /** Stores what `getParts` has returned for the key, with its changes. The key keeps its expiry. */
  putParts(key: Bytes, { header, long, short }: StringParts): void {
    if (long === undefined) this.putString(key, short, 'keep')
    else {
      const { revision, expiresAtMs } = header!
      this.keys.store(toLatin1(key), { type: 'string', revision, expiresAtMs, value: short, long })
    }
  }

  /** Sets a string value, overwriting a key of any type. */
  putString(key: Bytes, value: Bytes, expiresAtMs: number | null | 'keep'): void {
    const { keys } = this
    const name = toLatin1(key)
    let old = keys.load(name, false, true)
    if (old !== undefined && (old.type !== 'string' || !keys.isLive(old) || isUndecodable(old))) {
      const retained = keys.isLive(old) ? old.expiresAtMs : null
      keys.remove(name, old)
      old = undefined
      if (expiresAtMs === 'keep') expiresAtMs = retained
    }
    const header: StringHeader = old ?? keys.create({ type: 'string', revision: 0, expiresAtMs: null, value })
    header.value = value
    keys.store(name, header, expiresAtMs === 'keep' ? header.expiresAtMs : expiresAtMs)
  }

  // --- The sweep ------------------------------------------------------------------------------------------------------

  /** Returns the log time at which a sweep next has work, which may be in the past, or null if nothing will expire. */
  nextDueMs(): number | null {
    const due = this.everyDatabase().flatMap(each => each.parts.sweeper.nextDueMs() ?? [])
    return due.length === 0 ? null : Math.min(...due)
  }

  /** Removes about `rowsMax` unreachable rows of all databases and returns how many. */
  sweep(rowsMax: number, skipsLocked = false, sparesSharedRows = false): number {
    let swept = 0
    for (const each of this.everyDatabase())
      if (swept < rowsMax) swept += each.parts.sweeper.sweep(rowsMax - swept, skipsLocked, sparesSharedRows)
    return swept
  }
}
