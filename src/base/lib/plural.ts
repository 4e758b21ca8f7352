/** `1 shard`, `3 shards`. */
export function amount(count: number, noun: string): string {
  return `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`
}

/** `a`, `a and b`, `a, b, c and 2 more`. */
export function listText(words: readonly string[], max = 3): string {
  if (words.length > max + 1) return `${words.slice(0, max).join(', ')} and ${words.length - max} more`
  return words.length < 2 ? (words[0] ?? '') : `${words.slice(0, -1).join(', ')} and ${words.at(-1)}`
}
