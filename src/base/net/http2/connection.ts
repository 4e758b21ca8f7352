/**
 * One HTTP/2 connection (RFC 9113). It replaces node:http2, which needs a dozen objects, listeners and native calls per
 * stream; that was half of the leader's cost of a write. Here a stream is one object, and all output of one event loop
 * turn is one socket write.
 *
 * This class handles what both sides share: frames, settings, pings, flow control, the header table and resets.
 * server-connection.ts and client-connection.ts differ in which side opens streams.
 *
 * Memory: our flow-control windows bound incoming data, and stream handlers account for the data they receive and send.
 * `echoesMax` bounds the control frames that the peer makes us send: at that limit, reading pauses until they are
 * written.
 */
import type { Duplex } from 'node:stream'
import { ChurnMap } from '../../lib/churn-map.ts'
import { disposable, dispose, isDisposable } from '../../lib/disposable.ts'
import {
  ConnectionError,
  encodeHeaderFrames,
  encodeUint32,
  errorCodes,
  type FrameHandler,
  FrameReader,
  flags,
  framePayloadMax,
  frameTypes,
  initialWindowBytes,
  settings,
  windowBytesMax,
} from './frame.ts'
import { HeaderDecoder, type HeaderList, noTable } from './hpack.ts'
import { largeBytes, Output } from './output.ts'
import type { Stream } from './stream.ts'

export interface ConnectionOptions {
  /** The receive window of the connection and of each stream. */
  readonly receiveWindowBytes: number
  /** Frees received bytes at once (lib/disposable.ts). The streams' receivers must copy what they retain. */
  readonly isInputTransient?: boolean
  /** Called on the peer's first SETTINGS frame, which shows that it speaks HTTP/2. */
  readonly onSettings: () => void
  /** Reports a change in the bytes buffered for an incomplete header block. A negative value releases bytes. */
  readonly onHeld?: (bytes: number) => void
  /**
   * Called once, when the connection can no longer send. `reason` is set if the peer violated the protocol or the socket
   * failed.
   */
  readonly onClosed: (reason: string | null) => void
}

/** Counts names, values and 32 bytes per field. The limit is the same as in node:http2. */
export const headerListBytesMax = 65_535
/**
 * Limits on an encoded header block and its number of frames. A block over `headerListBytesMax` is still decoded, to
 * keep the HPACK table in sync so that only its stream fails. These limits stop an endless run of CONTINUATION frames.
 */
const headerBlockBytesMax = 1024 * 1024
const continuationsMax = 256
/** Limit on ping acks, settings acks and stream resets that the OS has not yet accepted. */
const echoesMax = 10_000
/** Limit on output that the OS has not yet accepted. Past it, data waits even if the windows are open. */
const untakenBytesMax = 1024 * 1024
/**
 * A payload is copied if its buffer is more than this many times larger. The factor is high enough that the frames of
 * one batch for a consumer are not copied.
 */
const retainedRatioMax = 40
/** Time allowed for a final GOAWAY to reach the peer. */
const closingMsMax = 500
/** Rate limit for SETTINGS frames (burst and refill per second), as in nghttp2. */
const changesBurst = 1000
const changesPerSecond = 33

interface Continued {
  readonly stream: number
  readonly flag: number
  readonly parts: Buffer[]
  bytes: number
}

