/** Parses where to start reading a stream, for `consume --from` and HTTP's `?from=`. */
import { parseDuration } from '../../lib/units.ts'

export type StartPosition =
  | { readonly kind: 'earliest' }
  | { readonly kind: 'latest' }
  | { readonly kind: 'offset'; readonly offset: number }
  | { readonly kind: 'time'; readonly timestampMs: number }

const timePattern = /^(\d{4})-(\d{2})-(\d{2})(?:[T ](\d{2}:\d{2}(?::\d{2}(?:\.\d+)?)?)(Z|[+-]\d{2}:\d{2})?)?$/

/**
 * Returns null for invalid text. A time without a zone is local if `allowsLocalTime`. A server must reject it, because it does
 * not know the caller's zone.
 */
export function parseStartPosition(
  text: string,
  nowMs: number,
  allowsLocalTime: boolean,
): StartPosition | null {
  if (text === 'earliest' || text === 'latest') return { kind: text }
  if (/^\d+$/.test(text))
    return Number.isSafeInteger(Number(text)) ? { kind: 'offset', offset: Number(text) } : null
  const ageMs = parseDuration(text)
  if (ageMs !== undefined) return { kind: 'time', timestampMs: Math.max(0, nowMs - ageMs) }
  // A date alone gets a time, because Date.parse would take it for UTC.
  const [, year, month, day, time = '00:00', zone = ''] = timePattern.exec(text) ?? []
  // Date.parse would also turn June 31 into July 1.
  const isDay = new Date(Date.UTC(Number(year), Number(month) - 1, Number(day))).getUTCDate() === Number(day)
  const timestampMs = Date.parse(`${year}-${month}-${day}T${time}${zone}`)
  return isDay && timestampMs >= 0 && (zone !== '' || allowsLocalTime) ? { kind: 'time', timestampMs } : null
}
