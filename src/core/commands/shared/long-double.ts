import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'

/**
 * The x86 long double with its 64-bit mantissa, which Redis uses for decimal increments: in it, 0.1 + 0.2 prints as
 * 0.3. A number is exactly `mantissa` × 2^`exponent`. Each operation rounds to nearest, ties to even.
 */
export interface LongDouble {
  readonly mantissa: bigint
  readonly exponent: number
}

const mantissaBits = 64
/** Beyond this exponent, a number is infinite or 0. */
const decimalExponentMax = 4932
const textBytesMax = 5 * 1024

/** Parses a decimal number. Returns 'infinite' where C would, and undefined for invalid input. */
export function parseLongDouble(text: Bytes): LongDouble | 'infinite' | undefined {
  if (text.length > textBytesMax) return undefined
  const chars = toLatin1(text)
  if (/^[+-]?inf(inity)?$/i.test(chars)) return 'infinite'
  const parts = /^([+-]?)([0-9]*)\.?([0-9]*)(?:e([+-]?[0-9]{1,9}))?$/i.exec(chars)
  if (parts === null) return undefined
  const [, sign, whole = '', fraction = '', power = '0'] = parts
  const digits = (whole + fraction).replace(/^0+/, '')
  if (whole + fraction === '') return undefined
  if (digits === '') return { mantissa: 0n, exponent: 0 }
  const exponent = Number(power) - fraction.length
  if (Math.abs(exponent + digits.length) > decimalExponentMax) return undefined
  const mantissa = BigInt(sign + digits)
  return exponent >= 0
    ? rounded(mantissa * 10n ** BigInt(exponent), 1n)
    : rounded(mantissa, 10n ** BigInt(-exponent))
}

export function fromDouble(value: number): LongDouble {
  let exponent = 0
  let mantissa = value
  while (!Number.isInteger(mantissa)) {
    mantissa *= 2
    exponent--
  }
  return { mantissa: BigInt(mantissa), exponent }
}

export function addLongDoubles(a: LongDouble, b: LongDouble): LongDouble {
  const exponent = Math.min(a.exponent, b.exponent)
  const shifted = (each: LongDouble) => each.mantissa << BigInt(each.exponent - exponent)
  const { mantissa, exponent: grown } = rounded(shifted(a) + shifted(b), 1n)
  return { mantissa, exponent: exponent + grown }
}

/** Formats a number like printf's `%.17Lf`, without trailing zeros. */
export function longDoubleText({ mantissa, exponent }: LongDouble): string {
  const scaled = mantissa * 10n ** 17n
  const units = exponent >= 0 ? scaled << BigInt(exponent) : dividedEvenly(scaled, 1n << BigInt(-exponent))
  const digits = (units < 0n ? -units : units).toString().padStart(18, '0')
  const fraction = digits.slice(-17).replace(/0+$/, '')
  return `${units < 0n ? '-' : ''}${digits.slice(0, -17)}${fraction === '' ? '' : `.${fraction}`}`
}

/** Returns the number nearest to `numerator` / `denominator`. */
function rounded(numerator: bigint, denominator: bigint): LongDouble {
  if (numerator === 0n) return { mantissa: 0n, exponent: 0 }
  const size = (value: bigint) => (value < 0n ? -value : value).toString(2).length
  let exponent = size(numerator) - size(denominator) - mantissaBits
  // The quotient may be one bit longer or shorter than the sizes of the operands suggest.
  for (;;) {
    const [top, bottom] =
      exponent >= 0
        ? [numerator, denominator << BigInt(exponent)]
        : [numerator << BigInt(-exponent), denominator]
    const mantissa = dividedEvenly(top, bottom)
    if (size(mantissa) <= mantissaBits) return { mantissa, exponent }
    exponent++
  }
}

function dividedEvenly(numerator: bigint, denominator: bigint): bigint {
  const isNegative = numerator < 0n
  const value = isNegative ? -numerator : numerator
  const quotient = value / denominator
  const twice = 2n * (value % denominator)
  const isUp = twice > denominator || (twice === denominator && quotient % 2n === 1n)
  const nearest = isUp ? quotient + 1n : quotient
  return isNegative ? -nearest : nearest
}
