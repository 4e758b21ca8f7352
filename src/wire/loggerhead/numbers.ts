/** Parses and formats numbers as Go does, for compatibility with Loggerhead. */

/** Go's ParseFloat, but it rejects NaN, infinities, hexadecimal and overflows, which cannot be coordinates. */
export function parseFloat64(text: string): number | undefined {
  if (!/^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)(e[+-]?[0-9]+)?$/i.test(text)) return undefined
  const value = Number(text)
  return Number.isFinite(value) ? value : undefined
}

/** Go's `%f`: six decimals, with ties rounded to even. `toFixed` would round them up. */
export function formatFloat(degrees: number): string {
  const size = Math.abs(degrees)
  const sign = degrees < 0 || Object.is(degrees, -0) ? '-' : ''
  // Only an odd multiple of 1/128 is an exact tie, because 10^6 = 2^6 · 5^6.
  const parts = size * 128
  if (Number.isInteger(parts) && parts % 2 === 1) {
    const below = (parts * 15_625 - 1) / 2
    const millionths = below % 2 === 0 ? below : below + 1
    const digits = String(millionths).padStart(7, '0')
    return `${sign}${digits.slice(0, -6)}.${digits.slice(-6)}`
  }
  return sign + size.toFixed(6)
}
