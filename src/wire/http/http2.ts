/**
 * Serves the HTTP routes over HTTP/2, which browsers, curl and Prometheus negotiate with TLS. They share connections
 * with gRPC and receive every request that gRPC does not claim.
 */
import { RoundhouseError } from '../../base/errors.ts'
import { encodeHeaders, type HeaderList, headerOf } from '../../base/net/http2/hpack.ts'
import type { Credit, Stream, StreamReceiver } from '../../base/net/http2/stream.ts'
import type { Connection } from '../shared/connections.ts'
import { creditOf, type RequestService } from '../shared/http2.ts'
import { keepingEventSource } from './events.ts'
import type { HttpResponse, IncomingRequest } from './exchange.ts'
import { failure, truncatedBody } from './failure.ts'
import { sinkOf } from './response-sink.ts'
import { ServedRequest } from './served-request.ts'
import type { Responder } from './service.ts'

const grpcPath = /^\/\w+(\.\w+)+\/\w+$/

export class Http2Requests implements RequestService {
  private readonly service: Responder
  private readonly messageTimeoutMs: number
  /** The streaming responses in progress. */
  private readonly followed = new Set<ServedRequest>()

  constructor(service: Responder, messageTimeoutMs: number) {
    this.service = service
    this.messageTimeoutMs = messageTimeoutMs
  }

  take(stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver | null {
    // A gRPC call with the wrong content type gets the status that gRPC defines for it.
    if (grpcPath.test(headers[headers.indexOf(':path') + 1]!)) return null
    const exchange = new Http2Exchange(stream, headers, connection, this.followed)
    const { memory } = exchange
    const run = () => {
      memory.markRunning()
      void this.service.respond(exchange).then(response => {
        memory.ended()
        exchange.respond(response)
      })
    }
    memory.admit(this.messageTimeoutMs, run, error =>
      exchange.respond(keepingEventSource(exchange, failure(error))),
    )
    return exchange
  }

  endStreams(): void {
    for (const each of this.followed) each.endLifetime('input')
  }
}

class Http2Exchange extends ServedRequest implements IncomingRequest, StreamReceiver {
  private readonly stream: Stream
  private readonly list: HeaderList
  private readonly followed: Set<ServedRequest>
  private hasResponded = false
  private readonly parts: Buffer[] = []
  private bytes = 0
  private isComplete = false
  /** Whether no more of the request can arrive. */
  private isInputOver = false
  /** Wakes the reader of the body. */
  private changed: () => void = () => {}

  constructor(stream: Stream, headers: HeaderList, connection: Connection, followed: Set<ServedRequest>) {
    super(headerOf(headers, ':method')!, headerOf(headers, ':path') ?? '/', connection)
    this.stream = stream
    this.list = headers
    this.followed = followed
    // Flow control holds back the body until a route reads it.
    stream.hold()
  }

  /** The streams of a connection have no order. */
  overlapRead(): undefined {}

  noteWaiting(): void {
    this.memory.markLongLived()
    this.limitLifetime('input')
  }

  header(name: string): string | undefined {
    const found: string[] = []
    for (let i = 0; i < this.list.length; i += 2) if (this.list[i] === name) found.push(this.list[i + 1]!)
    if (found.length > 0) return found.join(', ')
    return name === 'host' ? this.header(':authority') : undefined
  }

  protected async receive(bytesMax: number): Promise<Buffer> {
    const declared = Number(this.header('content-length') ?? 0)
    this.stream.release()
    while (true) {
      const bytes = Math.max(declared, this.bytes)
      if (bytes > bytesMax) throw new RoundhouseError('TOO_LARGE', { what: 'body', bytes, max: bytesMax })
      if (this.isComplete) return Buffer.concat(this.parts.splice(0))
      if (this.isInputOver) throw truncatedBody()
      await new Promise<void>(resolve => {
        this.changed = resolve
      })
    }
  }

  respond({ status, headers = {}, body, follow }: HttpResponse): void {
    const { stream, memory } = this
    const list = [':status', String(status), ...Object.entries(headers).flat()]
    if (follow !== undefined) {
      memory.responded(0)
      stream.respond(encodeHeaders(list))
      this.followed.add(this)
      this.noteWaiting()
      const out = sinkOf(this.signal, memory, (bytes, onTaken) => stream.write(bytes, onTaken))
      void follow(out).then(() => stream.finish(null))
      return
    }
    const bytes = body?.length ?? 0
    this.hasResponded = true
    memory.responded(bytes)
    const hasBody = bytes > 0 && this.method !== 'HEAD'
    if (status !== 204 && status !== 304) list.push('content-length', String(bytes))
    stream.respond(encodeHeaders(list), !hasBody)
    if (hasBody) {
      stream.write(body!)
      stream.finish(null)
    }
  }

  data(bytes: Buffer): void {
    this.memory.received(bytes.length)
    this.bytes += bytes.length
    this.parts.push(Buffer.from(bytes))
    this.changed()
  }

  wantsCredit(isNarrow: boolean): Credit {
    if (this.hasResponded) return 'none'
    const expected = Number(this.header('content-length') ?? this.bytes)
    return creditOf(this.stream, this.memory, isNarrow, this.bytes, expected)
  }

  complete(): void {
    this.memory.budgetRequest()
    this.isComplete = true
    this.changed()
  }

  taken(): void {
    this.stream.stopInput()
  }

  inputEnded(): void {
    this.isInputOver = true
    this.endLifetime('input')
    this.changed()
  }

  closed(): void {
    this.isInputOver = true
    this.followed.delete(this)
    this.memory.close()
    if (!this.hasResponded) this.endLifetime('work')
    this.changed()
  }
}
