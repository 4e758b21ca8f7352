/** `GET /subscribe`: published messages as server-sent events. */
import { messageJson } from '../../base/api/json/message.ts'
import { keepAliveMs } from '../../base/api/pubsub/keep-alive.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { MessageFormat } from '../shared/shared-messages.ts'
import { publishedMessageOf, Subscription } from '../shared/subscription.ts'
import { encodeEvents, eventStream } from './events.ts'
import type { Route } from './service.ts'

const format: MessageFormat = {
  name: 'http',
  encode(delivery) {
    const text = encodeEvents([{ data: messageJson(publishedMessageOf(delivery)) }], '')
    // A part of the shared pool would keep all of it alive while the message is unread.
    const bytes = Buffer.allocUnsafeSlow(Buffer.byteLength(text))
    bytes.write(text)
    return bytes
  },
}

export function subscribeRoute({ clock }: ProtocolOptions): Route {
  return {
    method: 'GET',
    path: '/subscribe',
    summary: 'Streams the messages that are published to channels, as events',
    query: { channel: 'A channel; may be repeated', pattern: 'A glob pattern of channels; may be repeated' },
    binary: ['channel', 'pattern'],
    produces: ['text/event-stream'],
    need: 'client',
    async serve({ method, principal, connection, query, signal }) {
      const memory = connection.startCall()
      const ended = new AbortController()
      const end = () => {
        ended.abort()
        memory.close()
      }
      if (signal.aborted) end()
      signal.addEventListener('abort', end, { once: true })
      const subscription = await Subscription.open({
        service: principal.service,
        clock,
        memory,
        format,
        channels: query.bytesOf('channel'),
        patterns: query.bytesOf('pattern'),
        signal: ended.signal,
      }).catch((error: unknown) => {
        end()
        throw error
      })
      // The response to HEAD has no body, so the event stream never runs.
      if (method === 'HEAD') end()
      // Messages are not stored, so there is no position to resume from and the event ID is empty.
      const noCursor = () => ''
      return eventStream(clock, noCursor, async events => {
        events.signal.addEventListener('abort', end, { once: true })
        if (events.signal.aborted) end()
        while (!ended.signal.aborted) {
          const { bytes } = await subscription.next(keepAliveMs)
          if (bytes.length > 0) await events.write(bytes)
        }
      })
    },
  }
}
