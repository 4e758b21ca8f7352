/** HTTP/1.1, implemented by node:http on connections that the listener hands over. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { RoundhouseError } from '../../base/errors.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'
import type { CallOrder } from '../../cluster/node/routing/call-order.ts'
import type { Connection } from '../shared/connections.ts'
import type { Protocol, Session } from '../shared/listener.ts'
import { keepingEventSource } from './events.ts'
import type { HttpResponse, IncomingRequest } from './exchange.ts'
import { errorResponse, failure, truncatedBody } from './failure.ts'
import { Http1Session, type PipelinedRequest } from './http1-session.ts'
import { sinkOf } from './response-sink.ts'
import { ServedRequest } from './served-request.ts'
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

interface ExchangeOptions {
  readonly service: Responder
  readonly messageTimeoutMs: number
  readonly requestMsMax: number
}

export class Http1Protocol implements Protocol {
  readonly name = 'http'
  readonly alpn = ['http/1.1']
  readonly admitsPerRequest = true
  private readonly options: ExchangeOptions
  private readonly server: Server
  private readonly sessions = new WeakMap<object, Http1Session>()

  constructor(
    service: Responder,
    messageTimeoutMs: number,
    limits: Partial<Record<keyof typeof http1Limits, number>> = {},
  ) {
    const { headerBytesMax, headersMsMax, requestMsMax, idleMsMax, checkMs } = { ...http1Limits, ...limits }
    this.options = { service, messageTimeoutMs, requestMsMax }
    this.server = createServer({
      maxHeaderSize: headerBytesMax,
      headersTimeout: headersMsMax,
      // node:http would count the time for which this node holds a body back.
      requestTimeout: 0,
      keepAliveTimeout: idleMsMax,
      connectionsCheckingInterval: checkMs,
    })
    // Without this, node:http closes a connection as soon as its client has ended its input.
    Object.assign(this.server, { httpAllowHalfOpen: true })
    this.server.on('clientError', (error, socket) => this.sessions.get(socket)!.reject(error))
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
    const session = new Http1Session(connection, http1Limits.drainIdleMs)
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
    const exchange = new Http1Exchange(message, response, session, this.options)
    response.once('close', () => exchange.closed())
    session.enqueue(exchange)
  }
}

class Http1Exchange extends ServedRequest implements IncomingRequest, PipelinedRequest {
  hasResponded = false
  private readonly message: IncomingMessage
  private readonly response: ServerResponse
  private readonly session: Http1Session
  private readonly options: ExchangeOptions
  private isOver = false
  private isStreaming = false
  /** The size of its body while node:http holds that. */
  private bufferedBytes = 0
  /** Limits the time for its body. */
  private timer: NodeJS.Timeout | undefined
  /** Wakes the reader of the body. */
  private wake: () => void = () => {}

  constructor(
    message: IncomingMessage,
    response: ServerResponse,
    session: Http1Session,
    options: ExchangeOptions,
  ) {
    super(message.method ?? 'GET', message.url ?? '/', session.connection)
    this.message = message
    this.response = response
    this.session = session
    this.options = options
  }

  start(): void {
    const { service, messageTimeoutMs } = this.options
    this.memory.admit(
      messageTimeoutMs,
      () => void service.respond(this).then(response => this.respond(response)),
      error => this.respond(keepingEventSource(this, failure(error))),
    )
  }

  followed(): void {
    this.bufferedBytes = this.message.readableLength
    this.memory.add(this.bufferedBytes)
  }

  overlapRead(): CallOrder | undefined {
    return this.session.overlapRead(this)
  }

  noteWaiting(): void {
    this.limitLifetime('input')
    this.session.release(this)
  }

  header(name: string): string | undefined {
    const value = this.message.headers[name]
    return Array.isArray(value) ? value.join(', ') : value
  }

  protected async receive(bytesMax: number): Promise<Buffer> {
    const parts: Buffer[] = []
    let bytes = Number(this.header('content-length') ?? 0)
    const rejectAbove = () => {
      if (bytes > bytesMax) throw new RoundhouseError('TOO_LARGE', { what: 'body', bytes, max: bytesMax })
    }
    rejectAbove()
    if (this.header('expect') !== undefined) this.response.writeContinue()
    bytes = 0
    if (!this.message.complete) this.timer = setTimeout(() => this.timeOut(), this.options.requestMsMax)
    try {
      for await (const part of this.message as AsyncIterable<Buffer>) {
        bytes += part.length
        rejectAbove()
        this.memory.add(-this.bufferedBytes)
        this.bufferedBytes = 0
        this.memory.received(part.length)
        parts.push(part)
        if (await this.waitForBudget(bytes)) this.timer?.refresh()
      }
      if (this.hasResponded) throw new Error('the request has timed out')
    } catch (error) {
      throw error instanceof RoundhouseError ? error : truncatedBody()
    } finally {
      clearTimeout(this.timer)
    }
    this.memory.budgetRequest()
    return parts.length === 1 ? parts[0]! : Buffer.concat(parts)
  }

  /** While the body is not consumed, node:http does not read the socket. Returns whether it had to wait. */
  private async waitForBudget(heldBytes: number): Promise<boolean> {
    if (this.message.complete || this.isOver) return false
    const { source } = this.memory
    if (source.isSmall(heldBytes) || source.mayRead(heldBytes, 0)) return false
    await new Promise<void>(resolve => {
      this.wake = source.onReady = resolve
    })
    return true
  }

  private timeOut(): void {
    if (this.memory.source.isWaiting) return
    const why = `the body of the request did not arrive within ${this.options.requestMsMax} ms`
    this.respond(errorResponse(408, 'REQUEST_TIMEOUT', why))
  }

  truncate(status: number): boolean {
    if (this.message.complete) return false
    this.respond({ ...failure(truncatedBody()), status })
    return true
  }

  private respond({ status, headers = {}, body, follow }: HttpResponse): void {
    const { response, session } = this
    if (this.isOver || this.hasResponded) return
    this.hasResponded = true
    // The unread rest of a request would be parsed as the next request.
    if (!session.staysOpenAfter(this, this.message.complete)) response.shouldKeepAlive = false
    const bytes = follow === undefined ? (body?.length ?? 0) : 0
    this.memory.responded(bytes)
    if (follow !== undefined) {
      this.isStreaming = true
      this.limitLifetime('input')
      response.writeHead(status, headers)
      response.flushHeaders()
      const out = sinkOf(this.signal, this.memory, (bytes, onTaken) => response.write(bytes, onTaken))
      void follow(out).then(() => response.end())
      if (session.isDraining) this.endLifetime('input')
    } else {
      response.writeHead(status, { ...headers, 'content-length': bytes })
      // A short body passed as a string is sent in one write with the headers.
      if (bytes > 0 && bytes <= shortBodyBytes) response.end(toLatin1(body!), 'latin1')
      else response.end(body)
    }
    if (this.lifetime === 'work' && (status === 503 || status === 504)) session.noteOutage()
    session.release(this)
  }

  closed(): void {
    if (this.isOver) return
    this.isOver = true
    clearTimeout(this.timer)
    this.memory.close()
    if (!this.hasResponded || this.isStreaming) this.endLifetime('work')
    this.wake()
    this.session.forget(this)
  }
}
