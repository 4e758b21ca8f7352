/** The memory that the caches of all replicas share for one purpose. Beyond it, the least recently used item is evicted. */
export class CacheBudget {
  private readonly bytesMax: number
  private bytes = 0
  /** The least recently used first. */
  private readonly items = new Map<Evictable, number>()
  private newest: Evictable | null = null

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  /** Records a use of the item, and its current size. The item itself stays, however large it is. */
  use(item: Evictable, bytes: number): void {
    if (item === this.newest && this.items.get(item) === bytes) return
    this.release(item)
    for (const [oldest] of this.items) {
      if (this.bytes + bytes <= this.bytesMax) break
      this.release(oldest)
      oldest.evict()
    }
    this.items.set(item, bytes)
    this.newest = item
    this.bytes += bytes
  }

  release(item: Evictable): void {
    this.bytes -= this.items.get(item) ?? 0
    this.items.delete(item)
    if (item === this.newest) this.newest = null
  }
}

export interface Evictable {
  evict(): void
}
