/** Formats numbers for display. */
import type { ShardState } from '../../base/api/health/availability.ts'

/** `1,234`, `56.7k`, `1.2M`: at most four digits. */
export function countText(value: number): string {
  if (value < 10 && !Number.isInteger(value)) return value.toFixed(1)
  if (value < 10_000) return Math.round(value).toLocaleString('en')
  for (const [unit, size] of [
    ['k', 1e3],
    ['M', 1e6],
    ['G', 1e9],
  ] as const)
    if (value < size * 999.5 || unit === 'G') return `${shortened(value / size)}${unit}`
  return ''
}

export function bytesText(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
  let value = bytes
  let unit = 0
  while (value >= 1_000 && unit < units.length - 1) {
    value /= 1_024
    unit++
  }
  return `${unit === 0 ? value : shortened(value)} ${units[unit]}`
}

/** `0.35 ms`, `12 ms`, `1.5 s`. */
export function latencyText(ms: number): string {
  if (ms >= 1_000) return `${shortened(ms / 1_000)} s`
  return `${ms < 1 ? ms.toFixed(2) : shortened(ms)} ms`
}

/** `12 s`, `5 min`, `3 h`, `2 days`. */
export function durationText(ms: number): string {
  const seconds = Math.round(ms / 1_000)
  if (seconds < 100) return `${seconds} s`
  if (seconds < 100 * 60) return `${Math.round(seconds / 60)} min`
  if (seconds < 48 * 3_600) return `${Math.round(seconds / 3_600)} h`
  return `${Math.round(seconds / 86_400)} days`
}

/** `0–3, 7`, from ascending integers. */
export function rangesText(numbers: readonly number[]): string {
  const ranges: [first: number, last: number][] = []
  for (const number of numbers) {
    const range = ranges.at(-1)
    if (range?.[1] === number - 1) range[1] = number
    else ranges.push([number, number])
  }
  return ranges.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(', ')
}

/** Describes a shard without a known leader. */
export const leaderlessText: Readonly<Record<ShardState, string>> = {
  serving: 'leader unknown',
  electing: 'electing a leader',
  no_leader: 'no leader',
  no_quorum: 'no quorum',
}

function shortened(value: number): string {
  return value >= 99.95 ? Math.round(value).toLocaleString('en') : value.toFixed(1).replace(/\.0$/, '')
}
