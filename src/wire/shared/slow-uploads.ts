/**
 * The bytes that slow senders have sent of their incomplete requests (request-budget.ts).
 *
 * Invariant: all uploads but the largest fit in the limit. The largest may therefore always grow, so the uploads cannot deadlock, and
 * together they hold at most the limit plus one request.
 */
export class SlowUploads<Upload> {
  private readonly sizes = new Map<Upload, number>()
  private bytes = 0
  private largestBytes = 0

  has(upload: Upload): boolean {
    return this.sizes.has(upload)
  }

  /** Adds an upload or records its growth. Returns false and changes nothing if there is no space for that. */
  grow(upload: Upload, bytes: number, bytesMax: number): boolean {
    const before = this.sizes.get(upload) ?? 0
    if (before > 0 && bytes <= before) return true
    const total = this.bytes + bytes - before
    const largestBytes = Math.max(bytes, this.largestBytes)
    // The limit shrinks when the cluster grows, which must not stop the largest.
    const isLargest = before > 0 && before === this.largestBytes
    if (!isLargest && total - largestBytes > bytesMax) return false
    this.sizes.set(upload, bytes)
    this.bytes = total
    this.largestBytes = largestBytes
    return true
  }

  delete(upload: Upload): void {
    const bytes = this.sizes.get(upload)
    if (bytes === undefined) return
    this.sizes.delete(upload)
    this.bytes -= bytes
    if (bytes < this.largestBytes) return
    this.largestBytes = 0
    for (const each of this.sizes.values()) this.largestBytes = Math.max(this.largestBytes, each)
  }
}
