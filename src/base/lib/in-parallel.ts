/**
 * Maps the items with up to `countMax` calls in progress. After a failure it starts no more, and rejects with that failure
 * once the others have ended. No two calls in progress have the same `slot`, which is below `countMax`.
 */
export async function inParallel<Item, Result>(
  items: readonly Item[],
  countMax: number,
  work: (item: Item, slot: number) => Promise<Result>,
): Promise<Result[]> {
  const results = new Array<Result>(items.length)
  const failures: unknown[] = []
  let next = 0
  const take = async (_: unknown, slot: number) => {
    while (next < items.length && failures.length === 0) {
      const at = next++
      results[at] = await work(items[at]!, slot)
    }
  }
  const takers = Array.from({ length: Math.min(countMax, items.length) }, take)
  await Promise.all(takers.map(taker => taker.catch((error: unknown) => failures.push(error))))
  if (failures.length > 0) throw failures[0]
  return results
}
