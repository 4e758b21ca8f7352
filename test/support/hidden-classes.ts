/** Compares V8's hidden classes. Code that meets more than four of them for one property runs several times slower. */
import { setFlagsFromString } from 'node:v8'

setFlagsFromString('--allow-natives-syntax')
const haveSameClass = new Function('a', 'b', 'return %HaveSameMap(a, b)') as (a: object, b: object) => boolean

const isRecord = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !ArrayBuffer.isView(value)

/** Returns the paths at which `a` and `b` hold objects with the same keys but different hidden classes. */
export function unsharedClasses(a: unknown, b: unknown, path = '', seen = new Set<object>()): string[] {
  if (!isRecord(a) || !isRecord(b) || a === b || seen.has(a)) return []
  seen.add(a)
  const keys = Object.keys(a)
  const isUnshared = keys.join() === Object.keys(b).join() && !haveSameClass(a, b)
  const below = keys.flatMap(key => unsharedClasses(a[key], b[key], `${path}.${key}`, seen))
  return isUnshared ? [path || '.', ...below] : below
}

/** Calls `create` until V8 has collected feedback for it, and returns its last two results. */
export function lastTwo<Result>(create: (i: number) => Result): [Result, Result] {
  const results = Array.from({ length: 100 }, (_, i) => create(i))
  return [results.at(-2)!, results.at(-1)!]
}
