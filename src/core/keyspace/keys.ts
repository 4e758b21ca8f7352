import { LimitError, RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import { Arena } from '../../base/lib/arena.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { Prng, type Random } from '../../base/lib/prng.ts'
import { Absences } from './absences.ts'
import { countText, damagedKey, undecodableText } from './damage.ts'
import { bySample, bySeed, type DrawMethod } from './draw-method.ts'
import { Flushes } from './flushes.ts'
import { isOffsetRow } from './groups/rows.ts'
import { type ApplyLimits, firstLimits, limits, limitsOf, readLevel, readLimits } from './limits.ts'
import { LongRow } from './rows/long-row.ts'
import type { RowMeter } from './rows/overlay.ts'
import { getPaged, getReplaced, putRow, type RowStore } from './rows/row-store.ts'
import {
  decodeField,
  decodeHeader,
  dueKey,
  emptyRow,
  encodeHeader,
  endOf,
  type FieldRow,
  fieldsDueMsOf,
  generationOf,
  type HashHeader,
  type Header,
  hasRows,
  isField,
  isMarkedHeader,
  isPacked,
  isUndecodable,
  markedHeader,
  numberKey,
  parseDueKey,
  prefixes,
  type RowsHeader,
  readCount,
  revisionOfHeader,
  systemRows,
  writeCount,
} from './rows/rows.ts'
import type { ExpiryObserver } from './transactions/expiry-window.ts'

export type ValueType = Header['type']
export type HeaderOf<Type extends ValueType> = Extract<Header, { type: Type }>

/** These decide which rows an entry deletes, so changing them needs a feature level. */
const fewElements = { countMax: 16, bytesMax: 16 * 1024, perEntryMax: 32 } as const

/**
 * The keys of a shard and the clock that expires them. The data types in types/ build on this class.
 *
 * Time is the *log clock*: the highest timestamp of the entries applied so far, so all replicas agree on what has
 * expired. A linearizable read must neither return data that has expired by the leader's wall clock nor hide data that
 * is live by the log clock. When the two disagree, the read sets `clockWanted`, and its caller commits a clock entry
 * and retries.
 *
 * Invariants: the key count, a key's due rows and its header change together. Only a stream can be empty.
 */
export class Keys {
  readonly rows: RowStore
  readonly absences: Absences
  readonly flushes: Flushes
  readonly database: number
  /** The log clock in ms since 1970. While an entry is applied, it includes that entry's timestamp. */
  logNowMs = 0
  /** The leader's wall clock for a linearizable read, ms since 1970; null for writes and stale reads. */
  wallNowMs: number | null = null
  /** Set when a read found data that has expired by `wallNowMs` but not by `logNowMs`. Its result must be discarded. */
  clockWanted = false
  /**
   * The revision of the entry being applied or, in a read, of the last applied entry. A revision is the Raft index plus
   * an offset, which grows with each batch of writes and by `raiseRevision`.
   */
  revision = 0
  /** The limits for the current entry or read. */
  limits: ApplyLimits = firstLimits
  /** The feature level recorded in the entry or piece being applied, or `readLevel`. */
  level = 1
  /** See `WriteLimit`. */
  writeMebibytes = 0
  /** Whether deleting a key or a group leaves the rows of another that has its generation (damage.ts). */
  sparesSharedRows = false
  /** Raft term of the entry that is being applied. */
  term = 0
  /** Number of collections created by the current entry. */
  private births = 0
  /** The small collections that the current entry has tried to delete at once. */
  private smallDeletions = 0
  /** The keys that the current entry has stored, possibly with repetitions. */
  private stored: string[] = []
  private isEntry = false
  drawMethod: DrawMethod = bySample
  /** Set while a supervisor may interrupt the call. It counts work that reads no rows, such as repeated choices. */
  meter: RowMeter | null = null
  private entryRandom: Random | null = null
  private readRandom: Random | null = null
  /** Called with the header row of each key that the current entry writes, deletes or expires. `events` replaces the command's notifications. */
  onKey: (row: string, became: 'set' | 'delete' | 'expire', events?: string) => void = () => {}
  /** Called before a key is accessed, while the shard has locks or a transaction runs. It throws LOCKED. */
  onAccess: ((name: string) => void) | null = null
  /** Whether a prepared transaction holds the key. Background work skips such a key instead of waiting. */
  isLocked: (name: string) => boolean = () => false
  /** Set while a piece of a transaction runs at a time other than that of the log clock. */
  expiryObserver: ExpiryObserver | null = null
  private lastName = ''
  private lastRow: string = prefixes.header
  /**
   * An arena suits headers: they are allocated in log order and released in bulk, by a checkpoint or the change ring.
   */
  arena = new Arena()

  constructor(rows: RowStore, flushes = new Flushes(rows), database = 0) {
    this.rows = rows
    this.flushes = flushes
    this.database = database
    this.absences = new Absences(rows)
  }

  startEntry(revision: number, logNowMs: number, term: number, level = 1, writeMebibytes = 0): void {
    this.startRead(revision, logNowMs, null)
    this.term = term
    this.births = this.smallDeletions = 0
    if (this.stored.length > 0) this.stored = []
    this.isEntry = true
    this.level = level
    this.writeMebibytes = writeMebibytes
    this.sparesSharedRows = level >= featureLevels.damagedKeys
    this.limits = limitsOf(level)
    this.entryRandom = null
    this.drawMethod = bySeed
  }

  startRead(revision: number, logNowMs: number, wallNowMs: number | null): void {
    this.isEntry = false
    this.drawMethod = bySample
    this.meter = null
    this.level = readLevel
    this.writeMebibytes = 0
    this.limits = readLimits
    this.revision = revision
    this.logNowMs = logNowMs
    this.wallNowMs = wallNowMs
    this.clockWanted = false
  }

  /** The current time for computing a remaining TTL. */
  get nowMs(): number {
    return this.wallNowMs === null ? this.logNowMs : Math.max(this.logNowMs, this.wallNowMs)
  }

  /**
   * The source of random choices. In an entry it is seeded by the revision and log time, so all replicas make the same
   * choices and clients cannot know them in advance.
   */
  get random(): Random {
    if (!this.isEntry) {
      this.readRandom ??= new Prng(this.nowMs)
      return this.readRandom
    }
    this.entryRandom ??= new Prng(this.revision ^ Math.imul(this.logNowMs % 2 ** 32, 0x9e3779b1))
    return this.entryRandom
  }

  /** Replaces the source of random choices for the rest of the entry. */
  useRandom(random: Random): void {
    this.entryRandom = random
  }

  /** The number of keys, including expired ones not yet swept. */
  get count(): number {
    return readCount(this.rows, systemRows.keys)
  }

  /** Returns the header's row key. A write usually follows a read, and reusing the string reuses its cached hash. */
  private rowOf(name: string): string {
    if (name !== this.lastName) {
      this.lastName = name
      this.lastRow = prefixes.header + name
    }
    return this.lastRow
  }

  /**
   * Returns the key's header, even if it has expired, but not if it was flushed. Without `hasValue`, a string's value and
   * packed elements are omitted. With `isReplaced`, the caller must not use a string's revision either.
   */
  load(name: string, hasValue = true, isReplaced = false): Header | undefined {
    this.onAccess?.(name)
    // Without the value a header-only read is safe: no other field refers to the bytes, and only a string's header is long
    // enough to be truncated.
    const row = this.rowOf(name)
    const { flushedBefore } = this
    if (hasValue && this.level >= featureLevels.proportionalCosts) return this.loadPaged(row, flushedBefore)
    const bytes =
      isReplaced && flushedBefore === 0 ? getReplaced(this.rows, row) : this.rows.get(row, !hasValue)
    if (bytes === undefined || (flushedBefore > 0 && revisionOfHeader(bytes) < flushedBefore))
      return undefined
    return decodeHeader(bytes, hasValue)
  }

  /** A script in an entry of an earlier feature level pays for every byte of a long string instead. */
  private loadPaged(row: string, flushedBefore: number): Header | undefined {
    const found = getPaged(this.rows, row)
    if (found === undefined) return undefined
    const header = LongRow.of(found)?.header() ?? decodeHeader(found as Bytes)
    return header.revision < flushedBefore ? undefined : header
  }

  /** Whether the key has a header, which may be expired or flushed. */
  hasHeader(name: string): boolean {
    this.onAccess?.(name)
    return this.rows.get(this.rowOf(name), true) !== undefined
  }

  /** Returns the key's header, or undefined if the key is missing or expired. Throws DAMAGED_KEY. */
  find(name: string): Header | undefined {
    const header = this.load(name)
    if (header === undefined || !this.isLive(header)) return undefined
    if (isUndecodable(header)) throw this.damaged(name, undecodableText)
    return header
  }

  /** Returns the error for a command that cannot continue with the key's rows (damage.ts). */
  damaged(name: string, why: string): RoundhouseError {
    return damagedKey(name, why, this.level)
  }

  /** For damage that a command could pass over, as it must in an entry of an earlier feature level. Throws DAMAGED_KEY. */
  rejectDamage(name: string, why: string): void {
    if (this.level >= featureLevels.damagedKeys) throw this.damaged(name, why)
  }

  /** For a command that has read all rows of a kind. Throws DAMAGED_KEY. */
  checkCount(name: string, found: number, expected: number, what: string): void {
    if (found !== expected) this.rejectDamage(name, countText(found, expected, what))
  }

  /** Decodes a field of the hash `name`. Throws DAMAGED_KEY. */
  fieldOf(name: string, bytes: Bytes): FieldRow {
    if (isField(bytes)) return decodeField(bytes)
    const why = 'one of its fields cannot be decoded'
    this.rejectDamage(name, why)
    try {
      return decodeField(bytes)
    } catch {
      throw this.damaged(name, why)
    }
  }

  /** Throws WRONG_TYPE. */
  findTyped<Type extends ValueType>(name: string, wanted: Type): HeaderOf<Type> | undefined {
    const header = this.find(name)
    if (header !== undefined && header.type !== wanted)
      throw new RoundhouseError('WRONG_TYPE', { actual: header.type, wanted })
    return header as HeaderOf<Type> | undefined
  }

  /**
   * Returns the key's header, or a new one if the key is missing or expired. The caller must `store` or `settle` it.
   * Throws WRONG_TYPE.
   */
  findOrCreate<Type extends ValueType>(
    name: string,
    wanted: Type,
    create: () => HeaderOf<Type>,
  ): HeaderOf<Type> {
    const found = this.findTyped(name, wanted)
    if (found !== undefined) return found
    this.clear(name)
    return this.create(create())
  }

  /** Removes the key, whether live, expired or flushed. */
  clear(name: string): void {
    const header = this.load(name)
    if (header === undefined) this.removeFlushed(name)
    else this.remove(name, header)
  }

  /** Headers with a lower revision are flushed (flushes.ts). It is 0 unless a flush is unfinished. */
  get flushedBefore(): number {
    return this.flushes.before(this.database)
  }

  /**
   * Deletes all keys in constant time. Returns false, and does nothing, if some would have to be spared: a transaction must
   * find its locked keys unchanged. A key that this entry has stored has the revision of the flush, so it is deleted by itself.
   */
  flush(): boolean {
    if (this.level < featureLevels.flushes || this.onAccess !== null) return false
    if (this.stored.length > 0 && this.level < featureLevels.flushAfterWrites) return false
    for (const name of new Set(this.stored)) {
      const bytes = this.rows.get(this.rowOf(name))
      if (bytes !== undefined && revisionOfHeader(bytes) >= this.revision)
        this.remove(name, decodeHeader(bytes))
    }
    this.flushes.start(this.database, this.revision)
    writeCount(this.rows, systemRows.keys, 0)
    return true
  }

  /** Removes the key's header if it is flushed, and returns whether it was. No command can tell, so locks do not matter. */
  removeFlushed(name: string): boolean {
    const { flushedBefore } = this
    const bytes = flushedBefore === 0 ? undefined : this.rows.get(this.rowOf(name), true)
    if (bytes === undefined || revisionOfHeader(bytes) >= flushedBefore) return false
    const header = decodeHeader(bytes, false)
    this.unname(name, header)
    this.releaseElements(header)
    return true
  }

  /**
   * Makes later entries have revisions above this one. A restore uses it so that a revision that a client still holds,
   * for example as an ETag, can never match a different value.
   */
  raiseRevision(revision: number): void {
    if (revision <= this.revision) return
    const raised = readCount(this.rows, systemRows.raised)
    writeCount(this.rows, systemRows.raised, raised + revision - this.revision)
  }

  /** Allocates the generation of a new collection. */
  birth(): string {
    return generationOf(this.revision, this.births++)
  }

  create<Created extends Header>(header: Created): Created {
    writeCount(this.rows, systemRows.keys, this.count + 1)
    return header
  }

  store(
    name: string,
    header: Header,
    expiresAtMs = header.expiresAtMs,
    revision = this.revision,
    events?: string,
  ): void {
    if (header.revision === 0) this.removeFlushed(name)
    this.stored.push(name)
    if (header.expiresAtMs !== expiresAtMs) {
      if (header.expiresAtMs !== null) this.rows.delete(dueKey(header.expiresAtMs, 'key', name))
      if (expiresAtMs !== null) this.rows.put(dueKey(expiresAtMs, 'key', name), emptyRow)
      header.expiresAtMs = expiresAtMs
    }
    header.revision = revision
    const row = this.rowOf(name)
    // A sweep keeps the revision, because it is no write of a client. It keeps the mark for the same reason.
    const keepsMark = revision !== this.revision && this.isMarked(name)
    if (header.type === 'string' && header.long !== undefined)
      putRow(this.rows, row, LongRow.ofHeader(header, header.long))
    else this.rows.put(row, encodeHeader(header, this.arena))
    if (revision === this.revision) this.onKey(row, 'set', events)
    if (keepsMark) this.mark(name)
  }

  /** See commands/keys/marks.ts. */
  isMarked(name: string): boolean {
    const bytes = this.rows.get(this.rowOf(name), true)
    return bytes !== undefined && isMarkedHeader(bytes)
  }

  /** The key must exist. Its revision stays, so watches and guards see no change. */
  mark(name: string): void {
    const row = this.rowOf(name)
    this.rows.put(row, markedHeader(this.rows.get(row)!))
  }

  /** O(1) for a collection of any size: the elements of a large one become garbage. */
  remove(name: string, header: Header): void {
    this.unname(name, header)
    this.noteRemoval(name, header)
    this.releaseElements(header)
    writeCount(this.rows, systemRows.keys, this.count - 1)
  }

  private releaseElements(header: Header): void {
    if (!hasRows(header) || this.deleteFewElements(header)) return
    const garbage = prefixes.garbage + header.generation
    // A list that is empty now may still have rows left by a trim. Mark its whole generation as garbage.
    if (header.type === 'stream' || sizeOf(header) > 0 || this.rows.get(garbage) !== undefined)
      this.rows.put(garbage, emptyRow)
  }

  /** Deletes the rows of a small hash or set, which costs less than sweeping them. Returns false if it leaves them. */
  private deleteFewElements(header: RowsHeader): boolean {
    const isFlat = header.type === 'set' || (header.type === 'hash' && header.expiringFields === 0)
    const size = sizeOf(header)
    if (this.level < featureLevels.smallDeletions || !isFlat || size === 0 || size > fewElements.countMax)
      return false
    // Opening a range examines all rows that the entry has written, so deleting many keys would take quadratic time.
    if (++this.smallDeletions > fewElements.perEntryMax) return false
    const prefix = prefixes.field + header.generation
    const found: string[] = []
    let bytes = 0
    for (const [row, { length }] of this.rows.range(prefix, endOf(prefix))) {
      bytes += length
      if (bytes > fewElements.bytesMax) return false
      // The sweep finds out whether it belongs to a group that shares the generation (damage.ts).
      if (this.sparesSharedRows && isOffsetRow(row)) return false
      found.push(row)
    }
    for (const row of found) this.rows.delete(row)
    return true
  }

  /** Stores a collection after elements were removed, or deletes it if it is empty. */
  settle(name: string, header: Header, revision = this.revision): void {
    if (sizeOf(header) === 0) this.remove(name, header)
    else this.store(name, header, header.expiresAtMs, revision)
  }

  /** Overwrites `to`. This is O(1), because elements belong to the generation rather than the name. */
  rename(from: string, to: string, header: Header): void {
    this.unname(from, header)
    this.noteRemoval(from, header)
    this.clear(to)
    if (header.expiresAtMs !== null) this.rows.put(dueKey(header.expiresAtMs, 'key', to), emptyRow)
    if (fieldsDueMsOf(header) !== 0) this.rows.put(dueKey(fieldsDueMsOf(header), 'fields', to), emptyRow)
    if (hasRows(header) && (header.type === 'list' || header.type === 'stream')) {
      const garbage = prefixes.garbage + header.generation
      if (this.rows.get(garbage) !== undefined) this.rows.put(garbage, fromLatin1(to))
    }
    this.store(to, header)
  }

  /** Deletes the header and its entries in the due index. */
  private unname(name: string, header: Header): void {
    this.rows.delete(this.rowOf(name))
    // A header without a revision was never stored: a command created an empty collection and discarded it.
    if (header.revision !== 0) this.absences.drop(name)
    if (header.expiresAtMs !== null) this.rows.delete(dueKey(header.expiresAtMs, 'key', name))
    if (fieldsDueMsOf(header) !== 0) this.rows.delete(dueKey(fieldsDueMsOf(header), 'fields', name))
    if (isUndecodable(header)) this.dropReferences(name)
  }

  /** Searches for the rows that name a key, because its header no longer says where they are. */
  private dropReferences(name: string): void {
    const found: string[] = []
    for (const [row] of this.rows.range(prefixes.due, endOf(prefixes.due))) {
      const due = parseDueKey(row)
      if (due.name === name && (due.kind === 'key' || due.kind === 'fields')) found.push(row)
    }
    for (const [row, value] of this.rows.range(prefixes.garbage, endOf(prefixes.garbage)))
      if (toLatin1(value) === name) found.push(row)
    for (const row of found) this.rows.delete(row)
  }

  private noteRemoval(name: string, { expiresAtMs }: Header): void {
    this.onKey(this.rowOf(name), expiresAtMs !== null && expiresAtMs <= this.logNowMs ? 'expire' : 'delete')
  }

  /** Rejects a reply with too many elements before they are read. Throws REPLY_TOO_LARGE. */
  checkReplySize(elements: number, description: string, hint: string): void {
    if (elements > this.limits.rowsVisitedMax)
      throw new RoundhouseError('REPLY_TOO_LARGE', {
        max: this.limits.replyBytesMax,
        hint: `${description} has more than ${this.limits.rowsVisitedMax} elements, ${hint}`,
      })
  }

  /** Reads a range of rows for copying. Throws INVALID_ARGUMENT if it is more than one command may move. */
  collect(from: string, to: string): (readonly [row: string, value: Bytes])[] {
    const found: (readonly [string, Bytes])[] = []
    let bytes = 0
    for (const row of this.rows.range(from, to)) {
      found.push(row)
      bytes += row[0].length + row[1].length
      this.checkCopySize(found.length, bytes)
    }
    return found
  }

  /** Throws INVALID_ARGUMENT if this is more than one command may move. */
  checkCopySize(elements: number, bytes: number): void {
    if (elements > this.limits.rowsVisitedMax || bytes > this.limits.movedBytesMax)
      throw new LimitError('INVALID_ARGUMENT', {
        what: 'copy of a large key',
        accepted: `at most ${this.limits.rowsVisitedMax} elements and ${this.limits.movedBytesMax} bytes`,
      })
  }

  isExpired(expiresAtMs: number | null): boolean {
    if (expiresAtMs === null) return false
    this.expiryObserver?.onExpiry(expiresAtMs)
    if (expiresAtMs <= this.logNowMs) return true
    if (this.wallNowMs !== null && expiresAtMs <= this.wallNowMs) this.clockWanted = true
    return false
  }

  isLive(header: Header): boolean {
    if (this.isExpired(header.expiresAtMs)) return false
    if (header.type !== 'hash' || isPacked(header) || header.fields > header.expiringFields) return true
    this.expiryObserver?.onLastField(header, this.rows)
    // Every field has an expiry, so the hash is live only if some field is. Usually none is due yet.
    if (header.fieldsDueMs > this.nowMs) return true
    if (!this.hasFieldAfter(header, this.logNowMs)) return false
    if (this.wallNowMs !== null && !this.hasFieldAfter(header, this.nowMs)) this.clockWanted = true
    return true
  }

  private hasFieldAfter(header: HashHeader, ms: number): boolean {
    const prefix = prefixes.fieldDue + header.generation
    return this.rows.range(prefix + numberKey(ms + 1), endOf(prefix)).next() !== null
  }
}

/** Returns the number of elements, including a hash's expired fields. A string counts as one. */
export function sizeOf(header: Header): number {
  if (isPacked(header)) return header.type === 'hash' ? header.items.count / 2 : header.items.count
  switch (header.type) {
    case 'string':
      return 1
    case 'hash':
      return header.fields
    case 'list':
      return header.tail - header.head
    case 'set':
    case 'zset':
      return header.members
    case 'stream':
      return header.length
  }
}

/** Throws OVERLOADED if the collection would exceed `elementsMax`. */
export function checkGrowth(header: Header, by: number): void {
  if (sizeOf(header) + by > limits.elementsMax)
    throw new RoundhouseError('OVERLOADED', {
      what: `elements of one ${header.type}`,
      max: limits.elementsMax,
    })
}
