/**
 * `*` matches any bytes, or none. Every other character matches itself, and the whole name must match. Names hold one
 * character per byte.
 *
 * A request for many names, such as `key:*`, matches only if the pattern has a `*` in that position, so the pattern then
 * matches each of those names.
 *
 * Casbin's matchers do not fit: `keyMatch` lets `key:*:mail` match `key:u1:password`, and `globMatch` treats slashes and
 * braces specially.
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
    // The earliest match of each part leaves the most text for the later parts.
    for (const part of middle) {
      const found = name.indexOf(part, at)
      if (found < 0 || found + part.length > end) return false
      at = found + part.length
    }
    return true
  }
}