export abstract class Connection {
  abstract readonly isServer: boolean
  readonly socket: Duplex
  /** Whether streams start with `narrowWindowBytes`. */
  isNarrow = false
  protected readonly output: Output
  protected readonly streams = new ChurnMap<number, Stream>()
  /** ID of the last stream that was opened. */
  protected lastStream = 0
  /** ID of the last stream that was opened before draining started. */
  protected lastServed = 0
  /** Initial send window of a stream. */
  protected streamWindow = initialWindowBytes
  /** The peer's limit on concurrent streams. */
  protected remoteStreamsMax = Number.POSITIVE_INFINITY
  protected isDraining = false
  protected isClosed = false
  private readonly options: ConnectionOptions
  private readonly reader: FrameReader
  private readonly decoder = new HeaderDecoder({ listBytesMax: headerListBytesMax })
  private hasSettings = false
  /** Streams whose final frame is queued but not yet written. */
  private readonly ending = new ChurnMap<number, Stream>()
  private readonly blocked = new Set<Stream>()
  private continued: Continued | null = null
  /** The connection's send window and receive window. */
  private window = initialWindowBytes
  private receiveWindow: number
  private credit = 0
  /** The peer's latest SETTINGS_INITIAL_WINDOW_SIZE. */
  private requestedWindow = initialWindowBytes
  /** Set when the peer announces a header table size. Our next header block must then set the table size to 0. */
  private mustAnnounceNoTable = false
  private echoes = 0
  private changesLeft = changesBurst
  private changedAtMs = performance.now()
  private hasReceived = true
  private silentTicks = 0
  /** The DATA frames sent so far. A ping carries this number, so its ack shows how many of them the peer has read. */
  private sentFrames = 0
  private readFrames = 0
  private isPingBehindData = false
  private isInputTransient = false
  /** The bytes that flow control has held back and then released. */
  resumedBytes = 0

  constructor(socket: Duplex, options: ConnectionOptions) {
    this.socket = socket
    this.options = options
    this.reader = new FrameReader()
    this.output = new Output(socket, () => this.pump())
    this.receiveWindow = options.receiveWindowBytes
    let failure: string | null = null
    socket.on('data', (bytes: Buffer) => this.take(bytes))
    if (options.isInputTransient === true) this.makeInputTransient()
    socket.on('end', () => this.takeEnd())
    socket.on('error', error => {
      failure = error.message
    })
    socket.on('close', () => this.close(failure))
  }

  get receiveWindowBytes(): number {
    return this.options.receiveWindowBytes
  }

  get openStreams(): number {
    return this.streams.size
  }

  /** Number of streams whose response is incomplete: not fully sent by a server, or not fully received by a client. */
  protected get pendingResponses(): number {
    if (!this.isServer) return this.streams.size
    let count = 0
    for (const stream of this.streams.values()) if (!stream.isOver) count++
    return count
  }

  /** Consumed bytes are returned to the peer in a WINDOW_UPDATE once they reach this threshold. */
  get creditBytesMin(): number {
    return this.options.receiveWindowBytes / 2
  }

  /** Number of bytes that may be sent now. */
  get sendWindow(): number {
    return Math.min(this.window, untakenBytesMax - this.output.untakenBytes)
  }

  /** Sends GOAWAY and closes the connection immediately. */
  destroy(code: number): void {
    if (this.isClosed) return
    this.goAway(code)
    this.output.flush()
    this.socket.destroy()
    this.close(null)
  }

  /**
   * Keepalive check, to be called at a fixed interval. Pings the peer after one silent interval and closes the
   * connection after a second one.
   *
   * A ping cannot overtake data. A peer such as nginx reads its socket only as fast as its own client consumes the data, so it may take any
   * length of time to reach the ping. If data may be ahead of the ping, the connection therefore stays open while `mayBeSlow` holds.
   */
  tick(mayBeSlow: () => boolean = () => false): void {
    if (this.hasReceived) {
      this.hasReceived = false
      this.silentTicks = 0
      return
    }
    this.silentTicks++
    this.output.rest()
    if (this.silentTicks === 1) {
      const payload = Buffer.alloc(8)
      payload.writeDoubleBE(this.sentFrames)
      this.output.frame(frameTypes.ping, 0, 0, payload)
      this.isPingBehindData = this.readFrames < this.sentFrames
    } else if (!this.isPingBehindData || !mayBeSlow()) this.socket.destroy()
  }

  /** Whether flow control is holding back the output of a stream. */
  get isHoldingOutput(): boolean {
    for (const stream of this.streams.values()) if (stream.hasUnsent) return true
    return false
  }

  // Methods called by streams.

  headers(stream: number, block: Uint8Array, isLast: boolean): void {
    let whole = block
    if (this.mustAnnounceNoTable) {
      this.mustAnnounceNoTable = false
      whole = Buffer.concat([noTable, block])
    }
    if (whole.length <= framePayloadMax) {
      const flag = flags.endHeaders | (isLast ? flags.endStream : 0)
      this.output.frame(frameTypes.headers, flag, stream, whole)
    } else this.output.frames(encodeHeaderFrames(stream, whole, isLast))
  }

