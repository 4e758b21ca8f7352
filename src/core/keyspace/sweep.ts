import { assert } from '../../base/lib/assert.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'
import type { Fences } from './geo/fences.ts'
import type { GeoObjects } from './geo/objects.ts'
import { groupLock } from './groups/group-lock.ts'
import type { Groups } from './groups/groups.ts'
import { isOffsetRow, offsetPrefixesIn } from './groups/rows.ts'
import type { Keys } from './keys.ts'
import { limits } from './limits.ts'
import { findOpenImage } from './open-image.ts'
import { Stream } from './redis-streams/stream.ts'
import type { RowStore } from './rows/row-store.ts'
import {
  dueRange,
  elementPrefixes,
  endOf,
  generationBytes,
  type Header,
  hasRows,
  isPacked,
  isUndecodable,
  numberKey,
  parseDueKey,
  prefixes,
  readNumberKey,
} from './rows/rows.ts'
import type { SessionTable } from './sessions.ts'
import { Producers } from './streams/producers.ts'
import { TransactionalProducers } from './streams/transactional-producers.ts'
import type { Hashes } from './types/hashes.ts'

/**
 * Removes unreachable rows: expired and flushed keys, expired fields and sessions, and the elements of deleted collections and
 * trimmed lists and streams. Readers see no difference, except in the key count. A sweep also removes silent members from
 * consumer groups.
 *
 * A sweep is a log entry, limited by rows and by bytes read. `shard/upkeep/sweep-scheduler.ts` decides its time and size.
 */
export class Sweeper {
  private readonly keys: Keys
  private readonly hashes: Hashes
  private readonly sessions: SessionTable
  private readonly groups: Groups
  private readonly geoObjects: GeoObjects
  private readonly fences: Fences
  private readonly shardRows: RowStore
  /** Set by `nextGarbage` if it has passed over the rows of an open image. */
  private sparedUntilMs: number | null = null

  constructor(
    keys: Keys,
    hashes: Hashes,
    sessions: SessionTable,
    groups: Groups,
    geoObjects: GeoObjects,
    fences: Fences,
    shardRows: RowStore,
  ) {
    this.keys = keys
    this.hashes = hashes
    this.sessions = sessions
    this.groups = groups
    this.geoObjects = geoObjects
    this.fences = fences
    this.shardRows = shardRows
  }

  /** Returns the log time at which a sweep next has work, which may be in the past, or null if nothing will expire. Locked keys do not count. */
  nextDueMs(): number | null {
    const { rows } = this.keys
    if (this.fences.unfinished().some(({ namespace }) => !this.fences.isLocked(namespace))) return 0
    this.sparedUntilMs = null
    if (this.keys.flushedBefore > 0 || this.nextGarbage(prefixes.garbage, true) !== undefined) return 0
    const otherMs = earlier(this.sessions.receipts.nextDueMs(), this.sparedUntilMs)
    for (const [row] of rows.range(prefixes.due, endOf(prefixes.due), true))
      if (!this.isLocked(row)) return earlier(readNumberKey(row, 1), otherMs)
    return otherMs
  }

  /**
   * Removes what has expired by the log clock in (expiry, key) order, then garbage, then flushed keys. Returns the number of
   * rows removed, which the last key may push slightly above `rowsMax`. Without `skipsLocked`, as in entries below feature
   * level 5, locked keys use up the sweep or end it. An old sweep records level 1, so each brings `Keys.sparesSharedRows`.
   */
  sweep(rowsMax: number, skipsLocked: boolean, sparesSharedRows: boolean): number {
    const { keys } = this
    keys.sparesSharedRows = sparesSharedRows
    const due: string[] = []
    for (const [row] of keys.rows.range(...dueRange(keys.logNowMs), true)) {
      if (skipsLocked && this.isLocked(row)) continue
      due.push(row)
      if (due.length >= rowsMax) break
    }
    let swept = 0
    let bytes = 0
    for (const row of due) {
      if (swept >= rowsMax || bytes > limits.sweepBytesMax || this.fences.isAtLimit) return swept
      const { dueMs, kind, name } = parseDueKey(row)
      // A prepared transaction will run again at its own time, at which the key may not have expired.
      const isOfKey = kind === 'key' || kind === 'fields'
      if (isOfKey && keys.isLocked(name)) continue
      if (isOfKey && keys.removeFlushed(name)) swept++
      const header = isOfKey ? keys.load(name) : undefined
      const isKeyDue = kind === 'key' && header?.expiresAtMs === dueMs
      // An earlier step may have removed this row along with its key.
      if (!isKeyDue && keys.rows.get(row) === undefined) continue
      if (kind === 'session') swept += this.sessions.sweep(name, dueMs, keys.logNowMs, rowsMax - swept)
      else if (kind === 'group') swept += this.groups.sweep(name, dueMs)
      else if (kind === 'partition')
        swept += new TransactionalProducers(keys).sweep(name, dueMs, rowsMax - swept)
      else if (kind === 'geoObject') {
        this.geoObjects.sweep(name)
        swept++
      } else if (kind === 'producer') {
        new Producers(keys).sweep(name, dueMs)
        swept++
      } else if (kind === 'absence') {
        keys.absences.drop(name)
        swept++
      } else if (header !== undefined && isUndecodable(header)) {
        // Only the key's own expiry may remove it.
        if (kind === 'key') keys.remove(name, header)
        else keys.rows.delete(row)
        swept++
      } else if (kind === 'fields') {
        assert(
          header?.type === 'hash' && hasRows(header),
          'a field expiry refers to a key that is not a hash in rows',
        )
        swept += this.hashes.sweep(name, header, rowsMax - swept)
      } else {
        assert(header?.expiresAtMs === dueMs, 'a due row does not match the expiry of its key')
        if (header.type === 'string') bytes += header.value.length
        else if (isPacked(header)) bytes += header.items.length
        keys.remove(name, header)
        swept++
      }
    }
    if (swept < rowsMax) swept += this.sessions.receipts.sweep(keys.logNowMs, rowsMax - swept)
    if (swept < rowsMax) swept += this.geoObjects.startFences(rowsMax - swept, skipsLocked)
    if (swept < rowsMax)
      swept += this.sweepGarbage(rowsMax - swept, limits.sweepBytesMax - bytes, skipsLocked)
    if (swept < rowsMax) swept += this.sweepFlushed(rowsMax - swept, limits.sweepBytesMax - bytes)
    return swept
  }

