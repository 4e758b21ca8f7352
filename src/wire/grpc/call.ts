/**
 * One gRPC call of any kind on an HTTP/2 stream: reads and decompresses its messages, enforces its deadline, and writes its
 * responses. `cancelled` is emitted at the end of every call.
 */
import { EventEmitter } from 'node:events'
import { status } from '@grpc/grpc-js'
import { RoundhouseError } from '../../base/errors.ts'
import { dispose, isDisposable } from '../../base/lib/disposable.ts'
import { BulkReader } from '../../base/net/grpc/bulk-reader.ts'
import { framePrefixBytes, writeMessage } from '../../base/net/grpc/frame.ts'
import { GrpcReader } from '../../base/net/grpc/reader.ts'
import type { Respond, ServerCall, ServerMethod } from '../../base/net/grpc/server-call.ts'
import { type GrpcStatus, statusOf } from '../../base/net/grpc/status.ts'
import type { Credit, Lifetime, Stream, StreamReceiver } from '../../base/net/http2/stream.ts'
import type { Principal } from '../auth/principal.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import { decompress } from '../shared/decompress.ts'
import { creditOf } from '../shared/http2.ts'
import { budgetLimits } from '../shared/request-budget.ts'
import { atDeadline } from './deadline.ts'
import { grpcLimits } from './limits.ts'
import {
  type Encoding,
  okTrailers,
  responseHeaders,
  statusAlone,
  statusTrailers,
} from './response-headers.ts'
import { notDecompressed, notOneMessage, truncatedMessage, unparsable, unreadable } from './unreadable.ts'

/** A call with its caller and the account of the memory that it holds. */
export interface Call<Request> extends ServerCall<Request> {
  readonly principal: Principal
  readonly memory: CallMemory
  readonly connection: Pick<Connection, 'addressKind' | 'from' | 'pacedRead' | 'aheadBytesMax'>
  /** See `isGokvPath`. */
  readonly isGokv: boolean
  /** The value of `sessionHeader`. */
  readonly sessionText?: string | undefined
}

/** A method with one response ends its call through `respond`. */
export type Handler<Request> = (call: Call<Request>, respond: Respond) => void

/** One handler for each method of a service. */
export type Handlers<Methods> = {
  readonly [Name in keyof Methods]: Methods[Name] extends ServerMethod<infer Request>
    ? Handler<Request>
    : never
}

export class GrpcCall extends EventEmitter implements Call<unknown>, StreamReceiver {
  request: unknown
  readonly principal: Principal
  readonly memory: CallMemory
  readonly connection: Connection
  readonly sessionText: string | undefined
  readonly isGokv: boolean
  isCanceled = false
  lifetime: Lifetime = 'input'
  private readonly method: ServerMethod<unknown>
  private readonly handler: Handler<unknown>
  private readonly stream: Stream
  readonly deadlineMs: number
  private readonly onDenied: (reason: string) => void
  private readonly encoding: Encoding
  private readonly reader: GrpcReader | BulkReader
  private timer: NodeJS.Timeout | null = null
  private isPaused = false
  /** Set while a message is being decompressed. Later messages wait. */
  private isInflating = false
  private inflated: Buffer | null = null
  private isRequestOver = false
  /** Whether the connection's input has ended, so that the last request may be incomplete. */
  private isTruncated = false
  private isEndReported = false
  /** Whether the only request of a non-streaming call has arrived. */
  private hasRequest = false
  private hasResponded = false
  private isClosed = false

  constructor(options: {
    readonly method: ServerMethod<unknown>
    readonly handler: Handler<unknown>
    readonly stream: Stream
    readonly principal: Principal
    readonly memory: CallMemory
    readonly connection: Connection
    readonly deadlineMs: number
    readonly encoding: Encoding
    readonly isGokv: boolean
    readonly sessionText: string | undefined
    readonly onDenied: (reason: string) => void
  }) {
    super()
    this.method = options.method
    this.handler = options.handler
    this.stream = options.stream
    this.principal = options.principal
    this.encoding = options.encoding
    this.isGokv = options.isGokv
    this.sessionText = options.sessionText
    const bytesMax = options.method.messageBytesMax ?? grpcLimits.messageBytesMax
    const mayCompress = this.encoding !== 'identity'
    const isBulk = options.method.isBulk === true && !mayCompress
    this.reader = isBulk
      ? new BulkReader(bytesMax, unreadable)
      : new GrpcReader(bytesMax, unreadable, mayCompress)
    if (isBulk) this.stream.expectBulk()
    this.memory = options.memory
    this.connection = options.connection
    this.deadlineMs = options.deadlineMs
    this.onDenied = options.onDenied
  }

  /**
   * Starts an authorized call. A handler that takes a stream of requests runs now, and any other when its request is
   * complete.
   */
  startOperation(): void {
    this.timer = atDeadline(this.deadlineMs, late => this.fail(late))
    if (!this.method.requestStream) return
    this.memory.markLongLived()
    this.handler(this, this.reply)
  }

  // --- Called by the handler ---

  sendHeaders(): void {
    this.stream.respond(responseHeaders)
  }

  write(message: Buffer, onSent?: () => void): void {
    if (this.hasResponded) return
    if (!this.stream.hasResponded) this.stream.respond(responseHeaders)
    writeMessage(this.stream, message, onSent)
  }

  end(): void {
    if (this.hasResponded) return
    if (!this.stream.hasResponded) this.stream.respond(responseHeaders)
    this.hasResponded = true
    this.stream.finish(okTrailers)
  }

  pause(): void {
    this.isPaused = true
    this.stream.hold()
  }

