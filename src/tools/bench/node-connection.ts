/**
 * A lightweight gRPC connection to one node. It is built on net/http2, because CPU that the client uses is lost to
 * nodes on the same machine. It dials on first use and redials after a failure, at most once per `redialMs`. Calls made
 * in between fail immediately. Both sides of a comparison use it, so only the servers differ.
 */
import type { Socket } from 'node:net'
import { dial } from '../../base/net/dial.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { GrpcReader } from '../../base/net/grpc/reader.ts'
import { ClientConnection } from '../../base/net/http2/client-connection.ts'
import { errorCodes } from '../../base/net/http2/frame.ts'
import { requestBlock, statusIn } from '../../base/net/http2/grpc-call.ts'
import { type HeaderList, headerOf } from '../../base/net/http2/hpack.ts'
import type { Stream, StreamReceiver } from '../../base/net/http2/stream.ts'
import type { Security } from '../../client/core/tls.ts'

/** Limit on unread response data. */
const receiveWindowBytes = 4 * 2 ** 20
const responseBytesMax = 32 * 2 ** 20
const redialMs = 100
const dialMs = 10_000

/** Receives each response message, then a failure or null at the end of the call. */
export interface Receiver {
  message(bytes: Buffer): void
  end(failure: string | null): void
}

export type RawCallback = (failure: string | null, response: Buffer) => void

const nothing = Buffer.alloc(0)
const malformed = () => new Error('malformed response')

/** A call in flight. */
export interface ActiveCall {
  send(message: Uint8Array): void
  /** Ends the request stream. */
  finish(): void
  /** Cancels the call. Its receiver gets no more events. */
  cancel(): void
}

export class NodeConnection {
  private readonly address: string
  private readonly security: Security
  private readonly blocks = new Map<string, Buffer>()
  private connection: ClientConnection | null = null
  /** Set from the start of a dial until the server's SETTINGS frame arrives. */
  private cancelDial: (() => void) | null = null
  private failure = ''
  private failedAtMs = Number.NEGATIVE_INFINITY
  /** Calls that are waiting for the connection or for a free stream on it. */
  private readonly waiting = new Set<Call>()
  private isClosed = false

  constructor(address: string, security: Security) {
    this.address = address
    this.security = security
  }

  open(path: string, receiver: Receiver): ActiveCall {
    const call = new Call(this.blockOf(path), receiver, this.admit, this.waiting)
    if (this.isClosed) call.fail('closed')
    else if (this.connection === null && this.cancelDial === null && !this.mayDial()) call.fail(this.failure)
    else if (this.waiting.size === 0 && this.hasFreeStream) call.start(this.connection!)
    else {
      if (this.connection === null && this.cancelDial === null) this.dial()
      this.waiting.add(call)
      this.admit()
    }
    return call
  }

  /** Makes a unary call, which is not retried. */
  send(path: string, message: Uint8Array, respond: RawCallback, msMax?: number): void {
    let response: Buffer = nothing
    const call = this.open(path, {
      message: bytes => {
        response = bytes
      },
      end: failure => {
        clearTimeout(timer)
        respond(failure, failure === null ? response : nothing)
      },
    })
    const late = () => {
      call.cancel()
      respond(`DEADLINE_EXCEEDED: no response within ${msMax} ms`, nothing)
    }
    const timer = msMax === undefined ? undefined : setTimeout(late, msMax)
    call.send(message)
    call.finish()
  }

