/** Where the time of a slow call went. The parts add up to its duration. */
export const slowParts = ['queue', 'leader', 'lock', 'disk', 'replication', 'execution', 'network'] as const
export type SlowPart = (typeof slowParts)[number]

/** The number of calls that a query returns. */
export const slowCallsLimit = { fallback: 100, max: 1_024 } as const

/** Marks the HTTP requests with which the web UI loads its views. The slow log leaves them out, and they cause no prompt. */
export const viewHeader = 'roundhouse-view'

/** Newest first, which is the default, or slowest first. */
export const slowCallSorts = ['time', 'duration'] as const
export type SlowCallSort = (typeof slowCallSorts)[number]

export function partsOf<Value>(valueOfPart: (part: SlowPart) => Value): Record<SlowPart, Value> {
  return Object.fromEntries(slowParts.map(part => [part, valueOfPart(part)])) as Record<SlowPart, Value>
}

/** The parts that took at least 1% of the time, largest first. */
export function mainParts(partsUs: Readonly<Record<SlowPart, number>>): SlowPart[] {
  const totalUs = slowParts.reduce((sum, part) => sum + partsUs[part], 0)
  return slowParts
    .filter(part => partsUs[part] > 0 && partsUs[part] >= totalUs / 100)
    .sort((a, b) => partsUs[b] - partsUs[a])
}
