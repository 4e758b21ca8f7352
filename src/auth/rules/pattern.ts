/**
 * `*` stands for any bytes, also none, and everything else for itself; the whole name must match. Names are a char a byte.
 *
 * A name in which `*` stands for what is not known yet (`key:*` for all keys) is covered only where the pattern has a `*`
 * at that place: then the pattern matches whatever may come there.
 */
export function matcherOf(pattern: string): (name: string) => boolean {
  const parts = pattern.split('*')
  if (parts.length === 1) return name => name === pattern
  const [first, ...middle] = parts as [string, ...string[]]
  const last = middle.pop()!
  return name => {
    if (name.length < first.length + last.length || !name.startsWith(first) || !name.endsWith(last))
      return false
    let at = first.length
    const end = name.length - last.length
    // The earliest place for each part leaves most to those behind it.
    for (const part of middle) {
      const found = name.indexOf(part, at)
      if (found < 0 || found + part.length > end) return false
      at = found + part.length
    }
    return true
  }
}
