/**
 * Recursively converts keys to snake case (`inFlight` → `in_flight`) and bigints to numbers. Keys that start with a
 * capital letter are data, such as error codes, and are left unchanged.
 */
export function snakeJson(value: object): Record<string, unknown>
export function snakeJson(value: unknown): unknown
export function snakeJson(value: unknown): unknown {
  if (typeof value === 'bigint') return Number(value)
  if (Array.isArray(value)) return value.map(each => snakeJson(each))
  if (typeof value !== 'object' || value === null) return value
  const keyOf = (name: string) =>
    /^[a-z]/.test(name) ? name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`) : name
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [keyOf(name), snakeJson(each)]))
}
