/** HTTP/1.1, implemented by node:http on connections that the listener hands over. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import type { Protocol, Session } from '../shared/listener.ts'
import { Abandonment } from './abandonment.ts'
import { keepingEventSource } from './events.ts'
import type { HttpResponse, IncomingRequest } from './exchange.ts'
import { errorResponse, failure } from './failure.ts'
import { sinkOf } from './response-sink.ts'
import type { Responder } from './service.ts'

export const http1Limits = {
  /** `Last-Event-ID` may hold a cursor for thousands of shards. */
  headerBytesMax: 64 * 1024,
  /** Time limits for the headers and for the body, which may be a large value on a slow link. */
  headersMsMax: 10_000,
  requestMsMax: 60_000,
  /** Idle time allowed between requests. */
  idleMsMax: 60_000,
  /** How often the header timeout is checked. */
  checkMs: 1_000,
  /** Idle time allowed between requests while the node stops. */
  drainIdleMs: 500,
} as const

const shortBodyBytes = 4 * 1024

/** The request line, which no other protocol starts with. */
const firstLine = /^[A-Z]+ [^ ]+ HTTP\/1\.\d\r?$/
/** Its third word is short, unlike the value of an inline Redis command. */
const firstLineStart = /^[A-Z]+( [^ ]*( [^ ]{0,9})?)?$/

export class Http1Protocol implements Protocol {
  readonly name = 'http'
  readonly alpn = ['http/1.1']
  readonly admitsPerRequest = true
  private readonly service: Responder
  private readonly messageTimeoutMs: number
  private readonly requestMsMax: number
  private readonly server: Server
  private readonly sessions = new WeakMap<object, Http1Session>()

  constructor(
    service: Responder,
    messageTimeoutMs: number,
    limits: Partial<Record<keyof typeof http1Limits, number>> = {},
  ) {
    this.service = service
    this.messageTimeoutMs = messageTimeoutMs
    const { headerBytesMax, headersMsMax, requestMsMax, idleMsMax, checkMs } = { ...http1Limits, ...limits }
    this.requestMsMax = requestMsMax
    this.server = createServer({
      maxHeaderSize: headerBytesMax,
      headersTimeout: headersMsMax,
      // node:http would count the time for which this node holds a body back.
      requestTimeout: 0,
      keepAliveTimeout: idleMsMax,
      connectionsCheckingInterval: checkMs,
    })
    this.server.on('request', (request, response) => this.serve(request, response))
    // With `Expect: 100-continue`, the interim response is sent only when a route reads the body.
    this.server.on('checkContinue', (request, response) => this.serve(request, response))
    // This server never listens, and node:http starts its timeout checks only on this event.
    this.server.emit('listening')
  }

  recognizes(head: Buffer): boolean | null {
    const end = head.indexOf('\n')
    if (end >= 0) return firstLine.test(head.toString('latin1', 0, end))
    return firstLineStart.test(head.toString('latin1')) ? null : false
  }

  accept(connection: Connection): Session {
    const session = new Http1Session(connection, this.requestMsMax)
    this.sessions.set(connection.socket, session)
    this.server.emit('connection', connection.socket)
    // node:http resumes the socket after each request, so this must follow its listeners.
    connection.socket.on('resume', () => session.pace())
    return session
  }

  /** Stops the timeout checks. */
  close(): void {
    this.server.close()
  }

  private serve(message: IncomingMessage, response: ServerResponse): void {
    const session = this.sessions.get(message.socket)!
    session.connection.spoke()
    const exchange = new Http1Exchange(message, response, session)
    const { memory } = exchange
    response.once('close', () => exchange.closed())
    const run = () => {
      void this.service.respond(exchange).then(response => exchange.respond(response))
    }
    session.enqueue(exchange, () =>
      memory.admit(this.messageTimeoutMs, run, error =>
        exchange.respond(keepingEventSource(exchange, failure(error))),
      ),
    )
  }
}

class Http1Session implements Session {
  readonly connection: Connection
  readonly exchanges = new Set<Http1Exchange>()
  readonly requestMsMax: number
  isDraining = false
  private isPaused = false
  /** The latest exchanges, which have not started. */
  private readonly queued = new Fifo<{ readonly isSafe: boolean; readonly start: () => void }>()
  /** Whether the others only read. */
  private areSafe = true

  constructor(connection: Connection, requestMsMax: number) {
    this.connection = connection
    this.requestMsMax = requestMsMax
    // node:http reports the close only to the response that it is writing, not to those pipelined behind it.
    connection.socket.once('close', () => {
      for (const exchange of this.exchanges) exchange.closed()
    })
  }

  enqueue({ method }: Http1Exchange, start: () => void): void {
    this.queued.push({ isSafe: method === 'GET' || method === 'HEAD', start })
    this.startQueued()
  }

  /** Pipelined reads and writes do not overlap, so a GET sees the writes before it and none after it (RFC 9112, section 9.3.2). */
  startQueued(): void {
    const { queued, exchanges } = this
    while (queued.first !== undefined && !this.connection.socket.destroyed) {
      if (exchanges.size > queued.length && queued.first.isSafe !== this.areSafe) break
      const { isSafe, start } = queued.shift()!
      this.areSafe = isSafe
      start()
    }
    this.pace()
  }

  /** Stops reading while pipelined requests hold too much. All but the last are complete, so they end. */
  pace(): void {
    const wasPaused = this.isPaused
    this.isPaused = this.exchanges.size > 1 && this.connection.isCrowded
    if (this.isPaused && !wasPaused) this.connection.noteDelayed()
    if (this.isPaused) this.connection.socket.pause()
    else if (wasPaused) this.connection.socket.resume()
  }

