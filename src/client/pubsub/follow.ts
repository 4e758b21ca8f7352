/** A streaming call of the PubSub service that moves to another node when its node fails or stops responding. */
import type { ClientReadableStream, ServiceError } from '@grpc/grpc-js'
import { keepAliveMs } from '../../base/api/pubsub/keep-alive.ts'
import { Aborts } from '../core/aborts.ts'
import { aborted, rejectionOf } from '../core/call.ts'
import { publishRetry } from '../core/diagnostics.ts'
import type { Engine } from '../core/engine.ts'
import { brokenOff, type Failure, statusFailure } from '../core/failure.ts'
import type { NodeLink } from '../core/node-link.ts'
import type { Deadline } from '../core/pending-call.ts'
import { resumeAttempts } from '../core/resume.ts'

export interface FollowOptions<Response> extends Deadline {
  readonly engine: Engine
  /** The operation, in upper case, for error messages. */
  readonly name: string
  /** The leader of this key is tried first. */
  readonly key: Buffer | null
  /** Once a node has responded, failures are retried until this time, by `performance.now()`. Before that, for `timeoutMs`. */
  readonly retryUntilMs: number
  readonly open: (link: NodeLink) => ClientReadableStream<Response>
  /** Called when a call ends and another one will be tried. */
  readonly onInterrupt?: () => void
}

const silenceMsMax = 3 * keepAliveMs

const aborts = new Aborts()

export class Follow<Response> {
  private readonly options: FollowOptions<Response>
  private isClosed = false
  private hasResponded = false
  private unlisten: () => void = () => {}
  private cancel: () => void = () => {}
  private wake: () => void = () => {}

  constructor(options: FollowOptions<Response>) {
    this.options = options
  }

  /** Cancels the call and ends `responses` without an error. Closing the client does this too. */
  close(): void {
    this.isClosed = true
    this.options.engine.unwatch(this)
    this.unlisten()
    this.cancel()
    this.wake()
  }

  /** Throws CallError. Iterate it once. */
  async *responses(): AsyncGenerator<Response, void, void> {
    const { engine, name, key, signal, timeoutMs, retryUntilMs, onInterrupt } = this.options
    if (this.isClosed) return
    if (!engine.watching(this)) throw rejectionOf(name, 'CLOSED', 'the client is closed')
    if (signal !== null) this.unlisten = aborts.listen(signal, () => this.close())
    if (signal?.aborted) this.close()
    const firstDeadlineMs = performance.now() + timeoutMs
    const resume = { key, isClosed: () => this.isClosed, pause: (ms: number) => this.wait(ms) }
    try {
      for await (const { link } of resumeAttempts(engine.nodes, resume)) {
        const failure = link === null ? engine.nodes.noConnection : yield* this.attempt(link)
        if (failure === null) break
        const isLate = performance.now() >= (this.hasResponded ? retryUntilMs : firstDeadlineMs)
        if (failure.retry === 'never' || isLate) throw rejectionOf(name, failure.code, failure.text)
        publishRetry(name, link?.address ?? null, failure)
        onInterrupt?.()
      }
      if (signal?.aborted) throw aborted(name, signal)
    } finally {
      this.close()
    }
  }

  /** One call to one node. Returns why it ended, or null if it was closed. */
  private async *attempt(link: NodeLink): AsyncGenerator<Response, Failure | null, void> {
    const call = this.options.open(link)
    // grpc-js must not be reentered from one of its own callbacks.
    this.cancel = () => void setImmediate(() => call.cancel())
    let error: ServiceError | null = null
    call.on('error', (thrown: ServiceError) => {
      error = thrown
      this.wake()
    })
    call.on('readable', () => this.wake())
    call.on('end', () => this.wake())
    let lastContactMs = performance.now()
    // A node responds at once to a new call, so it gets less time for that than for a keep-alive.
    let timeoutMs = keepAliveMs
    try {
      while (!this.isClosed) {
        const response = call.read() as Response | null
        if (response !== null) {
          this.hasResponded = true
          yield response
          // The time that the application took does not count as silence.
          lastContactMs = performance.now()
          timeoutMs = silenceMsMax
        } else if (error !== null) return statusFailure(error, link.address)
        else if (call.readableEnded) return brokenOff(link.address, 'the node ended the call')
        else if (performance.now() - lastContactMs < timeoutMs)
          await this.wait(lastContactMs + timeoutMs - performance.now())
        else {
          link.timedOut(lastContactMs)
          return brokenOff(link.address, 'the node stopped responding')
        }
      }
      return null
    } finally {
      this.cancel()
    }
  }

  private wait(ms: number): Promise<void> {
    return new Promise(resolve => {
      // After a stall of this process, input that has already arrived is read before the wait counts as over.
      const timer = setTimeout(() => setImmediate(resolve), ms)
      this.wake = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }
}
