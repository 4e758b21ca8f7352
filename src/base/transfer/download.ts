/** Downloads the parts of a transfer (parts.ts): as a stream, or into staged files that survive an interruption. */

import { crc32 } from '@node-rs/crc32'
import { hasCode, RoundhouseError } from '../errors.ts'
import type { Bytes } from '../lib/bytes.ts'
import { type Clock, sleep } from '../lib/clock.ts'
import { dispose } from '../lib/disposable.ts'
import type { Chunk, Part } from './parts.ts'

export interface Source {
  /** Follows the name of a part in an error, as in "of an image". */
  readonly description: string
  read(chunk: Chunk): Promise<Bytes>
  /** Times the retries of a chunk. Without it, the first failure ends the download. */
  readonly clock?: Clock
  /** Throws if the download is no longer wanted. Nothing is written after that. */
  checkWanted?(): void
}

export interface Staged {
  /**
   * Extends the first incomplete part with the records that this node already has, and returns the bytes that need not be
   * fetched. Call it before each `next`. It never rejects, and `verify` checks the result like any other.
   */
  reuse(): Promise<number>
  /** The next bytes to fetch; null when all parts are complete. */
  next(): Chunk | null
  write(part: string, position: number, bytes: Bytes): void
  /** Verifies and syncs every part. Discards those whose CRC differs and rejects with CORRUPT. They are then fetched whole. */
  verify(): Promise<void>
}

/** The first `end` bytes of a part, and their CRC. */
export interface Prefix {
  readonly end: number
  readonly crc: number
}

export const noPrefix: Prefix = { end: 0, crc: 0 }
export const attemptsMax = 5
/** The pause grows by this much after each attempt. */
const pauseMs = 200

/**
 * Passes the chunks after `before` to `write`, and returns whether the CRC of the whole part is right. The next chunk is
 * fetched while one is written, but no write outlasts the call. `write` must not keep the bytes.
 */
export async function downloadPart(
  source: Source,
  part: Part,
  chunkBytes: number,
  write: (bytes: Bytes, position: number, crc: number) => Promise<void>,
  before = noPrefix,
): Promise<boolean> {
  const fetch = (position: number) => {
    const chunk = { part: part.name, position, length: Math.min(chunkBytes, part.bytes - position) }
    if (chunk.length === 0) return null
    const fetched = withRetries(source, () => readWhole(source, chunk))
    // If writing fails first, nothing waits for this chunk.
    fetched.catch(() => {})
    return fetched
  }
  let { end, crc } = before
  for (let next = fetch(end); next !== null; ) {
    const bytes: Bytes = await next
    source.checkWanted?.()
    const position = end
    end += bytes.length
    next = fetch(end)
    crc = crc32(bytes, crc)
    await write(bytes, position, crc)
    dispose(bytes)
  }
  return crc === part.crc
}

/** Fetches what `staged` lacks, and verifies it. Parts that fail their checksum are fetched once more. */
export async function downloadStaged(
  source: Source & { chunkBytesMax?(): number },
  staged: Staged,
  observer: { onReused?(bytes: number): void; onDamaged?(error: Error): void } = {},
): Promise<void> {
  const stage = async (chunk: Chunk) => {
    const length = Math.min(chunk.length, source.chunkBytesMax?.() ?? chunk.length)
    const bytes = await readWhole(source, { ...chunk, length })
    source.checkWanted?.()
    staged.write(chunk.part, chunk.position, bytes)
    dispose(bytes)
  }
  for (let isRepeated = false; ; ) {
    source.checkWanted?.()
    const reusedBytes = await staged.reuse()
    source.checkWanted?.()
    if (reusedBytes > 0) {
      observer.onReused?.(reusedBytes)
      continue
    }
    const chunk = staged.next()
    // Writes are retried too, so that a full disk does not make the sender offer again at once.
    if (chunk !== null) await withRetries(source, () => stage(chunk))
    else
      try {
        return await staged.verify()
      } catch (error) {
        if (isRepeated || !hasCode(error, 'CORRUPT')) throw error
        isRepeated = true
        observer.onDamaged?.(error)
      }
  }
}

export function damagedPart(
  { description }: Source,
  part: string,
  what = 'checksum mismatch',
): RoundhouseError {
  return new RoundhouseError('CORRUPT', { where: `part ${part} ${description}`, what })
}

async function readWhole(source: Source, chunk: Chunk): Promise<Bytes> {
  const bytes = await source.read(chunk)
  if (bytes.length === chunk.length) return bytes
  throw damagedPart(source, chunk.part, `${bytes.length} bytes arrived instead of ${chunk.length}`)
}

async function withRetries<Result>(source: Source, work: () => Promise<Result>): Promise<Result> {
  for (let attempt = 1; ; attempt++) {
    source.checkWanted?.()
    try {
      return await work()
    } catch (error) {
      const isFinal = attempt === attemptsMax || hasCode(error, 'NO_SUCH_TRANSFER')
      if (isFinal || source.clock === undefined) throw error
      await sleep(source.clock, attempt * pauseMs)
    }
  }
}