  resume(): void {
    this.isPaused = false
    // Deferred, so that the handler that resumes is not reentered.
    setImmediate(() => this.deliver())
  }

  // --- Called by the HTTP/2 stream ---

  data(bytes: Buffer): void {
    if (this.hasResponded) return
    this.memory.add(bytes.length)
    this.reader.push(bytes)
    this.deliver()
  }

  wantsCredit(isNarrow: boolean): Credit {
    const { reader } = this
    // The sender of a bulk transfer is trusted, and limits its own requests in flight.
    if (this.hasResponded || reader instanceof BulkReader) return 'all'
    if (this.hasRequest) return 'narrow'
    return creditOf(this.stream, this.memory, isNarrow, reader.heldBytes, reader.expectedBytes)
  }

  taken(): void {
    this.stream.stopInput()
    this.closed()
  }

  closed(): void {
    if (this.isClosed) return
    this.isClosed = true
    if (this.timer !== null) clearTimeout(this.timer)
    this.hasResponded = true
    // Further data is read and discarded, because all calls of the connection share its flow-control window.
    this.stream.release()
    this.memory.close()
    this.cancel()
    this.emit('close')
  }

  private cancel(): void {
    if (this.isCanceled) return
    this.isCanceled = true
    this.emit('cancelled', 'cancelled')
  }

  complete(): void {
    this.isRequestOver = true
    this.deliver()
  }

  inputEnded(): void {
    this.isTruncated ||= !this.isRequestOver
    this.emit('inputEnded')
    this.complete()
  }

  private deliver(): void {
    // A node that wakes from a pause holds calls back, except the streams of other nodes: such a stream is never canceled because of one
    // call, and Raft must not wait.
    const isExempt = this.method.requestStream && this.connection.accepted.isNode
    const { pauses } = this.connection
    if (!isExempt && pauses?.isWaking === true) {
      pauses.hold(() => this.deliver())
      return
    }
    try {
      while (!this.isWaiting) {
        const message = this.next()
        if (message === null) break
        this.take(message)
      }
      if (this.isWaiting) return
      this.stream.release()
      if (this.isRequestOver) this.reportEnd()
    } catch (error) {
      if (!(error instanceof RoundhouseError)) throw error
      this.fail(statusOf(error))
    }
  }

  private get isWaiting(): boolean {
    return this.hasResponded || this.isPaused || this.isInflating
  }

  private next(): Buffer | null {
    const { inflated } = this
    this.inflated = null
    if (inflated !== null) {
      this.memory.add(-inflated.length)
      return inflated
    }
    const message = this.reader.next()
    if (message === null) return null
    // Some clients compress an empty message to no bytes.
    if (this.reader.isCompressed && message.length > 0) {
      void this.inflate(message)
      return null
    }
    this.endUpload(message)
    return message
  }

  private endUpload(message: Buffer): void {
    this.memory.endRequest()
    this.memory.add(-framePrefixBytes - message.length)
  }

  /** Decompresses a message. Meanwhile the request budget still counts the message as an upload, and adds the decompressed bytes to it. */
  private async inflate(message: Buffer): Promise<void> {
    const { memory, stream } = this
    this.isInflating = true
    stream.hold()
    let wantedBytes = 0
    const reserve = async (bytes: number) => {
      wantedBytes += bytes
      if (wantedBytes <= budgetLimits.smallBytes) return
      // The account of a canceled call is closed, so nothing would release the bytes.
      if (this.isCanceled || !(await memory.source.reserve(message.length, wantedBytes)))
        throw truncatedMessage()
    }
    try {
      this.inflated = await decompress({
        data: message,
        coding: this.encoding,
        bytesMax: this.method.messageBytesMax ?? grpcLimits.messageBytesMax,
        what: 'request',
        header: 'grpc-encoding',
        reserve,
      })
      memory.add(this.inflated.length)
    } catch (error) {
      if (!(error instanceof RoundhouseError)) throw error
      this.fail(statusOf(notDecompressed(error)))
    }
    this.endUpload(message)
    this.isInflating = false
    this.deliver()
  }

  private take(message: Buffer): void {
    // Charged separately, so that `handOver` releases this message and not those buffered behind it.
    this.memory.received(framePrefixBytes + message.length)
    if (this.method.requestStream) {
      this.emit('data', this.read(message))
      return
    }
    if (this.hasRequest) throw notOneMessage()
    this.hasRequest = true
    this.request = this.read(message)
  }

  private read(message: Buffer): unknown {
    try {
      return this.method.requestDeserialize(message)
    } catch {
      throw unparsable(this.method.path)
    }
  }

  private reportEnd(): void {
    if (this.isEndReported) return
    this.isEndReported = true
    if (!this.reader.isEmpty && !this.isTruncated) throw truncatedMessage()
    if (this.method.requestStream) {
      this.emit('end')
      return
    }
    if (!this.hasRequest) throw notOneMessage()
    this.handler(this, this.reply)
    if (this.lifetime === 'input' && !this.hasResponded) this.memory.markLongLived()
  }

  private readonly reply: Respond = (error, message) => {
    if (error !== null) {
      this.fail(error)
      return
    }
    this.write(message!, isDisposable(message!) ? () => dispose(message!) : undefined)
    this.end()
  }

  fail(error: GrpcStatus): void {
    if (this.hasResponded) return
    this.hasResponded = true
    if (error.code === status.PERMISSION_DENIED) this.onDenied(error.details)
    if (this.stream.hasResponded) this.stream.finish(statusTrailers(error))
    else this.stream.respond(statusAlone(error), true)
    // Stop the call's work now, whether or not the client reads the status.
    this.cancel()
  }
}
