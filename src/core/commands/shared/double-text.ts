/**
 * Doubles as Redis 7.4 prints them: integers up to 2^62 exactly, and other large numbers with the digits of Grisu2 (Loitsch,
 * "Printing Floating-Point Numbers Quickly and Accurately with Integers", 2010, section 6). A small one has the fewest digits
 * that identify its double. Grisu2 finds the same digits for all but about one in a thousand, and is far slower here.
 */

/** The value is `digits` × 10^`exponent`. */
interface Decimal {
  readonly digits: string
  readonly exponent: number
}

/** The number must be finite. */
export function doubleText(value: number): string {
  const size = Math.abs(value)
  if (Number.isInteger(value) && size <= 2 ** 62) return String(size < 2 ** 53 ? value : BigInt(value))
  if (size >= 0.001 && size < 10_000) return String(value)
  return (value < 0 ? '-' : '') + laidOut(size >= 1e13 ? grisu2(size) : decimalOf(size))
}

function decimalOf(size: number): Decimal {
  const [mantissa, power] = size.toExponential().split('e') as [string, string]
  const digits = mantissa.replace('.', '')
  return { digits, exponent: Number(power) - digits.length + 1 }
}

function laidOut({ digits, exponent }: Decimal): string {
  const point = digits.length + exponent
  const power = Math.abs(point - 1)
  if (exponent >= 0 && power < digits.length + 7) return digits + '0'.repeat(exponent)
  if (exponent < 0 && (exponent > -7 || power < 4))
    return point <= 0
      ? `0.${'0'.repeat(-point)}${digits}`
      : `${digits.slice(0, point)}.${digits.slice(point)}`
  return `${digits[0]}${digits.length > 1 ? '.' : ''}${digits.slice(1)}e${point < 1 ? '-' : '+'}${power}`
}

/** Every eighth power of ten from 10^-348 to 10^4, as a rounded 64-bit `significand` × 2^`binary`. */
const powers = Array.from({ length: 45 }, (_, i) => {
  const decimal = 8 * i - 348
  const scaled = (10n ** BigInt(8 * i) * 2n ** 1_300n) / 10n ** 348n
  const surplus = scaled.toString(2).length - 64
  return { decimal, significand: ((scaled >> BigInt(surplus - 1)) + 1n) >> 1n, binary: surplus - 1_300 }
})

const view = new DataView(new ArrayBuffer(8))

/** Generates digits of the upper end of the number's rounding interval until the rest is within that interval. */
function grisu2(size: number): Decimal {
  view.setFloat64(0, size)
  const fraction = BigInt.asUintN(52, view.getBigUint64(0))
  const binary = (view.getUint16(0) >> 4) - 1_086

  // This power leaves 32 to 60 bits after the binary point.
  let at = Math.trunc((Math.trunc(-(binary + 87) * Math.LOG10E * Math.LN2) + 348) / 8)
  while (binary + powers[at]!.binary + 64 < -60) at++
  while (binary + powers[at]!.binary + 64 > -32) at--
  const power = powers[at]!
  const scaled = (quarters: bigint) => ((quarters << 9n) * power.significand + (1n << 63n)) >> 64n
  const quarters = 4n * (fraction + (1n << 52n))
  const upper = scaled(quarters + 2n) - 1n
  let width = upper - (scaled(quarters - (fraction === 0n ? 1n : 2n)) + 1n)
  let distance = upper - scaled(quarters)

  let unit = 1_000_000_000n << BigInt(-(binary + power.binary + 64))
  let [digits, rest] = [0n, upper]
  for (let place = 9; ; place--) {
    digits = digits * 10n + rest / unit
    rest %= unit
    if (place >= 0 ? rest <= width : rest < width) {
      // Steps toward the number itself.
      for (; rest < distance && width - rest >= unit && 2n * (distance - rest) > unit; rest += unit) digits--
      return { digits: String(digits), exponent: place - power.decimal }
    }
    if (place > 0) unit /= 10n
    else [rest, width, distance] = [rest * 10n, width * 10n, distance * 10n]
  }
}
