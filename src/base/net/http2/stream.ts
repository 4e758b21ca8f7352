/** One HTTP/2 stream: its flow control, and the output that is waiting for a send window. */
import { Fifo } from '../../lib/fifo.ts'
import { errorCodes, framePayloadMax, windowBytesMax } from './frame.ts'
import type { HeaderList } from './hpack.ts'
import { largeBytes } from './output.ts'

/** Receives the events of a stream: the request on a server, the response on a client. */
export interface StreamReceiver {
  /** On a server. Defaults to `input`. */
  readonly lifetime?: Lifetime
  /**
   * Called when the connection's input has ended, possibly before the request is complete, and the request continues. It can be called
   * twice.
   */
  inputEnded?(): void
  /** Response headers or trailers arrived. */
  headers?(list: HeaderList): void
  /** Part of the body arrived. `bytes` is a view of a socket read. */
  data(bytes: Buffer): void
  /**
   * Whether the peer gets its whole window back, only a narrow one, or nothing for now. Defaults to `all`. After anything
   * else, the receiver must call `returnCredit` when it wants more data.
   */
  wantsCredit?(isNarrow: boolean): Credit
  /** The peer has finished sending. */
  complete(): void
  /** The OS has accepted all of our output. */
  taken?(): void
  /** Called once, when both sides have ended the stream or it was aborted by a reset or a closed connection. */
  closed(wasAborted: boolean): void
}

/**
 * How long a request continues if its client closes the connection. A reset of its stream always cancels it.
 *
 * - `input`: until the client has closed its sending side. This suits a request that waits without limit.
 * - `client`: until responses no longer reach the client, as for a read.
 * - `work`: until it has finished, as for a write.
 */
export type Lifetime = 'input' | 'client' | 'work'

export type Credit = 'all' | 'narrow' | 'none'

/** The receive window of each stream while the connection is narrowed (server-connection.ts). */
export const narrowWindowBytes = 4 * 1024

const noReceiver: StreamReceiver = { data: () => {}, complete: () => {}, closed: () => {} }

const noBytes = new Uint8Array()

interface Unsent {
  bytes: Uint8Array
  readonly onTaken: (() => void) | undefined
}

/** What a stream needs from its connection. connection.ts implements and documents it. */
export interface StreamConnection {
  readonly isServer: boolean
  readonly sendWindow: number
  readonly creditBytesMin: number
  readonly receiveWindowBytes: number
  readonly isNarrow: boolean
  headers(stream: number, block: Uint8Array, isLast: boolean): void
  data(stream: number, bytes: Uint8Array, isLast: boolean, head?: Uint8Array): void
  windowUpdate(stream: number, bytes: number): void
  makeInputTransient(): void
  resetStream(stream: number, code: number): void
  whenTaken(stream: Stream, run: () => void): void
  whenWritten(run: () => void): void
  failStream(stream: Stream, code: number): void
  block(stream: Stream): void
  forget(stream: Stream): void
  endIfDrained(): void
}

export class Stream {
  readonly id: number
  private readonly connection: StreamConnection
  private receiver: StreamReceiver = noReceiver
  /** See `expectBulk`. */
  copiesInput = false
  private sendWindow: number
  private receiveWindow: number
  /** Bytes consumed but not yet returned to the peer in a WINDOW_UPDATE. */
  private credit = 0
  private isHeld = false
  /** Data that flow control is holding back. */
  private readonly unsent = new Fifo<Unsent>()
  private trailers: Uint8Array | null = null
  private isFinished = false
  private hasHeaders = false
  /** The peer has ended the stream. */
  isRemoteOver: boolean
  /** Our final frame is queued. */
  private isLocalOver = false
  /** The OS has accepted our final frame. */
  private isLocalTaken = false
  private isClosed = false
  private hasReportedEnd = false
  /** Remaining body bytes of a request that has a content-length. */
  private contentLeft: number | null

  /** `isRemoteOver` is true if the peer's headers ended the stream. */
  constructor(
    connection: StreamConnection,
    id: number,
    sendWindow: number,
    receiveWindow: number,
    isRemoteOver: boolean,
    contentLength: number | null = null,
  ) {
    this.connection = connection
    this.id = id
    this.sendWindow = sendWindow
    this.receiveWindow = receiveWindow
    this.isRemoteOver = isRemoteOver
    this.contentLeft = contentLength
  }

