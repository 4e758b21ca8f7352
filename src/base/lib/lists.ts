/** Like `Map.groupBy`, which Node.js 20 lacks. The groups are in the order of their first items. */
export function groupBy<Item, Key>(items: Iterable<Item>, keyOf: (item: Item) => Key): Map<Key, Item[]> {
  const groups = new Map<Key, Item[]>()
  for (const item of items) {
    const key = keyOf(item)
    const group = groups.get(key)
    if (group === undefined) groups.set(key, [item])
    else group.push(item)
  }
  return groups
}

export const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0)

/** Yields the items in arrays of at most `size`. It takes each item only when its array is due. */
export function* partsOf<Item>(items: Iterable<Item>, size: number): Generator<Item[]> {
  let part: Item[] = []
  for (const item of items) {
    if (part.push(item) < size) continue
    yield part
    part = []
  }
  if (part.length > 0) yield part
}

/** Like `partsOf`, but an array also has at most `bytesMax`, unless that is less than its only item. */
export function* batchesOf<Item>(
  items: Iterable<Item>,
  size: number,
  bytesMax: number,
  bytesOf: (item: Item) => number,
): Generator<Item[]> {
  let [batch, bytes] = [[] as Item[], 0]
  for (const item of items) {
    const more = bytesOf(item)
    if (batch.length > 0 && (batch.length >= size || bytes + more > bytesMax)) {
      yield batch
      batch = []
      bytes = 0
    }
    batch.push(item)
    bytes += more
  }
  if (batch.length > 0) yield batch
}
