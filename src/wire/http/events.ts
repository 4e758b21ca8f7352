/**
 * Event streams (`text/event-stream`), which browsers read as EventSource. Each has its cursor as the event's id; a client
 * that lost its connection names the last one in `Last-Event-ID` and goes on from there. So nothing is lost, and what came
 * after that id may come twice.
 */
import { toUtf8 } from '../../lib/bytes.ts'
import type { Clock } from '../../lib/clock.ts'
import { factsOf } from '../../net/grpc/status.ts'
import type { HttpAnswer, HttpRequest, IncomingRequest, Outlet } from './exchange.ts'

const eventLimits = {
  /** Interval of keep-alives on a silent stream: proxies end others, and a client that is gone is noticed. */
  aliveMs: 15_000,
  /** A longer cursor is sent once in `aliveMs`, not with each event. */
  shortIdChars: 256,
  /** How long a client waits before it reconnects to a node that is unavailable. */
  retryMs: 1_000,
} as const

export interface Event {
  /** Absent: `message`, which EventSource gives to `onmessage`. */
  readonly name?: string
  readonly data: unknown
}

export function wantsEvents(request: Pick<IncomingRequest, 'header'>): boolean {
  return /\btext\/event-stream\b/i.test(request.header('accept') ?? '')
}

const temporaryStatuses: ReadonlySet<number> = new Set([429, 503, 504])

/**
 * EventSource reconnects after a stream ends, but gives up for good on any status other than 200. A temporary error therefore
 * reaches it as a stream with one `unavailable` event. That event has no ID, so the client keeps its position.
 * `answer` comes from `failure`.
 */
export function keepingEventSource(
  request: Pick<IncomingRequest, 'header' | 'method'>,
  answer: HttpAnswer,
): HttpAnswer {
  if (!temporaryStatuses.has(answer.status) || request.method !== 'GET' || !wantsEvents(request))
    return answer
  const { error } = JSON.parse(toUtf8(answer.body!)) as { readonly error: unknown }
  return {
    status: 200,
    headers: { 'content-type': 'text/event-stream', 'cache-control': 'no-store' },
    body: Buffer.from(
      `retry: ${eventLimits.retryMs}\nevent: unavailable\ndata: ${JSON.stringify(error)}\n\n`,
    ),
  }
}

/** Where the client was: `Last-Event-ID`, which a browser sends when it connects anew, else `?from=`. */
export function resumedFrom(request: HttpRequest): string | null {
  return request.header('last-event-id') || request.query.get('from')
}

/** `run` sends until it returns or the signal of `events` aborts; what it throws is the last event, `failed`. */
export function eventStream(
  clock: Clock,
  cursor: () => string,
  run: (events: EventWriter) => Promise<void>,
): HttpAnswer {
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
        await events.send([{ name: 'failed', data: { code: code || 'INTERNAL', message } }])
        throw error
      } finally {
        events.close()
      }
    },
  }
}

export class EventWriter {
  private readonly out: Outlet
  private readonly clock: Clock
  private readonly cursor: () => string
  private readonly over = new AbortController()
  private cancelAlive: () => void = () => {}
  private cursorSentMs = Number.NEGATIVE_INFINITY
  private isWriting = false

  constructor(out: Outlet, clock: Clock, cursor: () => string) {
    this.out = out
    this.clock = clock
    this.cursor = cursor
    if (out.signal.aborted) this.over.abort()
    out.signal.addEventListener('abort', () => this.close(), { once: true })
    this.stayAlive()
  }

  /** Aborts when the client is gone, the node stops or one part of the stream failed. */
  get signal(): AbortSignal {
    return this.over.signal
  }

  /** The cursor is that after these events. Resolves when there is room for more. */
  async send(events: readonly Event[]): Promise<void> {
    const id = this.cursor()
    const nowMs = this.clock.now()
    const isDue =
      id.length <= eventLimits.shortIdChars ||
      nowMs - this.cursorSentMs >= eventLimits.aliveMs ||
      events.some(({ name }) => name !== undefined)
    const lines = events.map(
      ({ name, data }) => `${name === undefined ? '' : `event: ${name}\n`}data: ${JSON.stringify(data)}\n`,
    )
    // The last one has the id: who was cut off before it gets all of them again.
    if (isDue) {
      lines.push(`${lines.pop() ?? ''}id: ${id}\n`)
      this.cursorSentMs = nowMs
    }
    this.isWriting = true
    await this.out.write(lines.map(each => `${each}\n`).join('') || ':\n\n')
    this.isWriting = false
  }

  close(): void {
    this.cancelAlive()
    this.over.abort()
  }

  private stayAlive(): void {
    this.cancelAlive = this.clock.after(eventLimits.aliveMs, () => {
      if (!this.isWriting) void this.send([])
      this.stayAlive()
    })
  }
}
