/** `GET /subscribe`: published messages as server-sent events. */
import { messageJson } from '../../base/api/json/message.ts'
import { keepAliveMs } from '../../base/api/pubsub/keep-alive.ts'
import { fromUtf8 } from '../../base/lib/bytes.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { Subscription } from '../shared/subscription.ts'
import { encodeEvents, eventStream } from './events.ts'
import type { Route } from './service.ts'

export function subscribeRoute({ clock }: ProtocolOptions): Route {
  return {
    method: 'GET',
    path: '/subscribe',
    summary: 'Streams the messages that are published to channels, as events',
    query: { channel: 'A channel; may be repeated', pattern: 'A glob pattern of channels; may be repeated' },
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
        format: {
          name: 'http',
          encode: each => Buffer.from(encodeEvents([{ data: messageJson(each) }], '')),
        },
        channels: query.getAll('channel').map(fromUtf8),
        patterns: query.getAll('pattern').map(fromUtf8),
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
          const messages = await subscription.next(keepAliveMs)
          if (Buffer.isBuffer(messages)) await events.write(messages)
          else if (messages.length > 0) await events.send(messages.map(each => ({ data: messageJson(each) })))
        }
      })
    },
  }
}
