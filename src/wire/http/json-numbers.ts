/**
 * Keeps the digits of JSON numbers, which JSON.parse rounds to a double. Node.js 20 does not tell a reviver the source of a value, so a
 * number that would change is replaced by an object that holds its text.
 */

const member = '\0number'
/** Any other number is an integer that a double holds exactly. */
const mayChange = /\d[.eE]|\d{16}/
/** A string or a number of valid JSON. */
const token = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/gs

/** Like JSON.parse. Pass a number in the result to `numberText`. */
export function parseKeepingDigits(text: string): unknown {
  // This also rejects invalid text before anything in it is replaced.
  const value: unknown = JSON.parse(text)
  return mayChange.test(text) ? JSON.parse(text.replace(token, kept)) : value
}

function kept(text: string): string {
  if (text.startsWith('"')) return text
  const converted = String(Number(text))
  // Many languages write a whole number as 60.0 or 1e3, which a command that takes an integer would reject.
  const isSameInteger = /^-?\d+$/.test(converted) && significantDigits(converted) === significantDigits(text)
  return converted === text || isSameInteger ? text : JSON.stringify({ [member]: text })
}

function significantDigits(number: string): string {
  const digits = number.replace(/[eE].*|[-.]/g, '')
  let end = digits.length
  while (digits[end - 1] === '0') end--
  return digits.slice(0, end).replace(/^0+/, '')
}

/** Returns null if the value is not a number. */
export function numberText(value: unknown): string | null {
  if (typeof value === 'number') return String(value)
  const text = (value as Record<string, unknown> | null | undefined)?.[member]
  return typeof text === 'string' ? text : null
}