  /** True if no further output can reach the peer. */
  get isOver(): boolean {
    return this.isClosed || this.isLocalOver
  }

  /** Whether flow control is holding back output. */
  get hasUnsent(): boolean {
    return this.unsent.length > 0
  }

  get hasResponded(): boolean {
    return this.hasHeaders
  }

  serve(receiver: StreamReceiver): void {
    this.receiver = receiver
    // The stream was reset while its handler was being created.
    if (this.hasReportedEnd) receiver.closed(true)
    else if (this.isRemoteOver && !this.isClosed) receiver.complete()
  }

  /**
   * Declares that the receiver keeps no view of its data, so the connection can free what it has read (lib/disposable.ts).
   * Its other streams get copies from then on.
   */
  expectBulk(): void {
    this.copiesInput = true
    this.connection.makeInputTransient()
  }

  /** Sends our headers. `isLast` ends the stream without a body. */
  respond(block: Uint8Array, isLast = false): void {
    if (this.isOver || this.hasHeaders) return
    this.hasHeaders = true
    this.connection.headers(this.id, block, isLast)
    if (isLast) this.localOver()
  }

  /**
   * The caller must not modify `bytes` afterward. `onTaken` runs when the OS has accepted them, and never if the stream
   * is aborted before they are sent.
   */
  write(bytes: Uint8Array, onTaken?: () => void): void {
    if (this.isOver || this.isFinished) return
    const sent = this.unsent.length === 0 ? this.sendNow(bytes) : 0
    if (sent < bytes.length) {
      this.unsent.push({ bytes: bytes.subarray(sent), onTaken })
      this.connection.block(this)
    } else if (onTaken !== undefined) this.connection.whenWritten(onTaken)
  }

  /**
   * Like `write` for `head` followed by `bytes`, but copies both to the output at once. Returns false and writes nothing
   * unless they are short and flow control admits them.
   */
  writeCopied(head: Uint8Array, bytes: Uint8Array, onTaken?: () => void): boolean {
    const length = head.length + bytes.length
    if (this.isOver || this.isFinished || this.unsent.length > 0 || length >= largeBytes) return false
    if (length > this.sendWindow || length > this.connection.sendWindow) return false
    this.connection.data(this.id, bytes, false, head)
    this.sendWindow -= length
    if (onTaken !== undefined) this.connection.whenWritten(onTaken)
    return true
  }

  /** Ends our side of the stream after the pending data. A request passes null for `trailers`. */
  finish(trailers: Uint8Array | null): void {
    if (this.isOver || this.isFinished) return
    this.isFinished = true
    this.trailers = trailers
    if (this.unsent.length === 0) this.sendEnd()
  }

  /** Stops returning flow-control credit until `release`, so the peer's send window closes. */
  hold(): void {
    this.isHeld = true
  }

  release(): void {
    this.isHeld = false
    this.returnCredit()
  }

  /** For a server whose response has been sent: the client need not send the rest of the request (RFC 9113, section 8.1). */
  stopInput(): void {
    if (!this.isRemoteOver) this.reset(errorCodes.none)
  }

  reset(code: number): void {
    if (this.isClosed) return
    this.connection.resetStream(this.id, code)
    this.close(true)
  }

  // Methods called by the connection.

  received(frameBytes: number, bytes: Buffer, isLast: boolean): void {
    if (this.isRemoteOver) {
      this.connection.failStream(this, errorCodes.streamClosed)
      return
    }
    this.receiveWindow -= frameBytes
    this.credit += frameBytes
    if (this.receiveWindow < 0) {
      this.connection.failStream(this, errorCodes.flowControl)
      return
    }
    if (this.contentLeft !== null) this.contentLeft -= bytes.length
    if (bytes.length > 0 && this.isWanted) this.receiver.data(bytes)
    if (isLast) this.remoteOver()
    this.returnCredit()
  }

  headed(list: HeaderList): void {
    this.receiver.headers?.(list)
  }

  remoteOver(): void {
    if (this.isRemoteOver || this.isClosed) return
    if ((this.contentLeft ?? 0) !== 0) {
      this.connection.failStream(this, errorCodes.protocol)
      return
    }
    this.isRemoteOver = true
    if (this.isWanted) this.receiver.complete()
    this.forgetIfDone()
  }