  /** Rejects with the server's error. */
  call(path: string, message: Uint8Array, msMax: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const end: RawCallback = (failure, response) =>
        failure === null ? resolve(response) : reject(new Error(failure))
      this.send(path, message, end, msMax)
    })
  }

  close(): void {
    this.isClosed = true
    this.cancelDial?.()
    this.lose('closed')
    this.connection?.destroy(errorCodes.none)
  }

  private blockOf(path: string): Buffer {
    let block = this.blocks.get(path)
    if (block === undefined) {
      const { credentials, authorization } = this.security
      const more = authorization === null ? [] : ['authorization', authorization]
      block = requestBlock(path, this.address, credentials._isSecure(), more)
      this.blocks.set(path, block)
    }
    return block
  }

  private mayDial(): boolean {
    return performance.now() - this.failedAtMs >= redialMs
  }

  private dial(): void {
    const abortDial = dial(this.address, this.security.credentials, (error, socket) => {
      if (error === null) this.opened(socket!, timer)
      else {
        clearTimeout(timer)
        this.cancelDial = null
        this.lose(`UNAVAILABLE: ${error.message}`)
      }
    })
    const timer = setTimeout(() => {
      this.cancelDial?.()
      this.lose(`UNAVAILABLE: no HTTP/2 handshake within ${dialMs} ms`)
    }, dialMs)
    this.cancelDial = () => {
      clearTimeout(timer)
      this.cancelDial = null
      abortDial()
    }
  }

  private opened(socket: Socket, timer: NodeJS.Timeout): void {
    const connection = new ClientConnection(socket, {
      receiveWindowBytes,
      onSettings: () => {
        clearTimeout(timer)
        this.cancelDial = null
        this.connection = connection
        this.admit()
      },
      onClosed: reason => {
        clearTimeout(timer)
        this.cancelDial = null
        this.connection = null
        this.lose(`UNAVAILABLE: ${reason ?? 'the connection broke'}`)
      },
    })
    this.cancelDial = () => {
      clearTimeout(timer)
      this.cancelDial = null
      connection.destroy(errorCodes.none)
    }
  }

  private lose(reason: string): void {
    this.failure = reason
    this.failedAtMs = performance.now()
    for (const call of [...this.waiting]) call.fail(reason)
    this.waiting.clear()
  }

  private get hasFreeStream(): boolean {
    return this.connection !== null && this.connection.availableStreams > 0
  }

  private readonly admit = (): void => {
    if (this.waiting.size === 0) return
    for (const call of this.waiting) {
      if (!this.hasFreeStream) return
      this.waiting.delete(call)
      call.start(this.connection!)
    }
  }
}

class Call implements ActiveCall, StreamReceiver {
  private readonly block: Buffer
  private readonly receiver: Receiver
  private readonly onStreamFreed: () => void
  private readonly waiting: Set<Call>
  private readonly reader = new GrpcReader(responseBytesMax, malformed)
  private stream: Stream | null = null
  /** Messages sent before the stream was opened. */
  private early: Uint8Array[] = []
  private isFinished = false
  private isOver = false
  private status: string | null = 'UNKNOWN: the response has no status'

  constructor(block: Buffer, receiver: Receiver, onStreamFreed: () => void, waiting: Set<Call>) {
    this.block = block
    this.receiver = receiver
    this.onStreamFreed = onStreamFreed
    this.waiting = waiting
  }

  start(connection: ClientConnection): void {
    this.stream = connection.request(this.block, this)
    for (const message of this.early) this.send(message)
    this.early = []
    if (this.isFinished) this.stream!.finish(null)
  }

  send(message: Uint8Array): void {
    if (this.stream === null) this.early.push(message)
    else writeMessage(this.stream, message)
  }

  finish(): void {
    this.isFinished = true
    this.stream?.finish(null)
  }

  cancel(): void {
    this.isOver = true
    this.waiting.delete(this)
    this.stream?.reset(errorCodes.cancel)
  }

  fail(reason: string): void {
    if (this.isOver) return
    this.isOver = true
    this.receiver.end(reason)
  }

  headers(list: HeaderList): void {
    const status = statusIn(list)
    if (status !== null) this.status = status.name === 'OK' ? null : `${status.name}: ${status.text}`
    else if (headerOf(list, ':status') !== '200') this.status = `HTTP ${headerOf(list, ':status')}`
  }

  data(bytes: Buffer): void {
    if (this.isOver) return
    this.reader.push(bytes)
    try {
      for (let next = this.reader.next(); next !== null; next = this.reader.next()) {
        this.receiver.message(next)
        if (this.isOver) return
      }
    } catch (error) {
      this.fail(String(error))
      this.cancel()
    }
  }

  complete(): void {
    if (!this.isOver) {
      this.isOver = true
      this.receiver.end(this.status)
    }
    // The server has finished the call, so do not send the rest of the request.
    if (this.stream?.isOver === false) this.stream.reset(errorCodes.none)
  }

  closed(wasAborted: boolean): void {
    if (wasAborted) this.fail('UNAVAILABLE: the connection broke')
    this.onStreamFreed()
  }
}