  /** `bytes` must fit in one frame and in the send window. */
  data(stream: number, bytes: Uint8Array, isLast: boolean, head: Uint8Array | null = null): void {
    this.sentFrames++
    this.window -= bytes.length + (head?.length ?? 0)
    // A view retains its whole buffer, which may be a large response to a client that canceled the call and stopped
    // reading. Only a server faces untrusted clients, so entries for other nodes are sent without a copy. So are the
    // disposable chunks of bulk transfers, which only nodes and administrators may request.
    const isShare =
      this.isServer &&
      bytes.length >= largeBytes &&
      retainedRatioMax * bytes.length < bytes.buffer.byteLength &&
      !isDisposable(bytes)
    this.output.frame(
      frameTypes.data,
      isLast ? flags.endStream : 0,
      stream,
      isShare ? Buffer.from(bytes) : bytes,
      head,
    )
  }

  windowUpdate(stream: number, bytes: number): void {
    this.output.frame(frameTypes.windowUpdate, 0, stream, encodeUint32(bytes))
  }

  resetStream(stream: number, code: number): void {
    this.output.frame(frameTypes.reset, 0, stream, encodeUint32(code))
  }

  /**
   * Calls `run` when the OS has accepted the stream's final frame. If that never happens, the stream closes with the
   * connection.
   */
  whenTaken(stream: Stream, run: () => void): void {
    this.ending.set(stream.id, stream)
    this.output.whenTaken(() => {
      this.ending.delete(stream.id)
      run()
    })
  }

  whenWritten(run: () => void): void {
    this.output.whenTaken(run)
  }

  /** Resets one stream on which the peer violated the protocol (section 5.4.2). */
  failStream(stream: Stream, code: number): void {
    stream.reset(code)
    this.echoed()
  }

  /** Registers a stream that has more data than flow control allows it to send. */
  block(stream: Stream): void {
    this.blocked.add(stream)
  }

  forget(stream: Stream): void {
    this.streams.delete(stream.id)
    this.blocked.delete(stream)
    this.endIfDrained()
  }

  /** Returns `bytes` to the connection's receive window. */
  consumed(bytes: number): void {
    this.credit += bytes
    if (this.credit < this.creditBytesMin || this.isClosed) return
    this.receiveWindow += this.credit
    this.windowUpdate(0, this.credit)
    this.credit = 0
  }

  /** Frees each socket read once it is handled, starting with the next one: receivers may have views of the current one. */
  makeInputTransient(): void {
    if (this.isInputTransient) return
    this.isInputTransient = true
    this.reader.makeTransient()
    this.socket.on('data', (bytes: Buffer) => dispose(disposable(bytes)))
  }

  // Methods that differ between client and server.

  /** Consumes the connection preface and returns the rest of the chunk. */
  protected takePreface(chunk: Buffer): Buffer {
    return chunk
  }

  /** Handles headers for a stream that is not open. */
  protected abstract takeNew(stream: number, headers: HeaderList, isLast: boolean): void

  /** Handles headers for an open stream. */
  protected abstract takeKnown(stream: Stream, headers: HeaderList, isLast: boolean): void

  /** Handles headers that exceed our announced limit. */
  protected abstract takeTooLong(stream: number): void

  /** Handles data for a closed stream. */
  protected onClosedStreamData(_stream: number): void {}

  /** The peer has closed its sending side, or the whole connection. */
  protected takeEnd(): void {
    this.socket.destroy()
  }

  protected takePong(_payload: Buffer): void {}

  protected takeGoAway(_lastStream: number, _code: number): void {}

  // Incoming frames.

  private take(chunk: Buffer): void {
    if (this.isClosed) return
    this.hasReceived = true
    try {
      const bytes = this.takePreface(chunk)
      if (bytes.length > 0) this.reader.read(bytes, this.takeFrame)
    } catch (error) {
      if (!(error instanceof ConnectionError)) throw error
      this.fail(error)
      return
    }
  }

