import { invalid, RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { limits } from './limits.ts'
import { Receipts } from './receipts.ts'
import type { RowStore } from './rows/row-store.ts'
import { dueKey, emptyRow, prefixes, readCount, systemRows, writeCount } from './rows/rows.ts'
import { scaled, scaleOf } from './scale.ts'
import {
  encodeSession,
  newSession,
  replyBytes,
  replyRow,
  type Session,
  type SessionReply,
  SessionStore,
  unwrittenBytesMax,
} from './session-store.ts'

/**
 * The session table: the replicated state that makes a retried write apply only once.
 *
 * ```
 *  's' id(16)                  mark, last used ms, filed ms, kept sequences [, flags]   one row per session
 *  's' id(16) sequence(8)      the reply                                   one row per applied sequence ≥ mark
 *  'e' filed(8) 's' id(16)     empty; when the sweep checks the session    one row per session
 *  'c' origin [tag(3)]         number of sessions of that origin (8)       since feature level 4
 * ```
 * The first two kinds of rows are written lazily (session-store.ts).
 *
 * **No write is applied twice, whatever the clients' clocks say.** An ID starts with a number, `created`, that the client
 * believed to be the time in ms. A shard without a live row for a session accepts it as new only while
 *
 *     created - 5 min ≤ log clock < created + 55 min
 *
 * A row lives until one hour after its last use by the log clock, which never goes back. Suppose a sequence was applied at
 * log time t. Then created ≤ t + 5 min, or the row existed and was created under the same bound earlier. The row is removed
 * at t + 60 min or later, which is created + 55 min or later, and from then on the session is rejected. So when an applied
 * sequence arrives again, either its row (or the mark above it) still exists, or its session is rejected as unknown. The
 * argument does not assume that `created` is accurate: a client with a wrong clock is rejected, never harmed. Our clients
 * use the cluster's time, renew their session within 50 minutes and abandon a write as unknown after five.
 *
 * **One client cannot exhaust the table for the others** (since feature level 4).
 * - A single-use write (`isSingleUse`) of a session without a row gets a receipt (receipts.ts) instead of a row. If the
 *   session continues, its new row adopts the receipts, and from then on only the row counts.
 * - Rows are limited per origin: the tag that a program puts into its IDs (api/sessions.ts). IDs without a tag share one
 *   origin.
 */
export interface SessionUse {
  /** 16 bytes; the first six are the creation time in ms since 1970, big-endian. */
  readonly id: Bytes
  /** Numbers the session's writes across all shards, starting at 1. */
  readonly sequence: number
  /** The client has the outcome of every sequence below this one and never sends it again. */
  readonly ackedBelow: number
}

export type SessionCheck =
  | { readonly kind: 'new' }
  | { readonly kind: 'repeated'; readonly result: Bytes }
  | { readonly kind: 'rejected'; readonly error: RoundhouseError }

/** How full a shard's tables are, from 0 to 1. For sessions it is the limit that is closest. */
export interface SessionUsage {
  readonly sessions: number
  readonly receipts: number
}

/** The session is included in the count of its origin. */
const flagCounted = 1
/** Receipts of the session may have been removed before its row adopted them. */
const flagReceiptsLost = 2

export class SessionTable {
  readonly receipts: Receipts
  readonly store: SessionStore
  private readonly rows: RowStore
  /** The count row of the largest origin seen. It is not replicated and serves only `usage`. */
  private largestOrigin: string = systemRows.origin
  /** The argument of the last `check` and its ID in latin1, which `keep` needs next. */
  private checkedUse: SessionUse | null = null
  private checkedId = ''

  constructor(rows: RowStore) {
    this.rows = rows
    this.receipts = new Receipts(rows)
    this.store = new SessionStore(rows)
  }

  /** The number of session rows, including expired ones not yet swept. */
  get count(): number {
    return readCount(this.rows, systemRows.sessions)
  }

  usage(level: number): SessionUsage {
    const { count } = this
    const ofOrigin = count === 0 ? 0 : readCount(this.rows, this.largestOrigin)
    const sessions =
      level < featureLevels.sessionReceipts
        ? count / limits.sessionsMax
        : Math.max(count / limits.sessionsTotalMax, ofOrigin / limits.sessionsPerOriginMax)
    const scale = scaleOf(this.rows)
    return { sessions: sessions / scale, receipts: this.receipts.count / limits.receiptsMax / scale }
  }

  /** Decides what happens to a write in an entry of feature level `level`. Changes no row. */
  check(use: SessionUse, logNowMs: number, level: number): SessionCheck {
    const id = this.store.idOf(use.id)
    this.checkedUse = use
    this.checkedId = id
    const row = this.store.get(id)
    if (row === undefined || row.lastUsedMs + limits.sessionIdleMs <= logNowMs)
      return this.checkUnknown(use, id, logNowMs, level)
    const mark = Math.max(row.mark, use.ackedBelow)
    if (use.sequence < mark) return stale(use, mark)
    const position = lowerBound(row.sequences, use.sequence)
    if (position < row.sequences.length && row.sequences[position] === use.sequence) {
      const result = this.store.replyAt(row, position)
      if (result !== undefined) return { kind: 'repeated', result }
    }
    if ((row.flags & flagReceiptsLost) !== 0 && mayHaveReceipt(use)) return receiptLost(this.rows)
    if (row.sequences.length - lowerBound(row.sequences, mark) >= limits.sessionSequencesMax)
      return windowFull()
    return isNew
  }

  private checkUnknown(use: SessionUse, id: string, logNowMs: number, level: number): SessionCheck {
    const aheadMs = createdAt(use.id) - logNowMs
    // This rejection is definite: at every earlier log time, the ID was even further ahead.
    if (aheadMs > limits.sessionAheadMs)
      return rejection(
        invalid(
          'session',
          `16 bytes that start with the current time in ms (6 bytes, big-endian); this ID is ${aheadMs} ms ahead of the cluster's clock`,
        ),
      )
    // Receipts are consulted at every level, because a leader with stale metadata still records level 3 in its entries.
    const mayBeReceipted = mayHaveReceipt(use)
    const result = mayBeReceipted ? this.receipts.get(id, use.sequence) : undefined
    if (result !== undefined && use.sequence >= use.ackedBelow) return { kind: 'repeated', result }
    // A session of this age may have had a row that has expired.
    if (-aheadMs >= limits.sessionIdleMs - limits.sessionAheadMs)
      return rejection(
        new RoundhouseError('OUTCOME_UNKNOWN', {
          why: `the session ID is ${-aheadMs} ms old and is unknown or has expired (is the client's clock behind?)`,
        }),
      )
    if (use.sequence < use.ackedBelow) return stale(use, use.ackedBelow)
    if (mayBeReceipted && this.receipts.mayHaveRemoved(id, use.sequence)) return receiptLost(this.rows)
    if (level < featureLevels.sessionReceipts)
      return this.count >= limits.sessionsMax ? full('sessions in this shard', limits.sessionsMax) : isNew
    if (isSingleUse(use)) return this.admitReceipt(aheadMs)
    const isFull =
      level >= featureLevels.adoptionLimit && this.adoptable(use, id).length >= limits.sessionSequencesMax
    return isFull ? windowFull() : this.admitSession(id)
  }

  /** The receipts that become the replies of the session's new row. */
  private adoptable({ ackedBelow }: SessionUse, id: string): ReturnType<Receipts['of']> {
    const receipts = this.receipts.count === 0 ? [] : this.receipts.of(id)
    return receipts.filter(([sequence]) => sequence >= ackedBelow)
  }

  /** Receipts from the future are removed last. If they filled the table, the horizon would pass every correct clock. */
  private admitReceipt(aheadMs: number): SessionCheck {
    if (aheadMs <= limits.receiptAheadMs) return isNew
    const { count } = this.receipts
    const max = scaled(this.rows, Math.ceil(limits.receiptsMax / 2), count)
    return count >= max ? full("idempotency keys that are ahead of the cluster's clock", max) : isNew
  }

  private admitSession(id: string): SessionCheck {
    const origin = originRow(id)
    const count = readCount(this.rows, origin)
    if (count >= readCount(this.rows, this.largestOrigin)) this.largestOrigin = origin
    const originMax = scaled(this.rows, limits.sessionsPerOriginMax, count)
    if (count >= originMax) return full('sessions of this client in this shard', originMax)
    const totalMax = scaled(this.rows, limits.sessionsTotalMax, this.count)
    return this.count >= totalMax ? full('sessions in this shard', totalMax) : isNew
  }

  /**
   * Records a write for which `check` returned `new`: stores the reply, advances the mark and drops the replies below it.
   * This cannot be rolled back, so the entry must be committed afterward.
   */
  keep(use: SessionUse, logNowMs: number, level: number, result: SessionReply): void {
    const { store } = this
    const id = use === this.checkedUse ? this.checkedId : store.idOf(use.id)
    // Its ID is a view of the whole entry.
    this.checkedUse = null
    const known = store.get(id)
    if (known === undefined && level >= featureLevels.sessionReceipts && isSingleUse(use)) {
      this.receipts.add(id, use.sequence, replyBytes(result))
      return
    }
    const row = known ?? this.create(use, id, logNowMs, level)
    row.lastUsedMs = logNowMs
    row.mark = Math.max(row.mark, use.ackedBelow)
    const below = lowerBound(row.sequences, row.mark)
    if (below > 0) store.dropFirst(row, below)
    store.add(row, lowerBound(row.sequences, use.sequence), use.sequence, result)
    if (store.unwrittenBytes > unwrittenBytesMax) store.flush()
  }

  private create(use: SessionUse, id: string, logNowMs: number, level: number): Session {
    const isCounted = level >= featureLevels.sessionReceipts
    const flags = (isCounted ? flagCounted : 0) | (this.receipts.mayHaveRemoved(id, 1) ? flagReceiptsLost : 0)
    const row = newSession(id, flags, logNowMs + limits.sessionIdleMs)
    for (const [sequence, result] of this.adoptable(use, id))
      this.store.add(row, row.sequences.length, sequence, result)
    this.rows.put(dueKey(row.filedMs, 'session', id), emptyRow)
    writeCount(this.rows, systemRows.sessions, this.count + 1)
    if (isCounted) this.addToOrigin(id, 1)
    return row
  }

  private addToOrigin(id: string, change: number): void {
    const origin = originRow(id)
    const count = readCount(this.rows, origin) + change
    if (count === 0) this.rows.delete(origin)
    else writeCount(this.rows, origin, count)
  }

  /**
   * Handles a session's due row: removes the session, or reschedules it if it was used since. Removes at most `rowsMax`
   * rows and returns how many. A partly removed session stays expired and due.
   */
  sweep(id: string, filedMs: number, logNowMs: number, rowsMax: number): number {
    // This works on rows, because a sweep can be rolled back and the cache cannot.
    this.store.flush()
    const row = this.store.read(id)
    if (row === undefined || row.filedMs !== filedMs) {
      this.rows.delete(dueKey(filedMs, 'session', id))
      return 1
    }
    const dueMs = row.lastUsedMs + limits.sessionIdleMs
    if (dueMs > logNowMs) {
      this.rows.delete(dueKey(filedMs, 'session', id))
      this.rows.put(dueKey(dueMs, 'session', id), emptyRow)
      row.filedMs = dueMs
      this.rows.put(prefixes.session + id, encodeSession(row))
      return 1
    }
    const going = row.sequences.splice(0, rowsMax)
    for (const sequence of going) this.rows.delete(replyRow(id, sequence))
    if (row.sequences.length > 0 || going.length === rowsMax) {
      this.rows.put(prefixes.session + id, encodeSession(row))
      return going.length
    }
    this.rows.delete(prefixes.session + id)
    this.rows.delete(dueKey(filedMs, 'session', id))
    writeCount(this.rows, systemRows.sessions, this.count - 1)
    if ((row.flags & flagCounted) !== 0) this.addToOrigin(id, -1)
    return going.length + 1
  }
}

/** `'s' id(16) sequence(8)` */
const replyKeyChars = 25

/**
 * A reply row is written only once. Afterward its sequence is a duplicate, is below the mark, or belongs to a rejected
 * session.
 */
export function isPutOnce(row: string): boolean {
  return row.length === replyKeyChars && row[0] === prefixes.session
}

/** Returns the first six bytes of a session ID: its creation time by the client's clock, in ms since 1970. */
export function createdAt(id: Bytes): number {
  let ms = 0
  for (let i = 0; i < 6; i++) ms = ms * 256 + id[i]!
  return ms
}

/**
 * The first write of a session may be its only one. So is a request with an idempotency key, a version 7 UUID, although a
 * produce request has one sequence per partition, from 2 to 1,025 (wire/http/produce.ts).
 */
function isSingleUse(use: SessionUse): boolean {
  return use.sequence === 1 || (use.ackedBelow === 1 && mayHaveReceipt(use))
}

/** Depends only on what is the same in every attempt of a write, which `ackedBelow` is not. */
function mayHaveReceipt({ id, sequence }: SessionUse): boolean {
  return sequence === 1 || (id[6]! >> 4 === 7 && sequence <= 1_025)
}

/** Bytes 6 and 7 of an ID whose next three bytes name its origin. */
const originMarker = '\xc1\x1d'

function originRow(id: string): string {
  return id.startsWith(originMarker, 6) ? systemRows.origin + id.slice(8, 11) : systemRows.origin
}

const isNew: SessionCheck = { kind: 'new' }

function stale({ sequence }: SessionUse, ackedBelow: number): SessionCheck {
  return rejection(new RoundhouseError('SESSION_STALE', { sequence, ackedBelow }))
}

function full(what: string, max: number): SessionCheck {
  return rejection(new RoundhouseError('SESSION_FULL', { what, max }))
}

function windowFull(): SessionCheck {
  return full('unacknowledged sequences of this session', limits.sessionSequencesMax)
}

function receiptLost(rows: RowStore): SessionCheck {
  const max = limits.receiptsMax * scaleOf(rows)
  const why = `the idempotency key or session is older than the last ${max} that this shard remembers`
  return rejection(new RoundhouseError('OUTCOME_UNKNOWN', { why }))
}

function rejection(error: RoundhouseError): SessionCheck {
  return { kind: 'rejected', error }
}

/** Returns the index of the first number ≥ `value` in an ascending list. */
function lowerBound(ascending: readonly number[], value: number): number {
  let from = 0
  let to = ascending.length
  // Most writes have the highest sequence so far and acknowledge nothing new.
  if (to === 0 || ascending[0]! >= value) return 0
  if (ascending[to - 1]! < value) return to
  while (from < to) {
    const middle = (from + to) >>> 1
    if (ascending[middle]! < value) from = middle + 1
    else to = middle
  }
  return from
}
