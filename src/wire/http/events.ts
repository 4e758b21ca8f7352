/**
 * Server-sent events (`text/event-stream`). The event ID is the stream's cursor, and a reconnecting client sends the
 * last one in `Last-Event-ID` to resume. Nothing is lost, but events after that ID may be delivered twice.
 */
import { hasCode } from '../../base/errors.ts'
import { toUtf8 } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { factsOf } from '../../base/net/grpc/status.ts'
import type { HttpRequest, HttpResponse, IncomingRequest, ResponseSink } from './exchange.ts'

const eventLimits = {
  /** Keep-alive interval. It stops proxies from closing an idle stream and detects disconnected clients. */
  aliveMs: 15_000,
  /** A longer cursor is sent once per `aliveMs` instead of with each event. */
  shortIdChars: 256,
  /** How long a client waits before it reconnects to a node that is unavailable. */
  retryMs: 1_000,
} as const

export interface Event {
  /** Defaults to `message`, which EventSource passes to `onmessage`. */
  readonly name?: string
  readonly data: unknown
}

export function wantsEvents(request: Pick<IncomingRequest, 'header'>): boolean {
  return /\btext\/event-stream\b/i.test(request.header('accept') ?? '')
}

const temporaryStatuses: ReadonlySet<number> = new Set([429, 503, 504])

/**
 * EventSource reconnects after a stream ends, but stops permanently on any status other than 200. A temporary error is
 * therefore sent as a stream with one `unavailable` event. The event has no ID, so the client keeps its position. The
 * response to convert must come from `failure`.
 */
export function keepingEventSource(
  request: Pick<IncomingRequest, 'header' | 'method'>,
  response: HttpResponse,
): HttpResponse {
  if (!temporaryStatuses.has(response.status) || request.method !== 'GET' || !wantsEvents(request))
    return response
  const { error } = JSON.parse(toUtf8(response.body!)) as { readonly error: unknown }
  return {
    status: 200,
    headers: { 'content-type': 'text/event-stream', 'cache-control': 'no-store' },
    body: Buffer.from(
      `retry: ${eventLimits.retryMs}\nevent: unavailable\ndata: ${JSON.stringify(error)}\n\n`,
    ),
  }
}

/** Returns the client's cursor: `Last-Event-ID`, which a browser sends on reconnect, or else `?from=`. */
export function resumedFrom(request: HttpRequest): string | null {
  return request.header('last-event-id') || request.query.get('from')
}

/**
 * `run` sends events until it returns or `events.signal` aborts. If it throws, the error is sent as a final event with the cursor:
 * `unavailable` if the client should resume, and otherwise `failed`.
 */
export function eventStream(
  clock: Clock,
  cursor: () => string,
  run: (events: EventWriter) => Promise<void>,
): HttpResponse {
  return {
    status: 200,
    headers: { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' },
    follow: async out => {
      const events = new EventWriter(out, clock, cursor)
      try {
        await events.send([])
        await run(events)
      } catch (error) {
        const { code, text: message } = factsOf(error)
        const name = hasCode(error, 'NO_LEADER', 'SHUTTING_DOWN') ? 'unavailable' : 'failed'
        await events.send([{ name, data: { code: code || 'INTERNAL', message } }])
        throw error
      } finally {
        events.close()
      }
    },
  }
}

export function encodeEvents(events: readonly Event[], id: string | null): string {
  const lines = events.map(
    ({ name, data }) => `${name === undefined ? '' : `event: ${name}\n`}data: ${JSON.stringify(data)}\n`,
  )
  // Only the last event carries the ID, so a client that disconnects earlier receives the whole batch again.
  if (id !== null) lines.push(`${lines.pop() ?? ''}id: ${id}\n`)
  return lines.map(each => `${each}\n`).join('') || ':\n\n'
}

export class EventWriter {
  private readonly out: ResponseSink
  private readonly clock: Clock
  private readonly cursor: () => string
  private readonly over = new AbortController()
  private cancelAlive: () => void = () => {}
  private cursorSentMs = Number.NEGATIVE_INFINITY
  private writes = 0

  constructor(out: ResponseSink, clock: Clock, cursor: () => string) {
    this.out = out
    this.clock = clock
    this.cursor = cursor
    if (out.signal.aborted) this.over.abort()
    out.signal.addEventListener('abort', () => this.close(), { once: true })
    this.stayAlive()
  }

  /** Aborts when the client disconnects, the node stops or a part of the stream fails. */
  get signal(): AbortSignal {
    return this.over.signal
  }

  /** Whether a write is waiting for the client. */
  get isWaiting(): boolean {
    return this.writes > 0
  }

  /** The cursor must already point past these events. Resolves when more can be written. */
  async send(events: readonly Event[], isCursorDue = false): Promise<void> {
    const id = this.cursor()
    const nowMs = this.clock.now()
    const isDue =
      isCursorDue ||
      id.length <= eventLimits.shortIdChars ||
      nowMs - this.cursorSentMs >= eventLimits.aliveMs ||
      events.some(({ name }) => name !== undefined)
    if (isDue) this.cursorSentMs = nowMs
    await this.write(encodeEvents(events, isDue ? id : null))
  }

  /** Writes the result of `encodeEvents`. Nothing else may be sent until a buffer, which is written in parts, has left. */
  async write(encoded: string | Buffer): Promise<void> {
    this.writes++
    await this.out.write(encoded)
    this.writes--
  }

  close(): void {
    this.cancelAlive()
    this.over.abort()
  }

  private stayAlive(): void {
    this.cancelAlive = this.clock.after(eventLimits.aliveMs, () => {
      if (this.writes === 0) void this.send([])
      this.stayAlive()
    })
  }
}
