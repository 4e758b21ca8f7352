/** Returns undefined if the text is not JSON. */
export function tryJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return undefined
  }
}

/** Returns null unless the text is a JSON object or array. */
export function tryJsonObject(text: string): Readonly<Record<string, unknown>> | null {
  const value = tryJson(text)
  return typeof value === 'object' ? (value as Record<string, unknown> | null) : null
}
