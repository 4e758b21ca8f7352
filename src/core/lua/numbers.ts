/** C's conversions of numbers, as they behave on the 64-bit x86 machines that Redis usually runs on. */

/** `(int64_t) value`. A value that does not fit becomes the smallest integer. */
export function toInt64(value: number): bigint {
  return Math.abs(value) < 2 ** 63 ? BigInt(Math.trunc(value)) : -(2n ** 63n)
}

/** `(uint64_t) value`. A negative value wraps around. */
export function toUint64(value: number): bigint {
  if (value >= 2 ** 63) return value < 2 ** 64 ? BigInt(value) : 0n
  return BigInt.asUintN(64, toInt64(value))
}

/** `printf("%.*g", precision, value)`. */
export function formatGeneral(value: number, precision: number): string {
  if (Number.isNaN(value)) return 'nan'
  if (value < 0 || Object.is(value, -0)) return `-${formatGeneral(-value, precision)}`
  if (value === Number.POSITIVE_INFINITY) return 'inf'
  if (Number.isInteger(value) && String(value).length <= precision && value < 1e21) return String(value)
  const [mantissa, power] = rounded(value, precision).split('e') as [string, string]
  const digits = mantissa.replace('.', '').replace(/0+$/, '')
  const exponent = Number(power)
  const withPoint = (at: number) =>
    digits.length > at ? `${digits.slice(0, at)}.${digits.slice(at)}` : digits.padEnd(at, '0')
  if (exponent < -4 || exponent >= precision)
    return `${withPoint(1)}e${power[0]}${power.slice(1).padStart(2, '0')}`
  return exponent < 0 ? `0.${'0'.repeat(-exponent - 1)}${digits}` : withPoint(exponent + 1)
}

/** JavaScript rounds an exact tie up, and C rounds it to an even digit. */
function rounded(value: number, precision: number): string {
  const isEvenTie = /[02468]\.?5e/.test(value.toExponential(precision))
  const tie = isEvenTie ? /^(.*?)50*(e.*)$/.exec(value.toExponential(100)) : null
  return tie?.[1]?.length === precision + 1 ? tie[1] + tie[2]! : value.toExponential(precision - 1)
}
