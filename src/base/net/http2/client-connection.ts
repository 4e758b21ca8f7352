/** The client side of an HTTP/2 connection. */
import type { Duplex } from 'node:stream'
import { Connection, type ConnectionOptions, headerListBytesMax, protocol } from './connection.ts'
import { encodeSettings, errorCodes, preface, settings } from './frame.ts'
import type { HeaderList } from './hpack.ts'
import { Stream, type StreamReceiver } from './stream.ts'

export class ClientConnection extends Connection {
  readonly isServer = false

  constructor(socket: Duplex, options: ConnectionOptions) {
    super(socket, options)
    this.output.frames(preface)
    this.output.frames(
      encodeSettings([
        [settings.enablePush, 0],
        [settings.initialWindowSize, options.receiveWindowBytes],
        [settings.headerListSizeMax, headerListBytesMax],
      ]),
    )
    this.announceWindow()
  }

  /** Number of streams that can be opened now under the server's concurrency limit. 0 if draining or closed. */
  get availableStreams(): number {
    return this.isClosed || this.isDraining ? 0 : this.remoteStreamsMax - this.streams.size
  }

  /** Whether the server has sent GOAWAY. */
  get isEnding(): boolean {
    return this.isDraining
  }

  /** Opens a stream with the given header block. Returns null if no more streams can be opened. */
  request(block: Uint8Array, receiver: StreamReceiver): Stream | null {
    if (this.availableStreams <= 0) return null
    this.lastStream += this.lastStream === 0 ? 1 : 2
    const stream = new Stream(this, this.lastStream, this.streamWindow, this.receiveWindowBytes, false)
    this.streams.set(stream.id, stream)
    stream.serve(receiver)
    stream.respond(block)
    return stream
  }

  protected override takeNew(id: number, _headers: HeaderList, _isLast: boolean): void {
    // A lower ID belongs to a stream that is already closed here, which the server may not know yet.
    if (id > this.lastStream) throw protocol('a response on a stream that was never opened')
  }

  protected override takeTooLong(id: number): void {
    this.streams.get(id)?.reset(errorCodes.cancel)
  }

  protected override takeKnown(stream: Stream, headers: HeaderList, isLast: boolean): void {
    stream.headed(headers)
    if (isLast) stream.remoteOver()
  }

  /** The server did not process the streams after `lastStream`. The others continue. */
  protected override takeGoAway(lastStream: number, code: number): void {
    this.isDraining = true
    if (code !== errorCodes.none) {
      this.socket.destroy(new Error(`the peer closed the connection with HTTP/2 error code ${code}`))
      return
    }
    for (const stream of this.streams.values()) if (stream.id > lastStream) stream.close(true)
    this.endIfDrained()
  }
}
