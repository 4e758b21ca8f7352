/** Varints (LEB128) of nonnegative safe integers, for writing into a preallocated buffer. */

/** Returns the encoded size of `value`, at seven bits per byte. */
export function varintBytes(value: number): number {
  let bytes = 1
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 0x80)) bytes++
  return bytes
}

/** Returns the offset after the varint. */
export function writeVarint(out: Uint8Array, at: number, value: number): number {
  let next = at
  let rest = value
  for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) out[next++] = (rest % 0x80) | 0x80
  out[next++] = rest
  return next
}
