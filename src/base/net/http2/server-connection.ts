/** The server side of an HTTP/2 connection. */
import type { Duplex } from 'node:stream'
import { type Departure, departureOf } from '../departure.ts'
import { Connection, type ConnectionOptions, headerListBytesMax, protocol } from './connection.ts'
import { ConnectionError, encodeSettings, errorCodes, frameTypes, preface, settings } from './frame.ts'
import type { HeaderList } from './hpack.ts'
import { areFields, contentLengthOf, isRequest } from './request.ts'
import { narrowWindowBytes, Stream, type StreamReceiver } from './stream.ts'

const streamMax = 2 ** 31 - 1
/** Payload of the ping that follows the first GOAWAY. Its ack shows that the client has read all earlier frames. */
const drainPing = Buffer.from('farewell')
const roundTripMsMax = 500
/**
 * Grace period after the ack, because a client may acknowledge the ping before it sends requests it has already
 * started.
 */
const settleMs = 30
/**
 * The delay before a second write, which tests whether the client is gone. If the client has closed its socket, the first write causes a
 * TCP reset, and only the next write fails.
 */
const probeMs = 50

export interface ServerConnectionOptions extends ConnectionOptions {
  /** The initial limit on concurrent streams. */
  readonly streamsMax: number
  /** Returns the number of calls that were canceled or timed out but are still executing. */
  readonly lingering?: () => number
  /** New streams are rejected at this many lingering calls. Many calls can time out together when a disk hangs. */
  readonly lingeringMax: number
  /** Whether requests may continue after the end of the input, as far as their `Lifetime` allows. Defaults to false. */
  readonly mayOutliveClient?: () => boolean
  /** Creates the handler for a new stream. */
  readonly open: (stream: Stream, headers: HeaderList) => StreamReceiver
}

export class ServerConnection extends Connection {
  readonly isServer = true
  /** The limit on concurrent streams that the client was told last. */
  streamsAllowed: number
  /** The highest limit so far. It is the one enforced, because the client may not have read a lower one yet. */
  private streamsMax: number
  private readonly server: ServerConnectionOptions
  private readonly departure: Departure
  /** Number of preface bytes received so far. */
  private prefaceBytes = 0
  /** The range [from, to) of stream IDs that the client skipped most recently. */
  private skipped: readonly [from: number, to: number] = [0, 0]
  /** Streams that we reset, oldest first. The client may not know yet, so its late frames on them are ignored. */
  private readonly broken = new Set<number>()
  /** The most recent header list that passed validation. */
  private wellFormed: HeaderList | null = null
  private lastCallTimer: NodeJS.Timeout | null = null

  constructor(socket: Duplex, options: ServerConnectionOptions) {
    super(socket, options)
    this.server = options
    this.streamsAllowed = this.streamsMax = options.streamsMax
    this.departure = departureOf(socket)
    this.output.frames(
      encodeSettings([
        [settings.concurrentStreamsMax, options.streamsMax],
        [settings.initialWindowSize, options.receiveWindowBytes],
        [settings.headerListSizeMax, headerListBytesMax],
      ]),
    )
    this.announceWindow()
  }

  protected override takePreface(chunk: Buffer): Buffer {
    const from = this.prefaceBytes
    if (from === preface.length) return chunk
    const length = Math.min(chunk.length, preface.length - from)
    if (preface.compare(chunk, 0, length, from, from + length) !== 0)
      throw protocol('invalid HTTP/2 connection preface')
    this.prefaceBytes += length
    return chunk.subarray(length)
  }

  /**
   * Starts a graceful shutdown (section 6.8). A first GOAWAY tells the client to open no more streams, and a second
   * one, a round trip later, names the last stream. Streams opened in between are served.
   */
  drain(): void {
    if (this.lastCallTimer !== null || this.isClosed) return
    this.goAway(errorCodes.none, streamMax)
    this.output.frame(frameTypes.ping, 0, 0, drainPing)
    this.lastCallAfter(roundTripMsMax)
    this.socket.once('close', () => clearTimeout(this.lastCallTimer!))
  }

  /**
   * Narrows the receive window of all streams, or restores it (section 6.9.2). A thousand streams with full windows could
   * send hundreds of megabytes before any request is complete. Closing the connection's window instead would deadlock, because
   * the client decides which stream uses it.
   */
  setNarrow(isNarrow: boolean): void {
    if (isNarrow === this.isNarrow || this.isClosed) return
    this.isNarrow = isNarrow
    const window = isNarrow ? narrowWindowBytes : this.receiveWindowBytes
    this.output.frames(encodeSettings([[settings.initialWindowSize, window]]))
    const owed = this.receiveWindowBytes - narrowWindowBytes
    for (const stream of this.streams.values()) {
      stream.owe(isNarrow ? owed : -owed)
      stream.returnCredit()
    }
  }

