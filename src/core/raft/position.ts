/**
 * An (index, term) pair, which identifies the whole log up to it (log matching, Raft §5.3). A vote response carries one
 * as its context. A granted vote echoes the candidate's last entry from the request. A rejected vote carries the last
 * entry that the voter knows to be committed.
 *
 *   0                8               16
 *   ┌───────────────┬───────────────┐
 *   │ index, u64 BE │ term, u64 BE  │
 *   └───────────────┴───────────────┘
 */
const positionBytes = 16

export function encodePosition(index: number, term: number): Uint8Array {
  const bytes = new Uint8Array(positionBytes)
  const view = new DataView(bytes.buffer)
  view.setBigUint64(0, BigInt(index))
  view.setBigUint64(8, BigInt(term))
  return bytes
}

/** Returns null for invalid bytes, since they come from the network. */
export function decodePosition(bytes: Uint8Array): { readonly index: number; readonly term: number } | null {
  if (bytes.length !== positionBytes) return null
  const view = new DataView(bytes.buffer, bytes.byteOffset, positionBytes)
  const index = Number(view.getBigUint64(0))
  const term = Number(view.getBigUint64(8))
  return Number.isSafeInteger(index) && Number.isSafeInteger(term) ? { index, term } : null
}
