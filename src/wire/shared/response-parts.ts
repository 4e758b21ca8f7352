/**
 * A response refers to its large values instead of copying them. One turn can finish thousands of writes that return the same
 * value, and their copies would stop the node for seconds, before any limit could free them.
 */
import type { Bytes } from '../../base/lib/bytes.ts'

export const referencedBytesMin = 64 * 1024

/** The bytes of a response, whole or in parts. They must never change. */
export type ResponseParts = Buffer | Buffer[]

/** A small part of a buffer is copied, because it would keep much more memory than it is charged for. */
export function isWorthReference(value: Bytes): boolean {
  return value.length >= referencedBytesMin && 2 * value.length >= value.buffer.byteLength
}

export function sizeOf(response: ResponseParts): number {
  return Array.isArray(response) ? response.reduce((sum, { length }) => sum + length, 0) : response.length
}

/** Returns the same bytes, with each run of small parts in one buffer. */
export function joinSmall(parts: readonly Buffer[]): Buffer[] {
  const joined: Buffer[] = []
  let from = 0
  for (const [i, part] of parts.entries()) {
    if (part.length < referencedBytesMin) continue
    if (from < i) joined.push(Buffer.concat(parts.slice(from, i)))
    joined.push(part)
    from = i + 1
  }
  if (from < parts.length) joined.push(Buffer.concat(parts.slice(from)))
  return joined
}
