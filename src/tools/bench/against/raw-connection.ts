/**
 * A gRPC connection that repeats one unary method with short messages, for a fraction of the CPU time of `NodeConnection`. It works on
 * HTTP/2 frames, and decodes neither headers nor responses: a call has succeeded if it got a response message, because both compared
 * servers send none with an error. It has no TLS, and does not reconnect.
 */
import { connect, type Socket } from 'node:net'
import { Fifo } from '../../../base/lib/fifo.ts'
import { splitAddress } from '../../../base/net/address.ts'
import { framePrefixBytes } from '../../../base/net/grpc/frame.ts'
import {
  encodeFrame,
  encodeSettings,
  encodeUint32,
  FrameReader,
  flags,
  frameHeaderBytes,
  frameTypes,
  initialWindowBytes,
  preface,
  settings,
  writeFrameHeader,
} from '../../../base/net/http2/frame.ts'
import { requestFields } from '../../../base/net/http2/grpc-call.ts'
import { encodeHeaders } from '../../../base/net/http2/hpack.ts'

/** A request of this size fits into one frame and into the initial window of its stream. */
export const rawMessageBytesMax = 8 * 1024
const receiveWindowBytes = 64 * 2 ** 20
const outputBytes = 64 * 1024
/** The first index of HPACK's dynamic table, and the flags of a field that enters it or refers to it (RFC 7541, section 6). */
const hpack = { firstIndex: 62, addsField: 0x40, isIndexed: 0x80 }

interface RawCall {
  readonly message: Uint8Array
  readonly respond: (failure: string | null) => void
  hasResponse: boolean
}

export class RawConnection {
  private readonly socket: Socket
  private readonly waiting = new Fifo<RawCall>()
  private readonly calls = new Map<number, RawCall>()
  /** The first request adds its headers to the server's table, and the others refer to them, as gRPC libraries do. */
  private block: Uint8Array
  private readonly indexedBlock: Uint8Array
  private output = Buffer.allocUnsafe(outputBytes)
  private nextStream = 1
  /** 0 until the server's settings have arrived. */
  private callsMax = 0
  private sendWindow = initialWindowBytes
  private unreturnedBytes = 0
  private isScheduled = false
  private failure = 'closed'

  constructor(address: string, path: string) {
    const fields = requestFields(path, address, false)
    this.block = Buffer.concat(fields.map(field => encodeHeaders(field).fill(hpack.addsField, 0, 1)))
    this.indexedBlock = Buffer.from(fields.map((_, i) => hpack.isIndexed | (hpack.firstIndex + i)).reverse())
    const reader = new FrameReader()
    this.socket = connect({ ...splitAddress(address), noDelay: true })
    this.socket.on('data', (chunk: Buffer) => {
      try {
        reader.read(chunk, this.take)
      } catch (error) {
        this.socket.destroy(error as Error)
      }
      this.schedule()
    })
    this.socket.on('error', error => {
      this.failure = `UNAVAILABLE: ${error.message}`
    })
    this.socket.on('close', () => this.schedule())
    this.socket.write(preface)
    this.socket.write(encodeSettings([[settings.initialWindowSize, receiveWindowBytes]]))
    this.grant(receiveWindowBytes)
  }

  send(message: Uint8Array, respond: RawCall['respond']): void {
    this.waiting.push({ message, respond, hasResponse: false })
    this.schedule()
  }

  /** Fails all calls in flight. */
  close(): void {
    this.socket.destroy()
  }

  private schedule(): void {
    if (this.isScheduled) return
    this.isScheduled = true
    process.nextTick(this.flush)
  }

  /** Sends the waiting calls that the server's limits admit, in one write. */
  private readonly flush = (): void => {
    this.isScheduled = false
    if (this.socket.closed) {
      const calls = [...this.calls.values(), ...this.waiting]
      this.calls.clear()
      this.waiting.clear()
      for (const { respond } of calls) respond(this.failure)
      return
    }
    let at = 0
    while (this.waiting.length > 0 && this.calls.size < this.callsMax) {
      const dataBytes = framePrefixBytes + this.waiting.first!.message.length
      if (dataBytes > this.sendWindow) break
      if (at + 2 * frameHeaderBytes + this.block.length + dataBytes > this.output.length) {
        this.write(at)
        this.output = Buffer.allocUnsafe(outputBytes)
        at = 0
      }
      at = this.encode(this.waiting.shift()!, at)
      this.sendWindow -= dataBytes
    }
    this.write(at)
  }

  /** Returns the end of the call's frames in the output. */
  private encode(call: RawCall, from: number): number {
    const { output, block, nextStream: stream } = this
    const { length } = call.message
    const data = from + frameHeaderBytes + block.length
    writeFrameHeader(output, from, block.length, frameTypes.headers, flags.endHeaders, stream)
    output.set(block, from + frameHeaderBytes)
    writeFrameHeader(output, data, framePrefixBytes + length, frameTypes.data, flags.endStream, stream)
    output[data + frameHeaderBytes] = 0
    const message = output.writeUInt32BE(length, data + frameHeaderBytes + 1)
    output.set(call.message, message)
    this.calls.set(stream, call)
    this.nextStream += 2
    this.block = this.indexedBlock
    return message + length
  }

  /** The socket may keep the written part, so the next calls use only the rest of the buffer. */
  private write(bytes: number): void {
    if (bytes === 0) return
    this.socket.write(this.output.subarray(0, bytes))
    this.output = this.output.subarray(bytes)
  }

  private readonly take = (type: number, flag: number, stream: number, payload: Buffer): void => {
    const call = this.calls.get(stream)
    if (type === frameTypes.data) {
      if (call !== undefined) call.hasResponse = true
      this.unreturnedBytes += payload.length
      if (this.unreturnedBytes > receiveWindowBytes / 2) this.grant(this.unreturnedBytes)
    } else if (type === frameTypes.reset || (type === frameTypes.headers && flag & flags.endStream)) {
      this.calls.delete(stream)
      call?.respond(call.hasResponse && type === frameTypes.headers ? null : 'the server rejected the call')
    } else if (type === frameTypes.windowUpdate && stream === 0) this.sendWindow += payload.readUInt32BE(0)
    else if (type === frameTypes.ping && !(flag & flags.ack))
      this.socket.write(encodeFrame(type, flags.ack, 0, payload))
    else if (type === frameTypes.settings && !(flag & flags.ack)) this.takeSettings(payload)
    else if (type === frameTypes.goAway) throw new Error('the server ended the connection')
  }

  private takeSettings(payload: Buffer): void {
    this.callsMax ||= Number.POSITIVE_INFINITY
    for (let at = 0; at < payload.length; at += 6)
      if (payload.readUInt16BE(at) === settings.concurrentStreamsMax)
        this.callsMax = payload.readUInt32BE(at + 2)
    this.socket.write(encodeFrame(frameTypes.settings, flags.ack, 0, Buffer.alloc(0)))
  }

  private grant(bytes: number): void {
    this.unreturnedBytes = 0
    this.socket.write(encodeFrame(frameTypes.windowUpdate, 0, 0, encodeUint32(bytes)))
  }
}
