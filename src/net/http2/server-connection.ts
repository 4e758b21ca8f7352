/** The server's side of a connection. */
import type { Duplex } from 'node:stream'
import { Connection, type ConnectionOptions, headerListBytesMax, protocol } from './connection.ts'
import { ConnectionError, encodeSettings, errorCodes, frameTypes, preface, settings } from './frame.ts'
import type { HeaderList } from './hpack.ts'
import { areFields, contentLengthOf, isRequest } from './request.ts'
import { Stream, type StreamReceiver } from './stream.ts'

const streamMax = 2 ** 31 - 1
/** The answer to a ping with this payload shows that the caller has read all frames before it. */
const farewell = Buffer.from('farewell')
const roundTripMsMax = 500
/** Clients may answer the ping before they send what they had begun. */
const settleMs = 30

export interface ServerConnectionOptions extends ConnectionOptions {
  /** Concurrent calls. */
  readonly streamsMax: number
  /** Calls that were taken back, or timed out, and are at work still. */
  readonly lingering?: () => number
  /** More of them, and no call is begun. Many may time out together where a disk hangs. */
  readonly lingeringMax: number
  /** The handler of the call. */
  readonly open: (stream: Stream, headers: HeaderList) => StreamReceiver
}

export class ServerConnection extends Connection {
  readonly isServer = true
  private readonly server: ServerConnectionOptions
  /** Bytes of the preface that have come. */
  private prefaceBytes = 0
  /** Numbers that the caller passed over last: from the first, to before the second. */
  private passedOver: readonly [from: number, to: number] = [0, 0]
  /** Calls that ended here before their callers knew: what still comes of them is forgotten. The oldest first. */
  private readonly broken = new Set<number>()
  /** The headers of the last request. */
  private wellFormed: HeaderList | null = null
  private lastCallTimer: NodeJS.Timeout | null = null

  constructor(socket: Duplex, options: ServerConnectionOptions) {
    super(socket, options)
    this.server = options
    this.output.frames(
      encodeSettings([
        [settings.concurrentStreamsMax, options.streamsMax],
        [settings.initialWindowSize, options.receiveWindowBytes],
        [settings.headerListSizeMax, headerListBytesMax],
      ]),
    )
    this.widen()
  }

  protected override takePreface(chunk: Buffer): Buffer {
    const from = this.prefaceBytes
    if (from === preface.length) return chunk
    const length = Math.min(chunk.length, preface.length - from)
    if (preface.compare(chunk, 0, length, from, from + length) !== 0)
      throw protocol('it does not speak HTTP/2')
    this.prefaceBytes += length
    return chunk.subarray(length)
  }

  /**
   * Section 6.8: the caller is asked to begin no more calls, and a round trip later gets the number of the last one. Calls
   * that it began meanwhile are served.
   */
  drain(): void {
    if (this.lastCallTimer !== null || this.isClosed) return
    this.goAway(errorCodes.none, streamMax)
    this.output.frame(frameTypes.ping, 0, 0, farewell)
    this.lastCallAfter(roundTripMsMax)
    this.socket.once('close', () => clearTimeout(this.lastCallTimer!))
  }

  override resetStream(id: number, code: number): void {
    super.resetStream(id, code)
    this.broken.add(id)
    const [oldest] = this.broken
    if (this.broken.size > this.server.streamsMax) this.broken.delete(oldest!)
  }

  protected override takePong(payload: Buffer): void {
    if (this.lastCallTimer !== null && payload.equals(farewell)) this.lastCallAfter(settleMs)
  }

  /** The caller is about to leave: what it began is answered, then the connection ends. */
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
    // Only trailers come after the headers of a request.
    if (!isLast || !areFields(headers)) {
      this.breakOff(stream, errorCodes.protocol)
      return
    }
    stream.headed(headers)
    stream.remoteOver()
  }

  protected override takeNew(id: number, headers: HeaderList, isLast: boolean): void {
    if (!this.isNext(id)) return
    if (!this.isDraining) this.lastServed = id
    const length = contentLengthOf(headers)
    const { streamsMax, lingering, lingeringMax, receiveWindowBytes, open } = this.server
    if (this.isDraining || this.streams.size >= streamsMax || (lingering?.() ?? 0) >= lingeringMax)
      this.refuse(id, errorCodes.refused)
    else if (!this.isWellFormed(headers) || Number.isNaN(length) || (isLast && (length ?? 0) > 0))
      this.refuse(id, errorCodes.protocol)
    else {
      const stream = new Stream(this, id, this.streamWindow, receiveWindowBytes, isLast, length)
      this.streams.set(id, stream)
      stream.serve(open(stream, headers))
    }
  }

  protected override takeTooLong(id: number): void {
    const stream = this.streams.get(id)
    if (stream !== undefined) this.breakOff(stream, errorCodes.enhanceYourCalm)
    else if (this.isNext(id)) this.refuse(id, errorCodes.enhanceYourCalm)
  }

  protected override takeStray(id: number): void {
    if (!this.broken.has(id)) this.refuse(id, errorCodes.streamClosed)
  }

  /** Numbers only grow (section 5.1.1). False: headers of a call that ended here before its caller knew. */
  private isNext(id: number): boolean {
    const { lastStream, passedOver } = this
    if (id > lastStream) {
      if (id > lastStream + 2) this.passedOver = [lastStream + 1, id]
      this.lastStream = id
      return true
    }
    if (this.broken.has(id)) return false
    if (id >= passedOver[0] && id < passedOver[1]) throw protocol(`the call ${id} after ${lastStream}`)
    throw new ConnectionError(errorCodes.streamClosed, 'headers of a call that its caller has ended')
  }

  /** Callers repeat themselves, and the decoder gives the same list for the same block. */
  private isWellFormed(headers: HeaderList): boolean {
    if (headers === this.wellFormed) return true
    if (!isRequest(headers)) return false
    this.wellFormed = headers
    return true
  }

  private refuse(id: number, code: number): void {
    this.resetStream(id, code)
    this.echoed()
  }
}
