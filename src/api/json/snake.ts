/**
 * The same with keys as tools expect them: `inFlight` → `in_flight`. Numbers of 64 bits become numbers. Names that are data,
 * such as error codes, begin with a capital and stay.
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