  private readonly takeFrame: FrameHandler = (type, flag, stream, payload) => {
    if (this.isClosed) return
    if (!this.hasSettings && type !== frameTypes.settings) throw protocol('the first frame is not SETTINGS')
    if (this.continued !== null && type !== frameTypes.continuation)
      throw protocol('a header block was interrupted by another frame')
    if (type === frameTypes.data) this.takeData(stream, flag, payload)
    else if (type === frameTypes.headers) this.takeHeaders(stream, flag, payload)
    else this.takeOther(type, flag, stream, payload)
  }

  /** These frames are rare. In `takeFrame`, the first one of each type would make V8 discard its optimized code. */
  private takeOther(type: number, flag: number, stream: number, payload: Buffer): void {
    const { length } = payload
    switch (type) {
      case frameTypes.priority:
        expect(stream !== 0, 'PRIORITY on stream 0')
        expectLength(length === 5, 'PRIORITY')
        return
      case frameTypes.reset:
        expectLength(length === 4, 'RST_STREAM')
        this.takeReset(stream)
        return
      case frameTypes.settings:
        expect(stream === 0, 'SETTINGS on a nonzero stream')
        this.takeSettings(flag, payload)
        return
      case frameTypes.pushPromise:
        throw protocol('unexpected PUSH_PROMISE')
      case frameTypes.ping:
        expect(stream === 0, 'PING on a nonzero stream')
        expectLength(length === 8, 'PING')
        this.takePing(flag, payload)
        return
      case frameTypes.goAway:
        expect(stream === 0, 'GOAWAY on a nonzero stream')
        expectLength(length >= 8, 'GOAWAY')
        this.takeGoAway(payload.readUInt32BE(0) & 0x7fffffff, payload.readUInt32BE(4))
        return
      case frameTypes.windowUpdate:
        expectLength(length === 4, 'WINDOW_UPDATE')
        this.takeWindowUpdate(stream, payload)
        return
      case frameTypes.continuation:
        this.takeContinuation(stream, flag, payload)
        return
      default:
      // Unknown frame types are ignored (section 4.1).
    }
  }

  private takeData(id: number, flag: number, payload: Buffer): void {
    expect(id !== 0, 'DATA on stream 0')
    const { length } = payload
    this.receiveWindow -= length
    if (this.receiveWindow < 0)
      throw new ConnectionError(errorCodes.flowControl, 'DATA exceeds the connection window')
    const isLast = (flag & flags.endStream) !== 0
    expect(id <= this.lastStream, 'DATA on a stream that was never opened')
    // Credit the connection immediately, so a stream that is not being read cannot block the others. The stream's own
    // window bounds what it buffers.
    this.consumed(length)
    const bytes = unpadded(payload, flag)
    const stream = this.streams.get(id)
    if (stream === undefined) this.onClosedStreamData(id)
    else if (!this.isInputTransient || stream.copiesInput || this.options.isInputTransient === true)
      stream.received(length, bytes, isLast)
    else stream.received(length, Buffer.from(bytes), isLast)
  }

  private takePing(flag: number, payload: Buffer): void {
    if ((flag & flags.ack) !== 0) {
      const frames = payload.readDoubleBE()
      if (frames > this.readFrames && frames <= this.sentFrames) this.readFrames = frames
      this.takePong(payload)
      return
    }
    this.output.frame(frameTypes.ping, flags.ack, 0, payload)
    this.echoed()
  }

  private takeHeaders(id: number, flag: number, payload: Buffer): void {
    expect(id % 2 === 1, `HEADERS on even-numbered stream ${id}`)
    let block = unpadded(payload, flag)
    if ((flag & flags.priority) !== 0) {
      expectLength(block.length >= 5, 'HEADERS with a priority')
      block = block.subarray(5)
    }
    if ((flag & flags.endHeaders) !== 0) this.takeBlock(id, flag, block)
    else {
      this.continued = { stream: id, flag, parts: [Buffer.from(block)], bytes: block.length }
      this.options.onHeld?.(block.length)
    }
  }

