/** Parses numbers in a query string. */
import { RoundhouseError } from '../../errors.ts'

/** Throws INVALID_ARGUMENT. */
export function integerOf<Absent>(
  query: URLSearchParams,
  name: string,
  fallback: Absent,
  min: number,
  max: number,
): number | Absent {
  const text = query.get(name)
  if (text === null) return fallback
  const value = Number(text)
  if (/^\d+$/.test(text) && value >= min && value <= max) return value
  throw new RoundhouseError('INVALID_ARGUMENT', { what: name, accepted: `an integer from ${min} to ${max}` })
}
