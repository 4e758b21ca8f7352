/**
 * A command stream is one streaming call to a node: many commands in flight on one HTTP/2 stream, with responses in request
 * order. A command costs a fifth of a unary call on both sides, but each response waits for the earlier ones. Command streams
 * therefore carry only commands that the node does not forward, and a stream that stops responding is retired.
 */
import type { ClientDuplexStream, ServiceError } from '@grpc/grpc-js'
import type { CommandRequest, CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { type Attempt, brokenOff, type Failure, statusFailure } from './failure.ts'

export type Listener<Response = CommandResponse> = (attempt: Attempt<Response>) => void

export class CommandStream<Request = CommandRequest, Response = CommandResponse> {
  private readonly stream: ClientDuplexStream<Request, Response>
  private readonly address: string
  private readonly failureIn: (response: Response) => Failure | null
  private readonly onEnd: () => void
  /** In the order of the requests. */
  private readonly waiting = new Fifo<Listener<Response>>()
  private isOver = false
  private heldUntilMs = Number.NEGATIVE_INFINITY
  isRetired = false
  /** The time of the last response, from `performance.now()`. */
  lastContactMs = Number.NEGATIVE_INFINITY
  /** Called when the stream has ended. */
  onGone: () => void = () => {}

  /** `onEnd` is called when the stream stops accepting calls. */
  constructor(
    stream: ClientDuplexStream<Request, Response>,
    address: string,
    failureIn: (response: Response) => Failure | null,
    onEnd: () => void,
  ) {
    this.stream = stream
    this.address = address
    this.failureIn = failureIn
    this.onEnd = onEnd
    stream.on('data', (response: Response) => this.onResponse(response))
    stream.on('error', (error: ServiceError) => this.end(statusFailure(error, address)))
    stream.on('end', () => this.end(brokenOff(address, 'the node ended the stream')))
  }

  get inFlight(): number {
    return this.waiting.length
  }

  /** `settle` is called once, and not before `send` returns. */
  send(request: Request, settle: Listener<Response>): void {
    this.waiting.push(settle)
    this.stream.write(request)
  }

  /** Stops accepting calls. The stream closes when the pending calls have their responses. */
  retire(): void {
    if (this.isRetired) return
    this.isRetired = true
    this.onEnd()
    if (this.inFlight === 0) this.cancel()
    else this.closeAfter(retiredMsMax)
  }

  /** Keeps the stream open for a call that is still running, even if it is retired. */
  holdUntil(untilMs: number): void {
    this.heldUntilMs = Math.max(this.heldUntilMs, untilMs)
  }

  private closeAfter(ms: number): void {
    setTimeout(() => {
      const leftMs = this.heldUntilMs - performance.now()
      if (leftMs > 0 && !this.isOver) this.closeAfter(Math.min(leftMs, retiredMsMax))
      else this.close()
    }, ms).unref()
  }

  /** Closes the stream and fails the pending calls. */
  close(): void {
    if (this.isOver) return
    this.isRetired = true
    this.cancel()
    this.end(brokenOff(this.address, 'the client closed the stream'))
  }

  private onResponse(response: Response): void {
    this.lastContactMs = performance.now()
    const failure = this.failureIn(response)
    this.waiting.shift()?.(failure === null ? { ok: true, response } : { ok: false, failure })
    if (this.isRetired && this.inFlight === 0) this.cancel()
  }

  private end(failure: Failure): void {
    if (this.isOver) return
    this.isOver = true
    if (!this.isRetired) {
      this.isRetired = true
      this.onEnd()
    }
    this.onGone()
    const waiting = [...this.waiting]
    this.waiting.clear()
    for (const settle of waiting) settle({ ok: false, failure })
  }

  /**
   * Cancels outside the connection's callbacks. A RST_STREAM that is sent while nghttp2 reads one makes Node.js write
   * forever (nodejs/node#52952).
   */
  private cancel(): void {
    setImmediate(() => this.stream.cancel())
  }
}

/** Unless the stream is held, its calls have been retried elsewhere long before this. */
const retiredMsMax = 5_000
