/**
 * Returns the pattern that groups a key with its siblings. A `*` replaces the last segment and every segment with a digit, so
 * `session:17` and `session:ab` become `session:*`, and `shop:17:cart:3` becomes `shop:*:cart:*`.
 */
export function prefixOf(key: string): string {
  // Segments alternate with their separators.
  const parts = key.split(/[:/]/.test(key) ? /([:/])/ : /([-_.|#])/)
  const last = parts.length - 1
  const patterns = parts.map((part, i) => (i === last && i > 0 ? '*' : withoutId(part)))
  while (patterns.at(-1) === '*' && patterns.at(-3) === '*') patterns.length -= 2
  return patterns.join('')
}

function withoutId(segment: string): string {
  if (!/\d/.test(segment)) return segment
  // A numbered word keeps its letters, as in `user17` or `{user17}`, unless it may be a hexadecimal number.
  const [, word = '', end = ''] = /^(\D+)\d+(\}?)$/.exec(segment) ?? []
  return /[^a-f]/i.test(word) ? `${word}*${end}` : '*'
}