  drain(): void {
    this.isDraining = true
    for (const exchange of this.exchanges) exchange.drain()
    this.endWhenIdle()
  }

  forceClose(): void {
    this.connection.socket.destroy()
  }

  /**
   * Waits briefly before closing, because the client may be sending its next request. The response to that request has
   * `Connection: close`, and node:http closes the connection after it.
   */
  endWhenIdle(): void {
    if (!this.isDraining || this.exchanges.size > 0) return
    const end = () => this.exchanges.size === 0 && this.connection.socket.end()
    setTimeout(end, http1Limits.drainIdleMs).unref()
  }
}

class Http1Exchange implements IncomingRequest {
  readonly method: string
  readonly path: string
  readonly memory: CallMemory
  readonly isOrdered = true
  readonly connection: Connection
  private readonly message: IncomingMessage
  private readonly response: ServerResponse
  private readonly session: Http1Session
  private readonly queryText: string
  private readonly abandonment = new Abandonment()
  private isOver = false
  private hasResponded = false
  private isFollowed = false
  /** Wakes the reader of the body. */
  private wake: () => void = () => {}

  constructor(message: IncomingMessage, response: ServerResponse, session: Http1Session) {
    const { method = 'GET', url = '/' } = message
    const end = url.indexOf('?')
    this.method = method
    this.path = end < 0 ? url : url.slice(0, end)
    this.queryText = end < 0 ? '' : url.slice(end + 1)
    this.message = message
    this.response = response
    this.session = session
    this.connection = session.connection
    this.memory = session.connection.startCall()
    session.exchanges.add(this)
  }

  get query(): URLSearchParams {
    return new URLSearchParams(this.queryText)
  }

  get signal(): AbortSignal {
    return this.abandonment.signal
  }

  header(name: string): string | undefined {
    const value = this.message.headers[name]
    return Array.isArray(value) ? value.join(', ') : value
  }

  async body(bytesMax: number): Promise<Buffer> {
    const parts: Buffer[] = []
    const declared = Number(this.header('content-length') ?? 0)
    let bytes = declared
    const rejectAbove = () => {
      if (bytes > bytesMax) throw new RoundhouseError('TOO_LARGE', { what: 'body', bytes, max: bytesMax })
    }
    rejectAbove()
    if (this.header('expect') !== undefined) this.response.writeContinue()
    bytes = 0
    const timer = this.message.complete ? null : setTimeout(() => this.timeOut(), this.session.requestMsMax)
    try {
      for await (const part of this.message as AsyncIterable<Buffer>) {
        bytes += part.length
        rejectAbove()
        this.memory.received(part.length)
        parts.push(part)
        if (await this.waitForBudget(bytes, declared || 2 * bytes)) timer?.refresh()
      }
      if (this.hasResponded) throw new Error('the request has timed out')
    } catch (error) {
      if (error instanceof RoundhouseError) throw error
      throw invalid('request', 'a complete body, but this one was truncated')
    } finally {
      if (timer !== null) clearTimeout(timer)
    }
    this.memory.budgetRequest()
    return parts.length === 1 ? parts[0]! : Buffer.concat(parts)
  }

  /** While the body is not consumed, node:http does not read the socket. Returns whether it had to wait. */
  private async waitForBudget(heldBytes: number, expectedBytes: number): Promise<boolean> {
    if (this.message.complete || this.isOver) return false
    const { source } = this.memory
    if (source.isSmall(expectedBytes) || source.mayRead(heldBytes, expectedBytes)) return false
    await new Promise<void>(resolve => {
      this.wake = source.onReady = resolve
    })
    return true
  }

  private timeOut(): void {
    if (this.memory.source.isWaiting) return
    const why = `the body of the request did not arrive within ${this.session.requestMsMax} ms`
    this.respond(errorResponse(408, 'REQUEST_TIMEOUT', why))
  }

  respond({ status, headers = {}, body, follow }: HttpResponse): void {
    const { response } = this
    if (this.isOver || response.headersSent) return
    // The unread rest of a request would be parsed as the next request.
    if (this.session.isDraining || !this.message.complete) response.shouldKeepAlive = false
    if (follow !== undefined) {
      this.isFollowed = true
      this.memory.responded(0)
      response.writeHead(status, headers)
      response.flushHeaders()
      const out = sinkOf(this.signal, this.memory, (bytes, onTaken) => response.write(bytes, onTaken))
      void follow(out).then(() => response.end())
      if (this.session.isDraining) this.drain()
      return
    }
    const bytes = body?.length ?? 0
    this.hasResponded = true
    this.memory.responded(bytes)
    response.writeHead(status, { ...headers, 'content-length': bytes })
    // A short body passed as a string is sent in one write with the headers.
    if (bytes > 0 && bytes <= shortBodyBytes) response.end(toLatin1(body!), 'latin1')
    else response.end(body)
  }

  /** Lets an ordinary request finish, and ends a streaming response. */
  drain(): void {
    if (this.isFollowed) this.abandonment.abort()
    else this.response.shouldKeepAlive = false
  }

  closed(): void {
    if (this.isOver) return
    this.isOver = true
    this.memory.close()
    if (!this.hasResponded) this.abandonment.abort()
    this.wake()
    this.session.exchanges.delete(this)
    this.session.startQueued()
    this.session.endWhenIdle()
  }
}
