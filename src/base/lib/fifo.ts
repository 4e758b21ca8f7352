/** A queue of up to this many slots keeps its array when it becomes empty. */
const retainedSlotsMax = 64

/** A first-in, first-out queue with amortized constant-time `shift`. */
export class Fifo<Item> {
  /** The items are in [head, tail). The other slots are undefined. */
  private items: (Item | undefined)[] = []
  private head = 0
  private tail = 0

  get length(): number {
    return this.tail - this.head
  }

  get first(): Item | undefined {
    return this.head === this.tail ? undefined : this.items[this.head]
  }

  push(item: Item): void {
    this.items[this.tail++] = item
  }

  shift(): Item | undefined {
    const { items } = this
    if (this.head === this.tail) return undefined
    const item = items[this.head]
    items[this.head++] = undefined
    if (items.length > retainedSlotsMax && 2 * this.head >= this.tail) {
      this.items = items.slice(this.head, this.tail)
      this.tail -= this.head
      this.head = 0
    } else if (this.head === this.tail) this.head = this.tail = 0
    return item
  }

  /** Replaces the first item. */
  replace(item: Item): void {
    this.items[this.head] = item
  }

  clear(): void {
    if (this.items.length > 0) this.items = []
    this.head = this.tail = 0
  }

  *[Symbol.iterator](): Generator<Item> {
    for (let i = this.head; i < this.tail; i++) yield this.items[i] as Item
  }
}
