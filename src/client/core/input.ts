/** Converts the caller's values to bytes. */

/** A key, value or argument. Strings are sent as UTF-8, and numbers in decimal. */
export type Input = string | Uint8Array | number | bigint

/** A number, or a string with a unit, such as `90s` or `7d`. */
export type Duration = number | string

/** Returns null for a value of an unsupported type. */
export function inputBytes(value: Input): Buffer | null {
  if (typeof value === 'string') return Buffer.from(value, 'utf8')
  if (Buffer.isBuffer(value)) return value
  if (value instanceof Uint8Array) return Buffer.from(value.buffer, value.byteOffset, value.byteLength)
  if (typeof value === 'number' || typeof value === 'bigint') return Buffer.from(String(value), 'latin1')
  return null
}

export function invalidInput(where: string, value: unknown): TypeError {
  const given = value === null ? 'null' : Array.isArray(value) ? 'an array' : typeof value
  return new TypeError(`${where} is ${given}; expected a string, number, bigint or Uint8Array`)
}

/** Throws a TypeError whose message starts with `where`. */
export function toBytes(value: Input, where: string): Buffer {
  const bytes = inputBytes(value)
  if (bytes === null) throw invalidInput(where, value)
  return bytes
}
