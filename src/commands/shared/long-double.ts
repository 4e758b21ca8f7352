import { type Bytes, toLatin1 } from '../../lib/bytes.ts'

/**
 * C's long double as x86 has it, 64 bits of mantissa, in which Redis adds decimal numbers: 0.1 and 0.2 are 0.3 there. A
 * number is `mantissa` × 2^`exponent`, exact; each step is rounded to the nearest, ties to the even one.
 */
export interface LongDouble {
  readonly mantissa: bigint
  readonly exponent: number
}

const mantissaBits = 64
/** Beyond it a number is infinite, or 0. */
const decimalExponentMax = 4932
const textBytesMax = 5 * 1024

/** As people write decimal numbers; undefined for all else, and 'infinite' where C would say so. */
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

/** With up to 17 digits behind the point and none that say nothing: printf's `%.17Lf`, trimmed. */
export function longDoubleText({ mantissa, exponent }: LongDouble): string {
  const scaled = mantissa * 10n ** 17n
  const units = exponent >= 0 ? scaled << BigInt(exponent) : dividedEvenly(scaled, 1n << BigInt(-exponent))
  const digits = (units < 0n ? -units : units).toString().padStart(18, '0')
  const fraction = digits.slice(-17).replace(/0+$/, '')
  return `${units < 0n ? '-' : ''}${digits.slice(0, -17)}${fraction === '' ? '' : `.${fraction}`}`
}

/** The nearest number to `numerator` / `denominator`. */
function rounded(numerator: bigint, denominator: bigint): LongDouble {
  if (numerator === 0n) return { mantissa: 0n, exponent: 0 }
  const size = (value: bigint) => (value < 0n ? -value : value).toString(2).length
  let exponent = size(numerator) - size(denominator) - mantissaBits
  // The quotient has one bit more or less than the sizes say.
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
