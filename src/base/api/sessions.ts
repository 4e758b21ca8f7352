/**
 * Assigns sequence numbers to writes, so that a retried write is applied only once. A session ID is 16 bytes and starts
 * with its creation time. Each sequence number is issued once, and a write keeps its session across retries.
 * `ackedBelow` tells the shards which stored replies they can discard. It never passes an unsettled sequence number,
 * because that write's retry would be rejected.
 *
 * Shards store at most 1,024 replies above `ackedBelow`. One stuck write holds it back, so after 1,000 more writes
 * another session takes over. Existing sessions with free capacity are reused first: a shard retains each session for
 * an hour, and a steady load of over 1,000 writes in flight would otherwise fill its table within minutes.
 */
import { createHash, randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { ClusterTime } from './cluster-time.ts'

/** Limit on the distance from `ackedBelow` to the newest sequence number. It is below the shards' limit of 1,024. */
const windowMax = 1_000
/** Shards reject an unknown session once it is 55 minutes old, and a write is retried for at most five minutes. */
const ageMsMax = 45 * 60_000
/** Default limit on sessions that are open at the same time. */
const sessionsMaxDefault = 64

export interface SequenceNumber {
  readonly id: Buffer
  readonly sequence: number
  /** Returns the current value, which can advance between attempts. */
  ackedBelow(): number
  /** Declares that the write will never be sent again, because its outcome is known or it was abandoned. */
  settle(): void
}

export class Sessions {
  readonly time: ClusterTime
  private readonly sessionsMax: number
  private readonly newId: (atMs: number) => Buffer
  private readonly open = new Set<Session>()
  private current: Session | null = null

  constructor(
    wall: () => number = Date.now,
    sessionsMax: number = sessionsMaxDefault,
    newId: (atMs: number) => Buffer = sessionId,
  ) {
    this.newId = newId
    this.time = new ClusterTime(wall)
    this.sessionsMax = sessionsMax
  }

  /** Number of sessions that have writes in flight or will be used for the next write. */
  get count(): number {
    return [...this.open].filter(session => !session.isIdle || session === this.current).length
  }

  /** Returns null if all sessions are full, until one of their writes settles. For `isOwn`, see ProcessSessions. */
  take(_isOwn = false): SequenceNumber | null {
    const { current } = this
    if (current === null || current.window >= windowMax || !this.isFresh(current)) this.current = this.next()
    const session = this.current
    if (session === null) return null
    return new TakenSequence(session, session.take())
  }

  private next(): Session | null {
    for (const session of this.open) {
      if (session.window <= windowMax / 2 && this.isFresh(session)) return session
      if (session.isIdle) this.open.delete(session)
    }
    if (this.open.size >= this.sessionsMax) return null
    const nowMs = this.time.now()
    const session = new Session(nowMs, this.newId(nowMs))
    this.open.add(session)
    return session
  }

  /**
   * A negative age means that the clock was set back, which could make an old session look young. A small negative age
   * is allowed because the clocks of nodes differ slightly.
   */
  private isFresh({ createdMs }: Session): boolean {
    const age = this.time.now() - createdMs
    return age > -5_000 && age < ageMsMax
  }
}

/**
 * The five bytes that mark the sessions of one program on one machine. Shards limit sessions per origin, so a program that
 * leaks them blocks only itself (keyspace/sessions.ts).
 */
export function originOf(program: string): Buffer {
  return Buffer.from([0xc1, 0x1d, ...createHash('sha256').update(program).digest().subarray(0, 3)])
}

const ownOrigin = originOf(`${hostname()} ${process.getuid?.() ?? 0} ${process.argv[1] ?? ''}`)

/**
 * Returns a 16-byte session ID: the time in ms (six bytes, big-endian), then `chance`. By default that is the origin and
 * five random bytes, which only have to differ among the sessions that one origin creates in the same millisecond.
 */
export function sessionId(
  atMs: number,
  chance: Uint8Array = Buffer.concat([ownOrigin, randomBytes(5)]),
): Buffer {
  const id = Buffer.alloc(16)
  id.writeUIntBE(Math.floor(atMs), 0, 6)
  id.set(chance, 6)
  return id
}

/** The gRPC metadata key for the session of an administrative call: the ID in hexadecimal, the sequence and `ackedBelow`. */
export const sessionHeader = 'roundhouse-session'

export const sessionText = (number: SequenceNumber) =>
  `${number.id.toString('hex')}:${number.sequence}:${number.ackedBelow()}`

/** Returns null if the text is malformed. */
export function parseSession(text: string): { id: Buffer; sequence: number; ackedBelow: number } | null {
  const [, id = '', ...numbers] = /^([0-9a-f]{32}):([1-9]\d*):(\d+)$/i.exec(text) ?? []
  const [sequence = Number.NaN, ackedBelow = Number.NaN] = numbers.map(Number)
  if (!Number.isSafeInteger(sequence) || !Number.isSafeInteger(ackedBelow)) return null
  return { id: Buffer.from(id, 'hex'), sequence, ackedBelow }
}

class TakenSequence implements SequenceNumber {
  readonly id: Buffer
  readonly sequence: number
  private readonly session: Session

  constructor(session: Session, sequence: number) {
    this.id = session.id
    this.sequence = sequence
    this.session = session
  }

  ackedBelow(): number {
    return this.session.low
  }

  settle(): void {
    this.session.settle(this.sequence)
  }
}

class Session {
  readonly id: Buffer
  readonly createdMs: number
  private next = 1
  /** All sequence numbers below this one are settled. */
  low = 1
  /** A ring with a 1 for each settled sequence number above `low`. `Sessions` keeps the window within its size. */
  private readonly settled = new Uint8Array(windowMax)

  constructor(wallMs: number, id: Buffer) {
    this.createdMs = wallMs
    this.id = id
  }

  get window(): number {
    return this.next - this.low
  }

  get isIdle(): boolean {
    return this.low === this.next
  }

  take(): number {
    return this.next++
  }

  settle(sequence: number): void {
    if (sequence < this.low) return
    const { settled } = this
    settled[sequence % windowMax] = 1
    while (settled[this.low % windowMax] === 1) settled[this.low++ % windowMax] = 0
  }
}
