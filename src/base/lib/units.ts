/** Parses and formats the durations (`250ms`, `1h30m`, `7d`) and sizes (`64MiB`) of every interface. */
const durationUnits = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1 } as const

const durationSpellings: ReadonlyMap<string, number> = new Map(
  Object.entries({
    'ms msec msecs millisecond milliseconds': durationUnits.ms,
    's sec secs second seconds': durationUnits.s,
    'm min mins minute minutes': durationUnits.m,
    'h hr hrs hour hours': durationUnits.h,
    'd day days': 24 * durationUnits.h,
    'w week weeks': 7 * 24 * durationUnits.h,
  }).flatMap(([names, ms]) => names.split(' ').map(name => [name, ms] as const)),
)

/** Parses `250ms`, `1.5s`, `1h30m`, `7 days` or a bare `0` into milliseconds. Returns undefined if it is invalid. */
export function parseDuration(text: string): number | undefined {
  let ms = 0
  let end = 0
  for (const [part, number, unit] of text.matchAll(/(\d+(?:\.\d+)?|\.\d+) ?([a-z]+) ?/giy)) {
    // Other programs read M as months.
    const factor = unit === 'M' ? undefined : durationSpellings.get(unit!.toLowerCase())
    if (factor === undefined) return undefined
    ms += Number(number) * factor
    end += part.length
  }
  return text !== '' && ['', '0'].includes(text.slice(end)) ? rounded(ms) : undefined
}

/** An amount below 1 is invalid, because 0 often means "no limit". */
function rounded(amount: number): number | undefined {
  const whole = Math.round(amount)
  return Number.isSafeInteger(whole) && (amount === 0 || amount >= 1) ? whole : undefined
}

/** Converts a duration to the number after EX or PX, rounded up. Any other text is left for the command to check. */
export function expiryArgument(text: string, option: 'ex' | 'px'): string {
  const ms = parseDuration(text)
  return ms === undefined ? text : String(option === 'px' ? ms : Math.ceil(ms / durationUnits.s))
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

/**
 * Returns the size in bytes, or undefined if it is invalid. A size from redis.conf or a Kubernetes manifest keeps its value:
 * `GiB`, `Gi` and `gb` are powers of 1,024, and a single letter such as `G` is a power of 1,000.
 */
export function parseSize(text: string): number | undefined {
  const match = /^(\d+(?:\.\d+)?|\.\d+) ?(?:([kmgtp])(i?b?)|b|bytes?)?$/i.exec(text)
  if (match === null) return undefined
  const [, number, prefix, suffix] = match
  // A fraction of a byte means that the unit was forgotten.
  if (prefix === undefined) return Number.isSafeInteger(Number(number)) ? Number(number) : undefined
  const power = 1 + 'kmgtp'.indexOf(prefix.toLowerCase())
  return rounded(Number(number) * (suffix === '' ? 1_000 : 1_024) ** power)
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

/** Parses decimal digits. Returns undefined for anything else, and outside the range. */
export function parseInteger(text: string, min = 0, max = Number.MAX_SAFE_INTEGER): number | undefined {
  return /^\d+$/.test(text) && Number(text) >= min && Number(text) <= max ? Number(text) : undefined
}