  private takeContinuation(id: number, flag: number, part: Buffer): void {
    const { continued } = this
    if (continued === null || continued.stream !== id)
      throw protocol('CONTINUATION without a preceding HEADERS')
    continued.parts.push(Buffer.from(part))
    continued.bytes += part.length
    this.options.onHeld?.(part.length)
    if (continued.bytes > headerBlockBytesMax || continued.parts.length > continuationsMax)
      throw new ConnectionError(
        errorCodes.enhanceYourCalm,
        `header block exceeds ${headerBlockBytesMax} bytes or ${continuationsMax} frames`,
      )
    if ((flag & flags.endHeaders) === 0) return
    this.endContinued()
    this.takeBlock(id, continued.flag, Buffer.concat(continued.parts, continued.bytes))
  }

  private endContinued(): void {
    if (this.continued !== null) this.options.onHeld?.(-this.continued.bytes)
    this.continued = null
  }

  private takeBlock(id: number, flag: number, block: Buffer): void {
    // Decode even if the stream will be rejected, because the HPACK table belongs to the connection.
    const headers = this.decoder.decode(block)
    if (headers === null) {
      this.takeTooLong(id)
      return
    }
    const isLast = (flag & flags.endStream) !== 0
    const known = this.streams.get(id)
    if (known === undefined) this.takeNew(id, headers, isLast)
    else if (known.isRemoteOver) this.failStream(known, errorCodes.streamClosed)
    else this.takeKnown(known, headers, isLast)
  }

  private takeReset(id: number): void {
    expect(id !== 0 && id <= this.lastStream, 'RST_STREAM on a stream that was never opened')
    this.streams.get(id)?.close(true)
  }

  private takeSettings(flag: number, payload: Buffer): void {
    const { length } = payload
    if ((flag & flags.ack) !== 0) {
      expectLength(length === 0, 'SETTINGS ack')
      return
    }
    expectLength(length % 6 === 0, 'SETTINGS')
    this.changed()
    for (let at = 0; at < length; at += 6)
      this.takeSetting(payload.readUInt16BE(at), payload.readUInt32BE(at + 2))
    this.settle(this.requestedWindow)
    this.echoed()
    if (this.hasSettings) return
    this.hasSettings = true
    this.options.onSettings()
  }

  private takeSetting(id: number, value: number): void {
    switch (id) {
      case settings.headerTableSize:
        this.mustAnnounceNoTable = true
        return
      case settings.enablePush:
        expect(value <= 1, `invalid SETTINGS_ENABLE_PUSH: ${value}`)
        return
      case settings.initialWindowSize:
        if (value > windowBytesMax)
          throw new ConnectionError(errorCodes.flowControl, `invalid SETTINGS_INITIAL_WINDOW_SIZE: ${value}`)
        this.requestedWindow = value
        return
      case settings.concurrentStreamsMax:
        this.remoteStreamsMax = value
        return
      case settings.frameSizeMax:
        expect(value >= framePayloadMax && value < 2 ** 24, `invalid SETTINGS_MAX_FRAME_SIZE: ${value}`)
        return
      default:
    }
  }

  /**
   * Acknowledges SETTINGS and applies the new stream window. The ack is sent before any data that uses the window,
   * because the peer applies the window only from the ack on.
   */
  private settle(window: number): void {
    const more = window - this.streamWindow
    this.streamWindow = window
    this.output.frame(frameTypes.settings, flags.ack, 0, Buffer.alloc(0))
    if (more === 0) return
    for (const stream of this.streams.values()) {
      if (!stream.grow(more))
        throw new ConnectionError(errorCodes.flowControl, 'SETTINGS overflows a stream window')
      this.blocked.add(stream)
    }
    if (more > 0) this.pump()
  }

  /** Throws if the peer sends SETTINGS too often. */
  private changed(): void {
    const now = performance.now()
    const regained = ((now - this.changedAtMs) / 1000) * changesPerSecond
    this.changesLeft = Math.min(changesBurst, this.changesLeft + regained)
    this.changedAtMs = now
    if (this.changesLeft < 1)
      throw new ConnectionError(errorCodes.enhanceYourCalm, 'too many SETTINGS frames')
    this.changesLeft--
  }