  /** Continues an unfinished flush (flushes.ts), and returns the number of headers that it has visited. */
  private sweepFlushed(rowsMax: number, bytesMax: number): number {
    const { keys } = this
    const { flushes, database } = keys
    if (keys.flushedBefore === 0) return 0
    const names: string[] = []
    let bytes = 0
    let next: string | null = null
    const from = prefixes.header + flushes.cursorOf(database)
    for (const [row, { length }] of keys.rows.range(from, endOf(prefixes.header))) {
      const name = row.slice(prefixes.header.length)
      if (names.length >= rowsMax || bytes > bytesMax) {
        next = name
        break
      }
      names.push(name)
      bytes += length
    }
    for (const name of names) keys.removeFlushed(name)
    // Rows are committed in the order of their writes, so `Flushes.hides` still finds the flush for these removals.
    flushes.advance(database, next)
    return names.length
  }

  /** Whether a transaction's lock prevents the removal that a due row asks for. */
  private isLocked(row: string): boolean {
    const { kind, name } = parseDueKey(row)
    if (kind === 'geoObject') return this.geoObjects.isLocked(name)
    if (kind === 'group') return this.keys.isLocked(groupLock(name))
    return (kind === 'key' || kind === 'fields') && this.keys.isLocked(name)
  }

  private nextGarbage(
    from: string,
    skipsLocked: boolean,
  ): readonly [row: string, value: Uint8Array] | undefined {
    // The rows remember one drained range per namespace. A later start would replace it, and every sweep would then pass
    // over the tombstones of all earlier ones.
    const isDraining = from === prefixes.garbage
    for (const garbage of this.keys.rows.range(from, endOf(prefixes.garbage), isDraining)) {
      const image = findOpenImage(this.shardRows, this.keys.logNowMs)
      if (image !== null && garbage[0].startsWith(numberKey(image.revision), 1)) {
        // The headers of these elements are still to come.
        this.sparedUntilMs = image.dueMs
        return this.nextGarbage(prefixes.garbage + numberKey(image.revision + 1), skipsLocked)
      }
      if (!skipsLocked || !this.keys.isLocked(toLatin1(garbage[1]))) return garbage
    }
    return undefined
  }

  private sweepGarbage(rowsMax: number, bytesMax: number, skipsLocked: boolean): number {
    const { rows } = this.keys
    let ofGroups: ReadonlySet<string> | undefined
    const isSpared = (row: string) => {
      if (!this.keys.sparesSharedRows || !isOffsetRow(row)) return false
      ofGroups ??= offsetPrefixesIn(rows)
      return ofGroups.has(row.slice(0, 1 + generationBytes))
    }
    let swept = 0
    let bytes = 0
    const isSpent = () => swept >= rowsMax || bytes > bytesMax
    for (let from: string = prefixes.garbage; !isSpent(); ) {
      const garbage = this.nextGarbage(from, skipsLocked)
      if (garbage === undefined) return swept
      if (skipsLocked) from = garbage[0]
      const name = toLatin1(garbage[1])
      if (this.keys.isLocked(name)) return swept
      if (name !== '' && this.keys.removeFlushed(name)) {
        // This has turned the marker of a trim into that of a deleted collection.
        swept++
        continue
      }
      const trimmed = name === '' ? undefined : this.keys.load(name)
      if (trimmed?.type === 'stream') swept += new Stream(this.keys, name, trimmed).sweep(rowsMax - swept)
      for (const [from, to] of this.garbageRanges(garbage[0].slice(1), trimmed, name !== '')) {
        const gone: string[] = []
        if (isSpent()) break
        for (const [row, value] of rows.range(from, to, true)) {
          if (isSpared(row)) continue
          gone.push(row)
          swept++
          bytes += value.length
          if (isSpent()) break
        }
        for (const row of gone) rows.delete(row)
      }
      if (isSpent()) return swept
      rows.delete(garbage[0])
      swept++
    }
    return swept
  }

  /** Returns the ranges to delete for a garbage row: the whole generation, or the trimmed ends of a list. */
  private garbageRanges(
    generation: string,
    header: Header | undefined,
    isTrim: boolean,
  ): (readonly [from: string, to: string])[] {
    const all = (prefix: string) => [prefix + generation, endOf(prefix + generation)] as const
    if (!isTrim) return elementPrefixes.map(all)
    if (header !== undefined && (header.type === 'stream' || isUndecodable(header))) return []
    assert(
      header?.type === 'list' && hasRows(header) && header.generation === generation,
      'a trim marker refers to a missing list',
    )
    const [from, to] = all(prefixes.element)
    return [
      [from, from + numberKey(header.head)],
      [from + numberKey(header.tail), to],
    ]
  }
}

const earlier = (a: number | null, b: number | null) => (a === null || b === null ? (a ?? b) : Math.min(a, b))
