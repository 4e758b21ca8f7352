/** `GET /watch`: changes of a key or key prefix, as server-sent events. */

import { changeJson, existingJson } from '../../base/api/json/change.ts'
import { cursorText, parseCursor } from '../../base/api/watch-cursor.ts'
import { invalid, isError } from '../../base/errors.ts'
import { fromLatin1 } from '../../base/lib/bytes.ts'
import { sendInIncrements } from '../../base/lib/fan-out.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { WatchOptions } from '../../cluster/node/watch/ports.ts'
import type { Change } from '../../core/keyspace/watch/changes.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { type Event, type EventWriter, eventStream, resumedFrom } from './events.ts'
import type { HttpRequest } from './exchange.ts'
import { databaseOf, databaseQuery, isOn } from './query.ts'
import type { Route } from './service.ts'

const messageBytes = 256 * 1024
const waitMsMax = 60_000
/** The event ID during a load. An empty ID would make a client that reconnects fall back to `?from=`. */
const noCursor = 'load'

export function watchRoute({ clock }: ProtocolOptions): Route {
  return {
    method: 'GET',
    path: '/watch',
    summary: 'Streams changes to a key, or to all keys with a prefix, as events',
    query: {
      key: 'Watch this key',
      prefix: 'Watch all keys with this prefix; an empty prefix matches every key',
      from: 'Resume after the event with this ID',
      initial:
        'Start with the existing keys, between the events `loading` and `loaded`, and repeat that instead of `compacted`',
      ...databaseQuery,
    },
    binary: ['key', 'prefix'],
    headers: { 'Last-Event-ID': 'Position to resume from; overrides `from`' },
    produces: ['text/event-stream'],
    need: 'client',
    async serve(request) {
      let writer: EventWriter | null = null
      // A response that has not started may wait behind others that the client does not read.
      const isBlocked = () => writer?.isWaiting ?? true
      const watch = await request.principal.service.watches.open({ ...optionsOf(request), isBlocked })
      // The event stream never runs for a client that has gone, or for HEAD, whose response has no body.
      if (request.signal.aborted || request.method === 'HEAD') watch.close()
      request.signal.addEventListener('abort', () => watch.close(), { once: true })
      /**
       * While a batch of changes is only partly sent, the cursor before the unsent ones. `watch.cursor` is already past the whole batch.
       */
      let partial: ReadonlyMap<number, number> | null = null
      const run = async (events: EventWriter) => {
        writer = events
        let hadCursor = watch.cursor.size > 0
        try {
          while (!events.signal.aborted) {
            const update = await watch.next(
              Math.min(messageBytes, request.connection.aheadBytesMax),
              waitMsMax,
            )
            if (events.signal.aborted) return
            if (update.kind === 'idle') {
              if (update.mark !== undefined) await events.send([{ name: update.mark, data: {} }])
              else if (update.isCursorDue || (!hadCursor && watch.cursor.size > 0))
                await events.send([], true)
              hadCursor = watch.cursor.size > 0
              continue
            }
            const { shard, changes, isInitial } = update
            await sendInIncrements(
              turnBudgetOf(clock),
              'sending changes to a watch',
              changes,
              (part, from) => {
                const next = changes[from + part.length]
                partial =
                  next === undefined || !hadCursor ? null : new Map(watch.cursor).set(shard, next.index - 1)
                return events.send(
                  part.map(change => (isInitial ? existingOf(change) : eventOf(shard, change))),
                )
              },
            )
          }
        } catch (error) {
          if (!isError(error, 'COMPACTED') || events.signal.aborted) throw error
          // This event's ID is past the gap, so a client that reconnects resumes there instead of failing again.
          await events.send([{ name: 'compacted', data: { ...error.facts, message: error.message } }])
        } finally {
          watch.close()
        }
      }
      return eventStream(clock, () => cursorText(partial ?? watch.cursor) || noCursor, run)
    },
  }
}

function existingOf({ key, type, value, index }: Change): Event {
  return { data: existingJson({ key: fromLatin1(key), type, value, revision: index }) }
}

function eventOf(shard: number, { kind, key, type, value, index, number, timeMs }: Change): Event {
  return {
    data: changeJson({
      kind,
      key: fromLatin1(key),
      type,
      value,
      revision: index,
      number,
      shard,
      timestampMs: timeMs,
    }),
  }
}

function optionsOf(request: HttpRequest): WatchOptions {
  const { query, signal } = request
  const [key = null] = query.bytesOf('key')
  const [prefix = null] = query.bytesOf('prefix')
  if ((key === null) === (prefix === null))
    throw invalid('query', '?key=KEY or ?prefix=PREFIX; an empty prefix matches every key')
  const text = resumedFrom(request)
  const isInitial = isOn(query, 'initial')
  const cursor = text === null || (isInitial && text === noCursor) ? undefined : parseCursor(text)
  if (cursor === null) throw invalid('cursor', 'the id of an event')
  return {
    key,
    prefix,
    database: databaseOf(query),
    ...(isInitial ? { initial: { hasValues: true } } : {}),
    from:
      cursor === undefined
        ? null
        : new Map(Object.entries(cursor).map(([shard, position]) => [Number(shard), position])),
    signal,
  }
}
