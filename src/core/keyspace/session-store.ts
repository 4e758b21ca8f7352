/**
 * The rows of sessions and their replies (sessions.ts), behind a write-back cache. A write changes its session in
 * memory, and `flush` turns the changes into rows. Most replies are acknowledged by then and never become a row.
 *
 * ```
 *  's' id(16)               mark, last used ms, filed ms, kept sequences [, flags]
 *  's' id(16) sequence(8)   the reply
 * ```
 * All fields of the first row are varints. The kept sequences are ascending: their count, the first, then differences.
 *
 * Invariant: the rows after a flush do not depend on when earlier flushes happened. Replicas may therefore flush at
 * different times, as long as each flushes before a checkpoint. After a crash, the journal rebuilds the cache.
 *
 * A leader's own writes need a session too, because the reply cannot be recovered from its log once a snapshot has
 * replaced the entry.
 */
import { ByteReader } from '../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../base/lib/byte-writer.ts'
import { type Bytes, toLatin1, writeLatin1 } from '../../base/lib/bytes.ts'
import type { RowStore } from './rows/row-store.ts'
import { numberKey, prefixes } from './rows/rows.ts'

/** The cache of one replica is flushed when it holds more than this. It fits one session with a full window. */
export const unwrittenBytesMax = 256 * 1024
/** The estimated memory of a cached session, and of a cached reply besides its bytes. */
const sessionOverheadBytes = 512
const replyOverheadBytes = 224
const shiftedMax = 4
const recentMax = 4
const idBytes = 16

/** An encoded reply, or the revision of a write whose reply is a plain success. Most are, and are never needed again. */
export type SessionReply = Bytes | number

/** A success has the format of commands/shared/entry-result.ts: one reply, of the kind `success`, which is true. */
export function replyBytes(reply: SessionReply): Bytes {
  if (typeof reply !== 'number') return reply
  const writer = new ByteWriter()
  writer.varint(reply)
  writer.raw(oneSuccess)
  return writer.finish()
}

const oneSuccess = Uint8Array.of(0, 1, 2, 1)
const memoryOf = (reply: SessionReply) => replyOverheadBytes + (typeof reply === 'number' ? 0 : reply.length)

export interface Session {
  readonly id: string
  flags: number
  mark: number
  lastUsedMs: number
  filedMs: number
  /** Ascending, all ≥ mark. */
  readonly sequences: number[]
  /** The reply to each of `sequences`, or null if it is in a row. */
  readonly replies: (SessionReply | null)[]
  /** Sequences that are no longer kept but still have a row. */
  readonly dropped: number[]
  isChanged: boolean
}

export function newSession(id: string, flags: number, filedMs: number): Session {
  return {
    id,
    flags,
    mark: 0,
    lastUsedMs: 0,
    filedMs,
    sequences: [],
    replies: [],
    dropped: [],
    isChanged: false,
  }
}

export class SessionStore {
  private readonly rows: RowStore
  private readonly changed = new Map<string, Session>()
  /** The sessions that were used last. Most writes come from one session of each node. */
  private readonly recent = new Array<Session | null>(recentMax).fill(null)
  /** Their IDs, because comparing bytes with a string is slow. */
  private readonly recentIds = new Uint8Array(recentMax * idBytes)
  private nextRecent = 0
  private bytes = 0

  constructor(rows: RowStore) {
    this.rows = rows
  }

  /** The estimated memory of the changes that are not in rows yet. */
  get unwrittenBytes(): number {
    return this.bytes
  }

  /** Converts an ID to latin1, without allocating if it is that of a recent session. */
  idOf(bytes: Bytes): string {
    const { recent, recentIds } = this
    for (let i = 0; i < recentMax; i++) {
      // The end of an ID is random.
      let at = idBytes - 1
      while (at >= 0 && recentIds[i * idBytes + at] === bytes[at]) at--
      if (at < 0 && recent[i] !== null) return recent[i]!.id
    }
    return toLatin1(bytes)
  }

