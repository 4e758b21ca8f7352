/** Parses numbers in a query string. */
import { databaseCount } from '../../base/api/databases.ts'
import { invalid } from '../../base/errors.ts'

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
  throw invalid(name, `an integer from ${min} to ${max}`)
}

/** The query parameter of routes that work on keys. */
export const databaseQuery = { database: 'The database of the keys, from 0 (the default) to 15' }

/** Throws INVALID_ARGUMENT. */
export function databaseOf(query: URLSearchParams): number {
  return integerOf(query, 'database', 0, 0, databaseCount - 1)
}
