/** Like `JSON.stringify`, but writes a bigint as a number with all of its digits. */
export function jsonText(value: unknown): string {
  try {
    return JSON.stringify(value)
  } catch (error) {
    // Bigints are rare, so the slower path runs only after the native one has rejected one.
    if (!(error instanceof TypeError)) throw error
    return withBigints(value)
  }
}

function withBigints(value: unknown): string {
  if (typeof value === 'bigint') return String(value)
  if (Array.isArray(value)) return `[${value.map(item => withBigints(item ?? null)).join(',')}]`
  if (typeof value !== 'object' || value === null || 'toJSON' in value) return JSON.stringify(value)
  const members = Object.entries(value).filter(([, member]) => member !== undefined)
  return `{${members.map(([name, member]) => `${JSON.stringify(name)}:${withBigints(member)}`).join(',')}}`
}
