/** Varints (LEB128) of nonnegative safe integers, for writing into a preallocated buffer. */

/** Returns the encoded size of `value`, at seven bits per byte. */
export function varintBytes(value: number): number {
  if (value < 2 ** 14) return value < 2 ** 7 ? 1 : 2
  if (value < 2 ** 28) return value < 2 ** 21 ? 3 : 4
  if (value < 2 ** 42) return value < 2 ** 35 ? 5 : 6
  return value < 2 ** 49 ? 7 : 8
}

/** Returns the offset after the varint. */
export function writeVarint(out: Uint8Array, at: number, value: number): number {
  let next = at
  // Bit operations are several times cheaper than division, but they keep only the low 32 bits.
  let rest = value | 0
  if (value >= 2 ** 28) {
    for (let i = 0; i < 4; i++, rest >>= 7) out[next++] = rest | 0x80
    rest = (value / 2 ** 28) | 0
  }
  for (; rest >= 0x80; rest >>= 7) out[next++] = rest | 0x80
  out[next++] = rest
  return next
}
