/**
 * The position of a watch: for each shard, the index of the last entry whose changes were seen. The text form is
 * `3:1044,17:9`, sorted by shard.
 */
export type WatchCursor = Readonly<Record<number, number>>

export function cursorText(cursor: Iterable<readonly [shard: number, index: number]>): string {
  return [...cursor]
    .sort(([a], [b]) => a - b)
    .map(([shard, index]) => `${shard}:${index}`)
    .join(',')
}

/** Returns null if `text` is not a valid cursor. */
export function parseCursor(text: string): WatchCursor | null {
  const found: Record<number, number> = {}
  for (const part of text.split(',')) {
    const [, shard, index] = /^\s*([0-9]{1,5}):([0-9]{1,16})\s*$/.exec(part) ?? []
    if (shard === undefined || Number(shard) in found || !Number.isSafeInteger(Number(index))) return null
    found[Number(shard)] = Number(index)
  }
  return found
}
