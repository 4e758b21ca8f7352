import { disposable } from '../../lib/disposable.ts'
import { framePrefixBytes } from './frame.ts'
import type { Unreadable } from './reader.ts'

/**
 * Like GrpcReader, for large messages whose input is valid only during `push`. It copies each message into a disposable
 * buffer (lib/disposable.ts). That is allocated as soon as its size is known, so only trusted callers may get this reader.
 */
export class BulkReader {
  readonly isCompressed = false
  private readonly bytesMax: number
  private readonly errorFor: (reason: Unreadable) => Error
  private readonly prefix = Buffer.alloc(framePrefixBytes)
  private readonly messages: Buffer[] = []
  /** Either `prefix` or a message, and how much of it has arrived. */
  private target: Buffer = this.prefix
  private filled = 0
  private error: Error | null = null

  constructor(bytesMax: number, errorFor: (reason: Unreadable) => Error) {
    this.bytesMax = bytesMax
    this.errorFor = errorFor
  }

  get isEmpty(): boolean {
    return this.messages.length === 0 && this.target === this.prefix && this.filled === 0
  }

  push(chunk: Buffer): void {
    for (let at = 0; this.error === null; ) {
      const { target, prefix } = this
      const copied = chunk.copy(target, this.filled, at)
      at += copied
      this.filled += copied
      if (this.filled < target.length) return
      this.filled = 0
      this.target = prefix
      const bytes = prefix.readUInt32BE(1)
      if (target !== prefix) this.messages.push(target)
      else if (prefix[0] !== 0) this.error = this.errorFor('compressed')
      else if (bytes > this.bytesMax) this.error = this.errorFor({ bytes, max: this.bytesMax })
      else this.target = disposable(Buffer.allocUnsafeSlow(bytes))
    }
  }

  next(): Buffer | null {
    if (this.error !== null) throw this.error
    return this.messages.shift() ?? null
  }
}