  /** The connection's input has ended. Cancels the request unless its lifetime is longer. */
  outliveInput(isClientGone: boolean): void {
    const { lifetime = 'input' } = this.receiver
    if (lifetime === 'input' || (lifetime === 'client' && isClientGone)) this.reset(errorCodes.cancel)
    else this.receiver.inputEnded?.()
  }

  /**
   * The peer's window for this stream has shrunk by `bytes` or, if that is negative, grown again. The difference is added to the credit
   * that the peer is owed, like consumed bytes. The window that this side enforces does not change, because data that was sent under the
   * old setting may still arrive.
   */
  owe(bytes: number): void {
    this.credit += bytes
  }

  /** Adjusts the send window. Returns false if it exceeds the protocol's maximum. */
  grow(bytes: number): boolean {
    this.sendWindow += bytes
    return this.sendWindow <= windowBytesMax
  }

  /** Sends at most one frame. Returns true if more data is pending and the stream's own window allows it. */
  pump(): boolean {
    const next = this.unsent.first
    if (next === undefined || this.isOver) return false
    const sent = this.sendNow(next.bytes, framePayloadMax)
    if (sent < next.bytes.length) next.bytes = next.bytes.subarray(sent)
    else {
      this.unsent.shift()
      if (next.onTaken !== undefined) this.connection.whenWritten(next.onTaken)
    }
    if (this.unsent.length === 0 && this.isFinished) this.sendEnd()
    return this.unsent.length > 0 && this.sendWindow > 0
  }

  close(wasAborted: boolean): void {
    this.isClosed = true
    this.unsent.clear()
    this.connection.forget(this)
    this.reportEnd(wasAborted)
  }

  /** A server discards the rest of a request to which it has already responded. */
  private get isWanted(): boolean {
    return !this.isLocalOver || !this.connection.isServer
  }

  /** Sends as much as the windows allow, up to `max` bytes, and returns the number of bytes sent. */
  private sendNow(bytes: Uint8Array, max = Number.POSITIVE_INFINITY): number {
    let sent = 0
    const end = Math.min(bytes.length, max)
    while (sent < end) {
      const length = Math.min(end - sent, framePayloadMax, this.sendWindow, this.connection.sendWindow)
      if (length <= 0) break
      this.connection.data(
        this.id,
        length === bytes.length ? bytes : bytes.subarray(sent, sent + length),
        false,
      )
      this.sendWindow -= length
      sent += length
    }
    return sent
  }

  private sendEnd(): void {
    if (this.trailers === null) this.connection.data(this.id, noBytes, true)
    else this.connection.headers(this.id, this.trailers, true)
    this.localOver()
  }

  private localOver(): void {
    this.isLocalOver = true
    this.connection.whenTaken(this, () => {
      if (this.hasReportedEnd) return
      this.isLocalTaken = true
      this.receiver.taken?.()
      if (this.isClosed) this.reportEnd(false)
    })
    this.forgetIfDone()
    this.connection.endIfDrained()
  }

  /**
   * Frees the stream's concurrency slot once both sides have ended it, which is how the peer counts. The receiver is
   * notified after our final frame is written. A stream with an early response keeps its slot, because work started for
   * it may still be running.
   */
  private forgetIfDone(): void {
    if (this.isClosed || !this.isLocalOver || !this.isRemoteOver) return
    this.isClosed = true
    this.connection.forget(this)
    if (this.isLocalTaken) this.reportEnd(false)
  }

  private reportEnd(wasAborted: boolean): void {
    if (this.hasReportedEnd) return
    this.hasReportedEnd = true
    this.receiver.closed(wasAborted)
  }

  returnCredit(): void {
    if (this.isHeld || this.isClosed || this.isRemoteOver) return
    const { connection } = this
    if (this.credit < connection.creditBytesMin) return
    const wanted = this.receiver.wantsCredit?.(connection.isNarrow) ?? 'all'
    const bytes = this.credit - (wanted === 'all' ? 0 : connection.receiveWindowBytes - narrowWindowBytes)
    if (wanted === 'none' || bytes < narrowWindowBytes / 2) return
    this.receiveWindow += bytes
    connection.windowUpdate(this.id, bytes)
    this.credit -= bytes
  }
}
