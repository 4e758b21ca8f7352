/**
 * Sessions for processes that make a single write, such as `roundhouse set` in a loop.
 *
 * A session per process would occupy a row in the shard for an hour, and ten thousand of them would fill its session
 * table. All processes of one user on one machine therefore share a session, without communicating. It changes every
 * half hour.
 *
 * | field | contents |
 * |---|---|
 * | session | start of the half hour in Unix ms (48 bits), 80 bits of SHA-256 over it, the host name and the user ID |
 * | sequence | 1 + ms within the half hour (21 bits), random (32 bits) |
 *
 * No process that shares a session retries for longer than a minute. A write therefore acknowledges everything older,
 * and a shard stores one minute of replies. A write that arrives later anyway, because its process was frozen, is
 * rejected as stale and never applied.
 *
 * If the session is full (a thousand writes per minute to one shard) or a clock has jumped, a command is sent once
 * without a session. Records that are rejected for these reasons continue under a session of the process.
 */
import { createHash, randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { type SequenceNumber, Sessions, sessionId } from '../../base/api/sessions.ts'

const periodMs = 30 * 60_000
/** Calls with a longer timeout get their own session. */
const sharedTimeoutMsMax = 30_000
/** No write is retried for longer than this. */
const givenUpMs = 60_000
const randomRange = 2 ** 32
/** A process that makes more writes than this gets its own session. */
const sharedMax = 4

/** `origin` identifies the machine and the user whose processes share the session. */
export function sharedSequence(
  wallMs: number,
  origin = `${hostname()} ${process.getuid?.() ?? 0}`,
): SequenceNumber {
  const periodStartMs = Math.floor(wallMs / periodMs) * periodMs
  const ofOrigin = createHash('sha256').update(`${periodStartMs} ${origin}`).digest()
  const id = sessionId(periodStartMs, ofOrigin.subarray(0, 10))
  const first = (ms: number) => (1 + ms) * randomRange
  const givenUpBefore = wallMs - periodStartMs - givenUpMs
  return {
    id,
    sequence: first(wallMs - periodStartMs) + randomBytes(4).readUInt32BE(),
    ackedBelow: () => (givenUpBefore > 0 ? first(givenUpBefore) : 0),
    settle: () => {},
  }
}

/** Sessions for a process that may make one write and exit. `timeoutMs` is the timeout of each write. */
export class ProcessSessions extends Sessions {
  private sharedLeft: number

  constructor(timeoutMs: number) {
    super()
    this.sharedLeft = timeoutMs <= sharedTimeoutMsMax ? sharedMax : 0
  }

  override take(isOwn = false): SequenceNumber | null {
    if (isOwn) this.sharedLeft = 0
    return this.sharedLeft-- > 0 ? sharedSequence(this.time.now()) : super.take()
  }
}
