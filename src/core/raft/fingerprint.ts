/**
 * An index and a term identify an entry only while no voter forgets its vote. After a node is restored from an old disk,
 * a term can have a second leader, which writes other entries at the same positions. A fingerprint tells them apart.
 *
 * Fingerprints are compared between nodes, so this function must stay the same in all releases.
 */

/** The start of an entry has its timestamp and its first key. */
const hashedBytesMax = 256

/** FNV-1a over the length and the first bytes of an entry's data. Never 0, which means "unknown". */
export function fingerprintOf(data: Uint8Array): number {
  const prime = 0x01000193
  let hash = Math.imul(0x811c9dc5 ^ data.length, prime)
  for (let i = 0; i < Math.min(data.length, hashedBytesMax); i++) hash = Math.imul(hash ^ data[i]!, prime)
  return (hash >>> 2) + 1
}
