/** Work that pauses at each `yield`, so that its caller can do something else between its increments. */
export type Pausable<Result> = Generator<void, Result, void>

/** Runs the rest of the work without a pause. */
export function runToEnd<Result>(work: Pausable<Result>): Result {
  for (;;) {
    const next = work.next()
    if (next.done === true) return next.value
  }
}

/** This many commands or replies take about a millisecond in code that V8 has not optimized yet. */
export const incrementItems = 256

/** Like `Array.map`. A list of at most `incrementItems` does not pause. */
export function* mapWithPauses<Item, Result>(
  items: readonly Item[],
  convert: (item: Item, index: number) => Result,
): Pausable<Result[]> {
  const results: Result[] = []
  for (let i = 0; i < items.length; i++) {
    if (i > 0 && i % incrementItems === 0) yield
    results.push(convert(items[i]!, i))
  }
  return results
}