  /** A caller that modifies the session must then call `add`. */
  get(id: string): Session | undefined {
    for (let i = 0; i < recentMax; i++) if (this.recent[i]?.id === id) return this.recent[i]!
    const session = this.changed.get(id) ?? this.read(id)
    if (session === undefined) return undefined
    this.nextRecent = (this.nextRecent + 1) % recentMax
    this.recent[this.nextRecent] = session
    writeLatin1(id, this.recentIds, this.nextRecent * idBytes)
    return session
  }

  /** Reads a session from its row, bypassing the cache. */
  read(id: string): Session | undefined {
    const bytes = this.rows.get(prefixes.session + id)
    return bytes && decodeSession(id, bytes)
  }

  /** Returns the reply at a position of `session.sequences`. */
  replyAt({ id, sequences, replies }: Session, position: number): Bytes | undefined {
    const reply = replies[position]!
    return reply === null ? this.rows.get(replyRow(id, sequences[position]!)) : replyBytes(reply)
  }

  /** Inserts a reply at a position of `session.sequences`. */
  add(session: Session, position: number, sequence: number, reply: SessionReply): void {
    const { sequences, replies } = session
    if (position === sequences.length) {
      sequences.push(sequence)
      replies.push(reply)
    } else {
      sequences.splice(position, 0, sequence)
      replies.splice(position, 0, reply)
    }
    this.bytes += memoryOf(reply)
    if (session.isChanged) return
    session.isChanged = true
    this.changed.set(session.id, session)
    this.bytes += sessionOverheadBytes
  }

  /** Drops the session's first replies. */
  dropFirst({ sequences, replies, dropped }: Session, count: number): void {
    for (let i = 0; i < count; i++) {
      const reply = replies[i]!
      if (reply === null) dropped.push(sequences[i]!)
      else this.bytes -= memoryOf(reply)
    }
    // Usually one or two are dropped, and `splice` would allocate an array for them.
    if (count > shiftedMax) {
      sequences.splice(0, count)
      replies.splice(0, count)
      return
    }
    for (let i = 0; i < count; i++) {
      sequences.shift()
      replies.shift()
    }
  }

  /** Visits the row changes that `flush` would make. A null value is a deletion. */
  visitUnwritten(visit: (row: string, value: Bytes | null) => void): void {
    for (const session of this.changed.values()) {
      const { id, sequences, replies, dropped } = session
      for (const sequence of dropped) visit(replyRow(id, sequence), null)
      for (const [i, reply] of replies.entries())
        if (reply !== null) visit(replyRow(id, sequences[i]!), replyBytes(reply))
      visit(prefixes.session + id, encodeSession(session))
    }
  }

  /** Writes the changes as rows. They belong to earlier entries, so a rollback of the current one must not undo them. */
  flush(): void {
    const rows = this.rows.committed ?? this.rows
    this.visitUnwritten((row, value) => (value === null ? rows.delete(row) : rows.put(row, value)))
    this.clear()
  }

  /** Discards the cache, including the changes that are not in rows. */
  clear(): void {
    if (this.changed.size > 0) this.changed.clear()
    this.recent.fill(null)
    this.bytes = 0
  }
}

export function replyRow(id: string, sequence: number): string {
  return prefixes.session + id + numberKey(sequence)
}

export function encodeSession({ mark, lastUsedMs, filedMs, sequences, flags }: Session): Bytes {
  const writer = new ByteWriter(32 + sequences.length * 2)
  writer.varint(mark)
  writer.varint(lastUsedMs)
  writer.varint(filedMs)
  writer.varint(sequences.length)
  writer.differences(sequences)
  // Without flags the row has the bytes that level 3 wrote.
  if (flags !== 0) writer.varint(flags)
  return writer.finish()
}

function decodeSession(id: string, bytes: Bytes): Session {
  const reader = new ByteReader(bytes)
  const session = newSession(id, 0, 0)
  session.mark = reader.varint()
  session.lastUsedMs = reader.varint()
  session.filedMs = reader.varint()
  let sequence = 0
  for (let left = reader.varint(); left > 0; left--) {
    sequence += reader.varint()
    session.sequences.push(sequence)
    session.replies.push(null)
  }
  if (!reader.isAtEnd) session.flags = reader.varint()
  reader.end()
  return session
}
