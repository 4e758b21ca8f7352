/**
 * The order of the requests on one HTTP/1.1 connection. node:http reports pipelined requests as they arrive, and sends their responses
 * in order.
 *
 * A request starts once the one before it has its response (RFC 9112, section 9.3.2), so no pause in its work can reorder the two.
 * Only reads that keep their positions in another way, and requests that merely wait, let the next one start sooner.
 *
 * A request that has arrived runs even if its client has gone by then (base/net/departure.ts). Only this node drops requests: when it
 * closes the connection, has been paused (cluster/node/pauses.ts), or cannot serve the writes of such a client.
 */
import { STATUS_CODES } from 'node:http'
import { Fifo } from '../../base/lib/fifo.ts'
import { departureOf } from '../../base/net/departure.ts'
import type { Lifetime } from '../../base/net/http2/stream.ts'
import { CallOrder } from '../../cluster/node/routing/call-order.ts'
import type { Connection } from '../shared/connections.ts'
import type { Session } from '../shared/listener.ts'

export interface PipelinedRequest {
  readonly isSafe: boolean
  readonly hasResponded: boolean
  start(): void
  endLifetime(lifetime: Lifetime): void
  /** Another request has arrived behind it. */
  followed(): void
  /** No more of it can be read. Returns false if it is complete. */
  truncate(status: number): boolean
  closed(): void
}

/** The errors of node:http that have a more specific status than 400. */
const statusOfError: Readonly<Record<string, number>> = {
  ERR_HTTP_REQUEST_TIMEOUT: 408,
  HPE_CHUNK_EXTENSIONS_OVERFLOW: 413,
  HPE_HEADER_OVERFLOW: 431,
}

export class Http1Session implements Session {
  readonly connection: Connection
  isDraining = false
  private readonly drainIdleMs: number
  /** All requests whose responses have not been sent. */
  private readonly open = new Set<PipelinedRequest>()
  private readonly queued = new Fifo<PipelinedRequest>()
  /** The running request that no other may overlap. */
  private exclusive: PipelinedRequest | null = null
  /** The running reads that further reads may overlap. */
  private readonly reads = new Set<PipelinedRequest>()
  private order: CallOrder | null = null
  /** The latest request that may run, while it is open. */
  private last: PipelinedRequest | null = null
  /** Set once it is decided that the response of `last` closes the connection. No later request may run (RFC 9112, section 9.6). */
  private isClosing = false
  private isPaused = false
  private endedLifetime: Lifetime | null = null
  /** The response to malformed input, which follows all others. */
  private rejection: string | null = null

  constructor(connection: Connection, drainIdleMs: number) {
    this.connection = connection
    this.drainIdleMs = drainIdleMs
    const { socket } = connection
    departureOf(socket).onGone = () => this.endLifetime('client')
    socket.once('end', () => {
      if (connection.pauses?.isWaking === true) socket.destroy()
      else this.endLifetime('input')
    })
    // node:http reports the close only to the response that it is writing, not to those pipelined behind it.
    socket.once('close', () => {
      for (const request of this.open) request.closed()
    })
  }

  enqueue(request: PipelinedRequest): void {
    this.open.add(request)
    if (!this.isClosing) {
      this.last?.followed()
      this.last = request
      this.isClosing = this.isDraining
      if (this.endedLifetime !== null) request.endLifetime(this.endedLifetime)
      this.queued.push(request)
    }
    this.startQueued()
  }

  /** See `IncomingRequest.overlapRead`. */
  overlapRead(request: PipelinedRequest): CallOrder | undefined {
    if (request !== this.exclusive || !request.isSafe || this.open.size === 1) return undefined
    this.exclusive = null
    this.reads.add(request)
    // By then, the caller has queued its read.
    queueMicrotask(() => this.startQueued())
    this.order ??= new CallOrder()
    return this.order
  }

  /** The request has its response or only waits, so it holds up no other. */
  release(request: PipelinedRequest): void {
    if (request === this.exclusive) this.exclusive = null
    else this.reads.delete(request)
    this.startQueued()
  }

  /**
   * A write has found no leader, or has an unknown outcome. If its client has gone, the requests behind it are dropped: each could wait
   * for a whole timeout too, and the last would take effect long afterward.
   */
  noteOutage(): void {
    if (this.endedLifetime === 'client') this.forceClose()
  }

  /** Whether the connection stays open after the response that is being sent. It cannot if the request is incomplete. */
  staysOpenAfter(request: PipelinedRequest, isComplete: boolean): boolean {
    this.isClosing ||= !isComplete
    return !this.isClosing || request !== this.last
  }

  /** The response has been sent, or the connection is closed. */
  forget(request: PipelinedRequest): void {
    this.open.delete(request)
    if (request === this.last) this.last = null
    this.release(request)
    this.endWhenIdle()
  }

  /** Handles input that node:http cannot parse. The requests before it still get their responses. */
  reject({ code = '' }: NodeJS.ErrnoException): void {
    const { socket } = this.connection
    const status = statusOfError[code] ?? 400
    // The time in which this node does not read is not the client's fault.
    if (socket.destroyed || this.rejection !== null || (status === 408 && socket.isPaused())) return
    const isAnswered = this.last?.truncate(status) === true
    this.rejection = isAnswered
      ? ''
      : `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\n\r\n`
    this.endLifetime('input')
    this.endWhenIdle()
  }

  /** Stops reading while pipelined requests hold too much. All but the last are complete, so they end. */
  pace(): void {
    const wasPaused = this.isPaused
    this.isPaused = this.open.size > 1 && this.connection.isCrowded
    if (this.isPaused && !wasPaused) this.connection.noteDelayed()
    if (this.isPaused) this.connection.socket.pause()
    else if (wasPaused) this.connection.socket.resume()
  }

  /** Lets the requests that have arrived finish, and ends those that wait without limit. */
  drain(): void {
    this.isDraining = true
    this.isClosing ||= this.last?.hasResponded === false
    for (const request of this.open) if (request.hasResponded) request.endLifetime('input')
    this.endWhenIdle()
  }

  forceClose(): void {
    this.connection.socket.destroy()
  }

  private startQueued(): void {
    const { queued, reads } = this
    while (this.exclusive === null && queued.first !== undefined && !this.connection.socket.destroyed) {
      if (reads.size > 0 && !queued.first.isSafe) break
      const request = queued.shift()!
      if (request.hasResponded) continue
      this.exclusive = request
      request.start()
    }
    this.pace()
  }

  private endLifetime(lifetime: 'input' | 'client'): void {
    if (this.endedLifetime !== 'client') this.endedLifetime = lifetime
    for (const request of this.open) request.endLifetime(lifetime)
  }

  /**
   * A draining connection waits briefly, because the client may be sending its next request. The response to that request has
   * `Connection: close`, and node:http closes the connection after it.
   */
  private endWhenIdle(): void {
    const { socket } = this.connection
    if (this.open.size > 0 || !socket.writable) return
    if (this.rejection !== null) socket.end(this.rejection, () => socket.destroy())
    else if (this.isDraining) setTimeout(() => this.open.size === 0 && socket.end(), this.drainIdleMs).unref()
  }
}
