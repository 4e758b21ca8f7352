/**
 * The encrypted form of an object. It is the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár, 2015) over AES-256-GCM.
 *
 * ```
 *  object  = head | segment…
 *  head    = "RHCRYPT" | version u8 (1) | key ID 8 bytes | salt 32 bytes
 *  segment = ciphertext of 65,536 bytes, and of fewer in the last | tag 16 bytes
 *  key     = HKDF-SHA-256(secret, salt = head, info = the object's name without its folder)
 *  nonce   = segment number in 11 bytes, big-endian | 1 for the last segment, otherwise 0
 * ```
 * Each object has a key of its own, so no nonce repeats. The key depends on the name, and the nonce on the position, so an object
 * that is altered, renamed, reordered or truncated cannot be decrypted. The folder is left out because operators rename and copy
 * backups. A manifest has the checksums of its files, and the header of an archive's file names its cluster.
 */
import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto'
import { isError, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import type { ChunkReader } from './chunk-reader.ts'
import { type Key, type Keys, unencrypted } from './keys.ts'
import type { Fill } from './ports.ts'

const magic = Buffer.from('RHCRYPT')
const version = 1
export const headBytes = 48
const segmentBytes = 65_536
const tagBytes = 16
export const sealedBytes = segmentBytes + tagBytes
/** Segments are written and yielded in batches, because each call of the storage has a fixed cost. */
const batchSegmentsMax = 16

/** What must be read to decrypt the start of an object. */
export const firstSegmentEnd = headBytes + sealedBytes

/** The key file does not open the object. */
export class MissingKey extends RoundhouseError<'BACKUP'> {}

/** Damage to the head of an object looks like a missing key. Both affect only what needs that object. */
export const isUnreadable = (error: unknown): error is Error =>
  isError(error, 'CORRUPT') || error instanceof MissingKey

export const encryptedBytesOf = (bytes: number) =>
  headBytes + bytes + tagBytes * (Math.floor(bytes / segmentBytes) + 1)

const objectKeyOf = ({ secret }: Key, head: Buffer, name: string) =>
  Buffer.from(hkdfSync('sha256', secret, head, name.slice(name.lastIndexOf('/') + 1), 32))

function nonceOf(segment: number, isLast: boolean): Buffer {
  const nonce = Buffer.alloc(12)
  nonce.writeUIntBE(segment, 5, 6)
  nonce[11] = isLast ? 1 : 0
  return nonce
}

function joined(chunks: Buffer[]): Buffer {
  const whole = Buffer.concat(chunks)
  for (const chunk of chunks.splice(0)) dispose(disposable(chunk))
  return whole
}

export function encrypting(key: Key, name: string, fill: Fill): Fill {
  return async write => {
    const head = Buffer.concat([magic, Buffer.of(version), Buffer.from(key.id, 'hex'), randomBytes(32)])
    const objectKey = objectKeyOf(key, head, name)
    const batch: Buffer[] = [head]
    const flush = async () => {
      const bytes = joined(batch)
      await write(bytes)
      dispose(disposable(bytes))
    }
    const segment = Buffer.allocUnsafeSlow(segmentBytes)
    let [count, filled] = [0, 0]
    const seal = (bytes: Bytes) => {
      const cipher = createCipheriv('aes-256-gcm', objectKey, nonceOf(count++, bytes.length < segmentBytes))
      batch.push(cipher.update(bytes), cipher.final(), cipher.getAuthTag())
    }
    await fill(async bytes => {
      for (let at = 0; at < bytes.length; ) {
        const piece = bytes.subarray(at, at + segmentBytes - filled)
        at += piece.length
        if (piece.length < segmentBytes) segment.set(piece, filled)
        filled = (filled + piece.length) % segmentBytes
        if (filled > 0) return
        seal(piece.length < segmentBytes ? segment : piece)
        if (count % batchSegmentsMax === 0) await flush()
      }
    })
    seal(segment.subarray(0, filled))
    await flush()
  }
}

/** The ID of the key of an object that starts with these bytes, or null if it is not encrypted. */
export function keyIdOf(start: Buffer): string | null {
  return start.subarray(0, magic.length).equals(magic) ? start.toString('hex', 8, 16) : null
}

/** Returns the authentic content of the segment with this number. Throws CORRUPT. */
export type Unseal = (segment: Buffer, count: number) => Buffer

/** Returns null for an object that is not encrypted. `path` ends with the object's name. Throws MissingKey and CORRUPT. */
export function unsealerOf(head: Buffer, path: string, keys: Keys): Unseal | null {
  const rejection = (why: string) => new MissingKey('BACKUP', { directory: path, why })
  const corrupt = (what: string) => new RoundhouseError('CORRUPT', { where: path, what })
  const id = keyIdOf(head)
  if (id === null && keys.readsUnencrypted) return null
  if (head.length < headBytes) throw corrupt('it is truncated')
  // No object starts like this, with or without a key.
  if (head.every(byte => byte === 0)) throw corrupt('it starts with zeros')
  if (id === null)
    throw rejection(
      `it is not encrypted, or its start was altered; if it was written without a key, add the line "${unencrypted}" to the key file`,
    )
  if (head[magic.length] !== version)
    throw rejection(
      `it has encryption format ${head[magic.length]}, so it was altered or needs a newer release`,
    )
  if (keys.all.length === 0) throw rejection(`it is encrypted with the key ${id}; pass --backup-key-file`)
  const key = keys.all.find(each => each.id === id)
  if (key === undefined)
    throw rejection(
      `it is encrypted with the key ${id}, but the key file has only ${keys.all.map(each => each.id).join(', ')}`,
    )
  const objectKey = objectKeyOf(key, head, path)
  return (segment, count) => {
    if (segment.length < tagBytes) throw corrupt('it is truncated')
    const isLast = segment.length < sealedBytes
    const decipher = createDecipheriv('aes-256-gcm', objectKey, nonceOf(count, isLast))
    decipher.setAuthTag(segment.subarray(-tagBytes))
    const content = decipher.update(segment.subarray(0, -tagBytes))
    try {
      decipher.final()
    } catch {
      throw corrupt(
        `it cannot be decrypted at byte ${count * segmentBytes}: it was altered, truncated, or swapped with another object`,
      )
    }
    return content
  }
}

/** The stored range of the segments that have this range of the content. */
export const sealedRange = (from: number, to: number): [number, number] => [
  headBytes + Math.floor(from / segmentBytes) * sealedBytes,
  headBytes + Math.ceil(to / segmentBytes) * sealedBytes,
]

/** Yields the content from a position, and only bytes that are authentic. `stored` must be at the segment that has it. Throws CORRUPT. */
export async function* decrypted(stored: ChunkReader, unseal: Unseal, from: number): AsyncGenerator<Buffer> {
  const batch: Buffer[] = []
  let skipped = from % segmentBytes
  for (let count = Math.floor(from / segmentBytes), isLast = false; !isLast; count++) {
    const segment = await stored.take(sealedBytes)
    isLast = segment.length < sealedBytes
    batch.push(unseal(segment, count))
    // A reader that wants no more than what has arrived does not cause another request.
    if (stored.pendingBytes >= sealedBytes && batch.length < batchSegmentsMax) continue
    yield joined(batch).subarray(skipped)
    skipped = 0
  }
}
