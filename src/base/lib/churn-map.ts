/** The Map is rebuilt after this many insertions, plus four per live entry. */
const addedMin = 64

/**
 * A Map for entries that are added and removed thousands of times per second, such as calls in flight.
 *
 * V8 replaces a Map's table whenever it fills up with deleted entries. Once a table reaches the old generation, all its
 * successors are allocated there, and each replaced table retains its contents until the next full collection. Every
 * finished call would then be copied twice, along with everything it references. Replacing the Map itself periodically
 * keeps it in the young generation.
 */
export class ChurnMap<Key, Value> {
  private map = new Map<Key, Value>()
  private added = 0

  get size(): number {
    return this.map.size
  }

  get(key: Key): Value | undefined {
    return this.map.get(key)
  }

  has(key: Key): boolean {
    return this.map.has(key)
  }

  set(key: Key, value: Value): void {
    if (++this.added > addedMin + 4 * this.map.size) {
      this.map = new Map(this.map)
      this.added = 0
    }
    this.map.set(key, value)
  }

  delete(key: Key): void {
    this.map.delete(key)
  }

  clear(): void {
    this.map = new Map()
  }

  /** Returns a copy in insertion order, so the caller may modify the map while iterating. */
  values(): Value[] {
    return [...this.map.values()]
  }

  /** Like `values`, for the keys. */
  keys(): Key[] {
    return [...this.map.keys()]
  }

  /** Like `values`, but includes the keys. */
  entries(): [Key, Value][] {
    return [...this.map]
  }
}
