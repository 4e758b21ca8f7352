/** FNV-1a of a latin1 string. Nodes send these hashes to each other, so the function must not change. */
export function hashOfName(name: string): number {
  let hash = 0x811c9dc5 | 0
  for (let i = 0; i < name.length; i++) hash = Math.imul(hash ^ name.charCodeAt(i), 0x01000193)
  return hash
}

/** MurmurHash3's finalizer: each input bit flips about half of the output bits. Stored digests depend on it. */
export function mixedBits(bits: number): number {
  const once = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b)
  const twice = Math.imul(once ^ (once >>> 13), 0xc2b2ae35)
  return twice ^ (twice >>> 16)
}
