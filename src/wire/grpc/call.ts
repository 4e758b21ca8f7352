/**
 * A call of any kind, for handlers that are written for grpc-js: it has what they use of grpc-js's own calls, under the same
 * names and with the same meaning (ServerUnaryCall, ServerReadableStream, ServerWritableStream, ServerDuplexStream), and
 * nothing else. `cancelled` is emitted at the end of every call, as grpc-js does.
 */
import { EventEmitter } from 'node:events'
import { gunzip, inflate } from 'node:zlib'
import { Metadata, type MethodDefinition, status } from '@grpc/grpc-js'
import type { Caller } from '../../auth/caller.ts'
import { RoundhouseError } from '../../errors.ts'
import { framePrefixBytes, writeMessage } from '../../net/grpc/frame.ts'
import { GrpcReader } from '../../net/grpc/reader.ts'
import { type GrpcStatus, statusOf } from '../../net/grpc/status.ts'
import type { Stream, StreamReceiver } from '../../net/http2/stream.ts'
import type { CallMemory } from '../shared/connections.ts'
import { answerHeaders, okTrailers, statusAlone, statusTrailers } from './answer.ts'
import { grpcLimits } from './limits.ts'
import { notOneMessage, unreadable } from './unreadable.ts'

/** What grpc-js calls a handler with: the call, and for one answer a callback. */
export type Handler = (
  call: GrpcCall,
  callback: (error: Partial<GrpcStatus> | null, message?: Buffer) => void,
) => void

/** Of messages that come; answers are not compressed. */
export const encodings = ['identity', 'deflate', 'gzip'] as const
export type Encoding = (typeof encodings)[number]

export function isEncoding(name: string): name is Encoding {
  return encodings.some(each => each === name)
}

/** What handlers are given as metadata: who calls is all that they read of it. */
export class CallMetadata extends Metadata {
  readonly caller: Caller | null

  constructor(caller: Caller | null) {
    super()
    this.caller = caller
  }
}

/** Timers of Node.js end at once beyond it. */
const timerMsMax = 2 ** 31 - 1

export class GrpcCall extends EventEmitter implements StreamReceiver {
  /** Of a call with one request. */
  request: unknown
  readonly metadata: CallMetadata
  readonly memory: CallMemory
  cancelled = false
  private readonly method: MethodDefinition<unknown, unknown>
  private readonly handler: Handler
  private readonly stream: Stream
  private readonly deadlineMs: number
  private readonly onDenied: (why: string) => void
  private readonly encoding: Encoding
  private readonly reader: GrpcReader
  private timer: NodeJS.Timeout | null = null
  private isPaused = false
  /** A compressed message is made readable; those behind it wait. */
  private isInflating = false
  private inflated: Buffer | null = null
  private isRequestOver = false
  private isEndReported = false
  /** Of a call with one request. */
  private hasRequest = false
  private isAnswered = false
  private isClosed = false

  constructor(options: {
    readonly method: MethodDefinition<unknown, unknown>
    readonly handler: Handler
    readonly stream: Stream
    readonly caller: Caller | null
    readonly memory: CallMemory
    readonly deadlineMs: number
    readonly encoding: Encoding
    readonly onDenied: (why: string) => void
  }) {
    super()
    this.method = options.method
    this.handler = options.handler
    this.stream = options.stream
    this.metadata = new CallMetadata(options.caller)
    this.encoding = options.encoding
    this.reader = new GrpcReader(grpcLimits.messageBytesMax, unreadable, this.encoding !== 'identity')
    this.memory = options.memory
    this.deadlineMs = options.deadlineMs
    this.onDenied = options.onDenied
    this.on('error', (error: Partial<GrpcStatus>) => this.refuse(error))
  }

  /** The caller is allowed to make it: with requests one after another its handler begins now. */
  begin(): void {
    const { deadlineMs } = this
    if (deadlineMs !== Number.POSITIVE_INFINITY) {
      const late = () => this.refuse({ code: status.DEADLINE_EXCEEDED, details: 'the deadline is over' })
      this.timer = setTimeout(late, Math.min(timerMsMax, Math.max(0, deadlineMs - Date.now())))
    }
    if (this.method.requestStream) this.handler(this, this.answer)
  }