  private takeWindowUpdate(id: number, payload: Buffer): void {
    const bytes = payload.readUInt32BE(0) & 0x7fffffff
    if (id === 0) {
      expect(bytes > 0, 'WINDOW_UPDATE with an increment of 0')
      this.window += bytes
      if (this.window > windowBytesMax)
        throw new ConnectionError(errorCodes.flowControl, 'WINDOW_UPDATE overflows the connection window')
      this.pump()
      return
    }
    expect(id <= this.lastStream, 'WINDOW_UPDATE on a stream that was never opened')
    const stream = this.streams.get(id)
    if (stream === undefined) return
    if (bytes === 0) this.failStream(stream, errorCodes.protocol)
    else if (!stream.grow(bytes)) this.failStream(stream, errorCodes.flowControl)
    else {
      this.blocked.add(stream)
      this.pump()
    }
  }

  /** Sends one frame per blocked stream, round-robin, while the connection's window allows. */
  private pump(): void {
    const { window } = this
    for (const stream of this.blocked) {
      if (this.sendWindow <= 0) break
      // A stream that has exhausted its own window is added again when that window grows.
      this.blocked.delete(stream)
      if (stream.pump()) this.blocked.add(stream)
    }
    this.resumedBytes += window - this.window
  }

  /** Lifts flow control when the peer can send no further WINDOW_UPDATE. The socket still limits the output. */
  protected endFlowControl(): void {
    this.window = Number.MAX_SAFE_INTEGER
    for (const stream of this.streams.values()) {
      stream.grow(Number.POSITIVE_INFINITY)
      this.blocked.add(stream)
    }
    this.pump()
  }

  /** Announces the connection's receive window. SETTINGS covers only the window of streams. */
  protected announceWindow(): void {
    const more = this.receiveWindowBytes - initialWindowBytes
    if (more > 0) this.windowUpdate(0, more)
  }

  /** Counts a control frame that the peer made us send, and pauses reading at the limit. */
  protected echoed(): void {
    this.echoes++
    if (this.echoes === 1)
      this.output.whenTaken(() => {
        if (this.echoes >= echoesMax) this.socket.resume()
        this.echoes = 0
      })
    else if (this.echoes === echoesMax) this.socket.pause()
  }

  /** Tells the peer that streams after `lastStream` will not be processed. */
  protected goAway(code: number, lastStream = this.lastServed): void {
    const payload = Buffer.concat([encodeUint32(lastStream), encodeUint32(code)])
    this.output.frame(frameTypes.goAway, 0, 0, payload)
  }

  /** Closes the connection because the peer violated the protocol. */
  fail(error: ConnectionError): void {
    if (this.isClosed) return
    this.goAway(error.code)
    this.output.end()
    const timer = setTimeout(() => this.socket.destroy(), closingMsMax)
    this.socket.once('close', () => clearTimeout(timer))
    this.close(error.message)
  }

  endIfDrained(): void {
    if (!this.isDraining || this.isClosed || this.pendingResponses > 0) return
    this.output.end()
  }

  private close(reason: string | null): void {
    if (this.isClosed) return
    this.isClosed = true
    this.endContinued()
    // Report the reason first, so that it is known when the streams close.
    this.options.onClosed(reason)
    for (const stream of [...this.streams.values(), ...this.ending.values()]) stream.close(true)
  }
}

export function protocol(description: string): ConnectionError {
  return new ConnectionError(errorCodes.protocol, description)
}

function expect(holds: boolean, description: string): void {
  if (!holds) throw protocol(description)
}

function expectLength(holds: boolean, description: string): void {
  if (!holds) throw new ConnectionError(errorCodes.frameSize, `${description} has an invalid length`)
}

/** Returns the payload without its padding (section 6.1). */
function unpadded(payload: Buffer, flag: number): Buffer {
  if ((flag & flags.padded) === 0) return payload
  const padding = payload[0]
  if (padding === undefined) throw new ConnectionError(errorCodes.frameSize, 'padded frame has no pad length')
  const to = payload.length - padding
  expect(to >= 1, 'padding is longer than the frame')
  return payload.subarray(1, to)
}
