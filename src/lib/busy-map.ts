/** Entries that are added before the table is made anew, beside four for each that it has. */
const addedMin = 64

/**
 * A Map for what comes and goes by the thousand a second, such as calls under way.
 *
 * V8 replaces a Map's table whenever it is full of deleted entries. Once a table is in the old generation, all later ones are
 * made there, and each that was replaced keeps what it held alive until the next full collection. So every call would be copied
 * twice after its end, with all that it refers to. Here the Map itself is replaced now and then, and stays young.
 */
export class BusyMap<Key, Value> {
  private map = new Map<Key, Value>()
  private added = 0

  get size(): number {
    return this.map.size
  }

  get(key: Key): Value | undefined {
    return this.map.get(key)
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

  /** A copy, in the order of insertion: the map may change while it is walked. */
  values(): Value[] {
    return [...this.map.values()]
  }

  /** The same, with the keys. */
  entries(): [Key, Value][] {
    return [...this.map]
  }
}
