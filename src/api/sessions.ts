/**
 * Sequences for writes, so that a write that is sent again is applied once. A session is 16 bytes that begin with the
 * time; a sequence is given out once and keeps its session through all attempts. `ackedBelow` tells the shards which
 * replies nobody will ask for again; it never passes a sequence that is unsettled, or its retry would be refused.
 *
 * The shards keep at most 1,024 replies above the mark. One write that hangs holds its session's mark, so after 1,000
 * further writes another session takes over. Those that have room again come before a new one: a shard keeps each for an hour,
 * and a steady load of over 1,000 writes under way would fill its table within minutes.
 */
import { createHash, randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { ClusterTime } from './cluster-time.ts'

/** Sequences between the mark and the last one given out. Below the shards' limit of 1,024. */
const spanMax = 1_000
/** The shards refuse sessions that they don't know when they are 55 minutes old; a write is tried for at most five. */
const ageMsMax = 45 * 60_000
/** Sessions that hang at one time, by default.  */
const sessionsMaxDefault = 64

export interface SequenceNumber {
  readonly id: Buffer
  readonly sequence: number
  /** As of now: it moves between attempts. */
  ackedBelow(): number
  /** The outcome is known or given up: it will never be sent again. */
  settle(): void
}

export class Sessions {
  readonly time: ClusterTime
  private readonly sessionsMax: number
  private readonly open = new Set<Session>()
  private current: Session | null = null

  constructor(wall: () => number = Date.now, sessionsMax: number = sessionsMaxDefault) {
    this.time = new ClusterTime(wall)
    this.sessionsMax = sessionsMax
  }

  /** Sessions with writes under way, and the one that the next write takes. */
  get count(): number {
    return [...this.open].filter(session => !session.isIdle || session === this.current).length
  }

  /** null: too many sessions hang; there is room when one of their writes settles. `isOwn`: see ProcessSessions. */
  take(_isOwn = false): SequenceNumber | null {
    const { current } = this
    if (current === null || current.span >= spanMax || !this.isFresh(current)) this.current = this.next()
    const session = this.current
    if (session === null) return null
    const sequence = session.take()
    return {
      id: session.id,
      sequence,
      ackedBelow: () => session.low,
      settle: () => session.settle(sequence),
    }
  }

  private next(): Session | null {
    for (const session of this.open) {
      if (session.span <= spanMax / 2 && this.isFresh(session)) return session
      if (session.isIdle) this.open.delete(session)
    }
    if (this.open.size >= this.sessionsMax) return null
    const session = new Session(this.time.now())
    this.open.add(session)
    return session
  }

  /** A clock that was set back would make an old session look young. Two nodes tell nearly the same time, not the same. */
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

class Session {
  readonly id: Buffer
  readonly createdMs: number
  private next = 1
  /** All sequences below are settled. */
  low = 1
  /** Settled ones above `low`. */
  private readonly settled = new Set<number>()

  constructor(wallMs: number) {
    this.createdMs = wallMs
    this.id = sessionId(wallMs)
  }

  get span(): number {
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
    if (sequence === this.low) this.low++
    else this.settled.add(sequence)
    while (this.settled.delete(this.low)) this.low++
  }
}
