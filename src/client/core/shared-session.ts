/**
 * Writes that come alone, one a process: `roundhouse set` in a loop.
 *
 * A session of its own for each would be a row in the shard for an hour, and ten thousand of them fill its table for
 * everybody. So all processes of one user on one machine share a session, a new one each half hour, without speaking to
 * each other: its id is made of the half hour, the machine's name and the user, and a sequence is the moment, with enough
 * beside it that no two are the same.
 *
 *   session   the half hour, ms since 1970 (48 bits) · 80 bits of SHA-256 over it, host name and user id
 *   sequence  1 + ms within the half hour (21 bits) · random (32 bits)
 *
 * What a minute ago was begun is given up by now: no process that shares a session retries for longer. So a write
 * acknowledges all that is older, and a shard keeps the answers of a minute. One that comes late after all (its process was
 * frozen) is refused as stale and never applied.
 *
 * Where the session has no room (a thousand writes a minute to one shard), or a clock has stepped, a command goes without
 * one: once, for without a session it may not be sent again. Records that are refused so go on under a session of the process.
 */
import { createHash, randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import { type SequenceNumber, Sessions, sessionId } from '../../api/sessions.ts'

const periodMs = 30 * 60_000
/** Calls that may take longer get a session of their own. */
const sharedTimeoutMsMax = 30_000
/** No write is retried for longer. */
const givenUpMs = 60_000
const randomRange = 2 ** 32
/** A process that makes more writes takes a session of its own. */
const sharedMax = 4

/** `place`: whose processes share it. */
export function sharedSequence(
  wallMs: number,
  place = `${hostname()} ${process.getuid?.() ?? 0}`,
): SequenceNumber {
  const periodStartMs = Math.floor(wallMs / periodMs) * periodMs
  const ofPlace = createHash('sha256').update(`${periodStartMs} ${place}`).digest()
  const id = sessionId(periodStartMs, ofPlace.subarray(0, 10))
  const first = (ms: number) => (1 + ms) * randomRange
  const givenUpBefore = wallMs - periodStartMs - givenUpMs
  return {
    id,
    sequence: first(wallMs - periodStartMs) + randomBytes(4).readUInt32BE(),
    ackedBelow: () => (givenUpBefore > 0 ? first(givenUpBefore) : 0),
    settle: () => {},
  }
}

/** For a process that may make one write and end. `timeoutMs`: how long each is tried. */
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
