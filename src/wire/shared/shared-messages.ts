/**
 * A large published message is encoded once for all its subscribers, and a node counts it once (connections.ts). With a copy for
 * each, a single PUBLISH would allocate its size times the number of subscribers before any limit could act.
 */
import type { Bytes } from '../../base/lib/bytes.ts'

/** A message of this size is shared. It is also the part that a connection copies at a time if memory is short. */
export const sharedBytesMin = 16 * 1024

const encodings = new WeakMap<Bytes, Map<string, Buffer>>()

/** `variant` must name everything besides `message` that the encoding depends on. */
export function encodeOnce(message: Bytes, variant: readonly unknown[], encode: () => Buffer): Buffer {
  const known = encodings.get(message) ?? new Map<string, Buffer>()
  encodings.set(message, known)
  const name = JSON.stringify(variant)
  const encoded = known.get(name) ?? encode()
  known.set(name, encoded)
  return encoded
}