  /** Changes the limit on concurrent streams. */
  allowStreams(count: number): void {
    if (count === this.streamsAllowed || this.isClosed) return
    this.streamsAllowed = count
    this.streamsMax = Math.max(this.streamsMax, count)
    this.output.frames(encodeSettings([[settings.concurrentStreamsMax, count]]))
  }

  override resetStream(id: number, code: number): void {
    super.resetStream(id, code)
    this.broken.add(id)
    const [oldest] = this.broken
    if (this.broken.size > this.streamsMax) this.broken.delete(oldest!)
  }

  protected override takeEnd(): void {
    const { departure, socket } = this
    if (this.isClosed || this.server.mayOutliveClient?.() !== true) {
      super.takeEnd()
      return
    }
    const review = () => {
      for (const stream of [...this.streams.values()]) stream.outliveInput(departure.isGone)
      this.endIfDrained()
    }
    this.isDraining = true
    departure.onGone = review
    this.endFlowControl()
    review()
    if (this.pendingResponses === 0) return
    this.goAway(errorCodes.none)
    const probe = setTimeout(() => this.output.frame(frameTypes.ping, 0, 0, Buffer.alloc(8)), probeMs)
    socket.once('close', () => clearTimeout(probe))
  }

  protected override takePong(payload: Buffer): void {
    if (this.lastCallTimer !== null && payload.equals(drainPing)) this.lastCallAfter(settleMs)
  }

  /** The client is shutting down. Finish its open streams, then close the connection. */
  protected override takeGoAway(): void {
    this.drain()
  }

  private lastCallAfter(ms: number): void {
    if (this.lastCallTimer !== null) clearTimeout(this.lastCallTimer)
    this.lastCallTimer = setTimeout(() => {
      if (this.isDraining || this.isClosed) return
      this.isDraining = true
      this.goAway(errorCodes.none)
      this.endIfDrained()
    }, ms)
  }

  protected override takeKnown(stream: Stream, headers: HeaderList, isLast: boolean): void {
    // Only trailers may follow the headers of a request.
    if (!isLast || !areFields(headers)) {
      this.failStream(stream, errorCodes.protocol)
      return
    }
    stream.headed(headers)
    stream.remoteOver()
  }

  protected override takeNew(id: number, headers: HeaderList, isLast: boolean): void {
    if (!this.isNext(id)) return
    if (!this.isDraining) this.lastServed = id
    const length = contentLengthOf(headers)
    const { lingering, lingeringMax, receiveWindowBytes, open } = this.server
    if (this.isDraining || this.streams.size >= this.streamsMax || (lingering?.() ?? 0) >= lingeringMax)
      this.reject(id, errorCodes.refusedStream)
    else if (!this.isWellFormed(headers) || Number.isNaN(length) || (isLast && (length ?? 0) > 0))
      this.reject(id, errorCodes.protocol)
    else {
      const stream = new Stream(this, id, this.streamWindow, receiveWindowBytes, isLast, length)
      if (this.isNarrow) stream.owe(receiveWindowBytes - narrowWindowBytes)
      this.streams.set(id, stream)
      stream.serve(open(stream, headers))
    }
  }

  protected override takeTooLong(id: number): void {
    const stream = this.streams.get(id)
    if (stream !== undefined) this.failStream(stream, errorCodes.enhanceYourCalm)
    else if (this.isNext(id)) this.reject(id, errorCodes.enhanceYourCalm)
  }

  protected override onClosedStreamData(id: number): void {
    if (!this.broken.has(id)) this.reject(id, errorCodes.streamClosed)
  }

  /** Checks that stream IDs increase (section 5.1.1). Returns false for late headers on a stream that we reset. */
  private isNext(id: number): boolean {
    const { lastStream, skipped } = this
    if (id > lastStream) {
      if (id > lastStream + 2) this.skipped = [lastStream + 1, id]
      this.lastStream = id
      return true
    }
    if (this.broken.has(id)) return false
    if (id >= skipped[0] && id < skipped[1])
      throw protocol(`stream ${id} was opened after stream ${lastStream}`)
    throw new ConnectionError(errorCodes.streamClosed, 'HEADERS on a stream that the client has closed')
  }

  /** Clients repeat their headers and the decoder returns the same list for the same block, so the result is cached. */
  private isWellFormed(headers: HeaderList): boolean {
    if (headers === this.wellFormed) return true
    if (!isRequest(headers)) return false
    this.wellFormed = headers
    return true
  }

  private reject(id: number, code: number): void {
    this.resetStream(id, code)
    this.echoed()
  }
}
