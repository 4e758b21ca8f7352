/** Parses and formats human-readable durations (`250ms`, `1h30m`, `7d`) and sizes (`64MiB`). */
const durationUnits = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1 } as const

/** Parses `250ms`, `1.5s`, `15m`, `1h30m` or a bare `0` into milliseconds. Returns undefined if it is invalid. */
export function parseDuration(value: string): number | undefined {
  if (value === '0') return 0
  if (!/^([0-9]+(\.[0-9]+)?(h|ms|m|s))+$/.test(value)) return undefined
  let ms = 0
  for (const part of value.matchAll(/([0-9.]+)(h|ms|m|s)/g)) {
    ms += Number(part[1]) * durationUnits[part[2] as keyof typeof durationUnits]
  }
  return Number.isSafeInteger(ms) ? ms : undefined
}

/** Like `parseDuration`, but also accepts days: `7d`, `1d12h`. */
export function parseAge(text: string): number | undefined {
  const days = /^([0-9]+)d(.*)$/.exec(text)
  if (days === null) return parseDuration(text)
  const rest = days[2] === '' ? 0 : parseDuration(days[2]!)
  return rest === undefined ? undefined : Number(days[1]) * 86_400_000 + rest
}

export function formatDuration(ms: number): string {
  if (ms === 0) return '0'
  let rest = ms
  let out = ''
  for (const [unit, size] of Object.entries(durationUnits)) {
    const count = Math.floor(rest / size)
    if (count === 0) continue
    out += `${count}${unit}`
    rest -= count * size
  }
  return out
}

const sizeUnits = { GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10, B: 1 } as const

/** Returns the size in bytes, or undefined if it is invalid. */
export function parseSize(value: string): number | undefined {
  const match = /^([0-9]{1,15}(?:\.[0-9]{1,6})?)(GiB|MiB|KiB|B)?$/.exec(value)
  if (match === null) return undefined
  const bytes = Number(match[1]) * sizeUnits[(match[2] ?? 'B') as keyof typeof sizeUnits]
  return Number.isSafeInteger(bytes) ? bytes : undefined
}

export function formatSize(bytes: number): string {
  const [unit, size] = Object.entries(sizeUnits).find(([, size]) => bytes >= size && bytes % size === 0) ?? [
    'B',
    1,
  ]
  return `${bytes / size}${unit}`
}

/** A rounded size for display: `3.1 MiB`. */
export function bytesText(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let value = bytes
  let unit = 0
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024
    unit += 1
  }
  return `${unit === 0 || value >= 100 ? Math.round(value) : value.toFixed(1)} ${units[unit]}`
}

/** A rounded duration for display: `8s`, `2m05s`. */
export function secondsText(seconds: number): string {
  if (seconds < 60) return `${Math.ceil(seconds)}s`
  if (seconds < 3_600)
    return `${Math.floor(seconds / 60)}m${String(Math.floor(seconds % 60)).padStart(2, '0')}s`
  return `${Math.floor(seconds / 3_600)}h${String(Math.floor((seconds % 3_600) / 60)).padStart(2, '0')}m`
}