  // What handlers use.

  getDeadline(): number {
    return this.deadlineMs
  }

  /** Headers before the first answer. */
  sendMetadata(_none: Metadata): void {
    this.stream.respond(answerHeaders)
  }

  /** `onSent`: the system has it. Always true: the writer counts by `onSent`. */
  write(message: unknown, onSent?: () => void): boolean {
    if (this.isAnswered) return true
    if (!this.stream.isAnswered) this.stream.respond(answerHeaders)
    writeMessage(this.stream, this.method.responseSerialize(message), onSent)
    return true
  }

  end(): void {
    if (this.isAnswered) return
    if (!this.stream.isAnswered) this.stream.respond(answerHeaders)
    this.isAnswered = true
    this.stream.finish(okTrailers)
  }

  pause(): void {
    this.isPaused = true
    this.stream.hold()
  }

  resume(): void {
    this.isPaused = false
    // Not from within the handler that says so.
    setImmediate(() => this.deliver())
  }

  // What the stream tells.

  data(bytes: Buffer): void {
    if (this.isAnswered) return
    this.memory.add(bytes.length)
    this.reader.push(bytes)
    this.deliver()
  }

  taken(): void {
    this.closed()
  }

  closed(): void {
    if (this.isClosed) return
    this.isClosed = true
    if (this.timer !== null) clearTimeout(this.timer)
    this.isAnswered = true
    // What may still come is read and forgotten: the connection's window is for all of its calls.
    this.stream.release()
    this.memory.close()
    this.cancel()
    this.emit('close')
  }

  private cancel(): void {
    if (this.cancelled) return
    this.cancelled = true
    this.emit('cancelled', 'cancelled')
  }

  complete(): void {
    this.isRequestOver = true
    this.deliver()
  }

  private deliver(): void {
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
      this.refuse(statusOf(error))
    }
  }

  private get isWaiting(): boolean {
    return this.isAnswered || this.isPaused || this.isInflating
  }

  private next(): Buffer | null {
    const { inflated } = this
    this.inflated = null
    if (inflated !== null) return inflated
    const message = this.reader.next()
    if (message === null) return null
    this.memory.add(-framePrefixBytes - message.length)
    if (!this.reader.isCompressed) return message
    this.inflate(message)
    return null
  }

  private inflate(message: Buffer): void {
    this.isInflating = true
    const run = this.encoding === 'gzip' ? gunzip : inflate
    const { messageBytesMax: max } = grpcLimits
    run(message, { maxOutputLength: max }, (error, inflated) => {
      this.isInflating = false
      if (error === null) {
        this.inflated = inflated
        this.deliver()
        return
      }
      const accepted = `${this.encoding}, of at most ${max} bytes`
      this.refuse(statusOf(new RoundhouseError('INVALID_ARGUMENT', { what: 'compressed request', accepted })))
    })
  }

  private take(message: Buffer): void {
    // A handler that hands over what came means this message, not what waits behind it.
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
      const accepted = `the protobuf message of ${this.method.path}`
      throw new RoundhouseError('INVALID_ARGUMENT', { what: 'request', accepted })
    }
  }

  private reportEnd(): void {
    if (this.isEndReported) return
    this.isEndReported = true
    if (!this.reader.isEmpty || (!this.method.requestStream && !this.hasRequest)) throw notOneMessage()
    if (this.method.requestStream) this.emit('end')
    else this.handler(this, this.answer)
  }

  private readonly answer = (error: Partial<GrpcStatus> | null, message?: Buffer): void => {
    if (error !== null) {
      this.refuse(error)
      return
    }
    this.write(message!)
    this.end()
  }

  /** Ends the call with a status. What was answered before it leaves before it. */
  private refuse({ code = status.UNKNOWN, details = '', metadata }: Partial<GrpcStatus>): void {
    if (this.isAnswered) return
    this.isAnswered = true
    if (code === status.PERMISSION_DENIED) this.onDenied(details)
    const refusal = { code, details, metadata: metadata ?? new Metadata() }
    if (this.stream.isAnswered) this.stream.finish(statusTrailers(refusal))
    else this.stream.respond(statusAlone(refusal), true)
    // What was begun for it ends, whether its caller reads the answer or not.
    this.cancel()
  }
}
