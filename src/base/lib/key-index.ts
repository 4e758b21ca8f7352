/**
 * Finds the items that are registered for a key or for one of its prefixes. A lookup costs one map access for each distinct
 * length of the prefixes, however many items there are.
 */
export class KeyIndex<Item> {
  private readonly tables = { key: new Map<string, Set<Item>>(), prefix: new Map<string, Set<Item>>() }
  /** The number of prefixes of each length. */
  private readonly counts = new Map<number, number>()
  /** Those lengths in ascending order, or null after they have changed. */
  private lengths: readonly number[] | null = null

  /** Oldest first. */
  get keys(): ReadonlyMap<string, ReadonlySet<Item>> {
    return this.tables.key
  }

  get prefixCount(): number {
    return this.tables.prefix.size
  }

  add(kind: 'key' | 'prefix', name: string, item: Item): void {
    const table = this.tables[kind]
    if (kind === 'prefix' && !table.has(name)) this.count(name, 1)
    table.set(name, (table.get(name) ?? new Set<Item>()).add(item))
  }

  remove(kind: 'key' | 'prefix', name: string, item: Item): void {
    const table = this.tables[kind]
    const items = table.get(name)
    if (items?.delete(item) !== true || items.size > 0) return
    table.delete(name)
    if (kind === 'prefix') this.count(name, -1)
  }

  private count({ length }: string, change: 1 | -1): void {
    const before = this.counts.get(length) ?? 0
    if (before + change === 0) this.counts.delete(length)
    else this.counts.set(length, before + change)
    if (before === 0 || before + change === 0) this.lengths = null
  }

  /** Visits the items of the key, and those of each of its prefixes. An item may be in several of these groups. */
  visitMatches(key: string, visit: (items: ReadonlySet<Item>) => void): void {
    const { key: byKey, prefix: byPrefix } = this.tables
    this.lengths ??= [...this.counts.keys()].sort((a, b) => a - b)
    const exact = byKey.get(key)
    if (exact !== undefined) visit(exact)
    for (const length of this.lengths) {
      if (length > key.length) break
      const items = byPrefix.get(key.slice(0, length))
      if (items !== undefined) visit(items)
    }
  }
}
