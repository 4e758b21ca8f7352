import type { RowsDigest } from '../ports.ts'

/**
 * A replica's part in a VERIFY. Applying pauses at the entry until a checkpoint has frozen the rows there, so all replicas
 * compute their digests from the same state.
 */
export class Marks {
  /** The index of the entry at which applying is paused, or null. */
  pausedAt: number | null = null
  /** The digest from the last VERIFY checkpoint. */
  verified: { readonly index: number; readonly digest: RowsDigest } | null = null
  /** The index whose checkpoint is being written. */
  private writing: number | null = null
  /** The last VERIFY whose checkpoint was replaced by another with the same index. */
  overtakenIndex = 0

  /** Whether the digest at `index` is still to come. */
  isPending(index: number): boolean {
    return this.pausedAt === index || this.writing === index
  }

  /** Whether the latest VERIFY checkpoint is at `index`, or one is about to be. */
  isAt(index: number): boolean {
    return this.overtakenIndex < index && (this.isPending(index) || this.verified?.index === index)
  }

  /** The next checkpoint has this index, but also the first writes of the entry after it. */
  overtake(index: number): void {
    if (this.isAt(index)) this.overtakenIndex = index
  }

  /** A checkpoint has frozen the rows, so applying resumes. */
  frozen(): void {
    this.writing = this.pausedAt
    this.pausedAt = null
  }

  /** That checkpoint has ended. Without a digest, as when it ran out of space, another VERIFY is needed. */
  written(digest: RowsDigest | null): void {
    if (this.writing !== null && digest !== null) this.verified = { index: this.writing, digest }
    this.writing = null
  }

  /** A snapshot has replaced the rows. */
  clear(): void {
    this.pausedAt = this.writing = null
  }
}
