import type { Credit, Stream, StreamReceiver } from '../../base/net/http2/stream.ts'

/** Holds a request while its password is checked. Meanwhile the client can send no more than the stream's window. */
export class DeferredReceiver implements StreamReceiver {
  private receiver: StreamReceiver | null = null
  private parts: Buffer[] = []
  private isComplete = false
  private isClosed = false
  private readonly stream: Stream
  private readonly onBuffered: (bytes: number) => void
  private readonly onAbandoned: () => void

  constructor(stream: Stream, onBuffered: (bytes: number) => void, onAbandoned: () => void) {
    this.stream = stream
    this.onBuffered = onBuffered
    this.onAbandoned = onAbandoned
    stream.hold()
  }

  /** Passes what has arrived to the receiver that `start` returns. A call that was closed meanwhile never starts. */
  resolve(start: () => StreamReceiver): void {
    if (this.isClosed) return
    const { parts } = this
    this.parts = []
    this.stream.release()
    const receiver = start()
    this.receiver = receiver
    for (const part of parts) {
      this.onBuffered(-part.length)
      receiver.data(part)
    }
    if (this.isComplete) receiver.complete()
    this.stream.returnCredit()
  }

  data(bytes: Buffer): void {
    if (this.receiver !== null) {
      this.receiver.data(bytes)
      return
    }
    this.parts.push(Buffer.from(bytes))
    this.onBuffered(bytes.length)
  }

  wantsCredit(isNarrow: boolean): Credit {
    if (this.receiver === null) return 'none'
    return this.receiver.wantsCredit?.(isNarrow) ?? 'all'
  }

  complete(): void {
    this.isComplete = true
    this.receiver?.complete()
  }

  taken(): void {
    this.receiver?.taken?.()
  }

  closed(wasAborted: boolean): void {
    this.isClosed = true
    if (this.receiver === null) this.onAbandoned()
    else this.receiver.closed(wasAborted)
  }
}
