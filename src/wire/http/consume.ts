/**
 * `GET /streams/NAME/records` returns a page of JSON lines, as `consume -o json` prints them, with a `Link` header for
 * the next page. With `Accept: text/event-stream` it follows the stream instead. It reads all partitions unless
 * `?partition=` is given. The cursor, used in links and event IDs, lists the next offset of each partition: `0:12,1:9`.
 * A page starts with the partition that its cursor lists first. The link of a full page lists the next one first, so all get a turn.
 */
import { setMaxListeners } from 'node:events'
import { storedJson } from '../../base/api/json/record.ts'
import { parseStartPosition } from '../../base/api/streams/start-position.ts'
import { cursorText, parseCursor } from '../../base/api/watch-cursor.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { pause } from '../../base/lib/clock.ts'
import { sendInIncrements, visitEach } from '../../base/lib/fan-out.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { offsetAt } from '../../cluster/node/streams/ports.ts'
import { decodeStored } from '../../core/keyspace/streams/record.ts'
import type { PartitionLocation } from '../../core/metadata/partition-slots.ts'
import { type FollowOptions, follow, type Position, startOf } from '../shared/follow.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { type EventWriter, eventStream, resumedFrom, wantsEvents } from './events.ts'
import type { HttpRequest, HttpResponse } from './exchange.ts'
import { integerOf } from './query.ts'
import { traceOf } from './run.ts'
import type { Route } from './service.ts'
import { nameOf } from './streams.ts'

const consumeLimits = {
  /** The default and maximum number of records per page. */
  records: 1_000,
  recordsMax: 10_000,
  /** Approximate size limit of a page. */
  pageBytes: 4 * 1024 * 1024,
  readBytes: 512 * 1024,
  /** The read budget shared by all partitions of one event stream. */
  followedBytes: 4 * 1024 * 1024,
  /** How often an event stream checks this node's copy of the catalog for added partitions. */
  growthPollMs: 1_000,
} as const

interface Start {
  readonly location: PartitionLocation
  readonly offset: number
}

export function consumeRoute(options: ProtocolOptions): Route {
  return {
    method: 'GET',
    path: '/streams/:name/records',
    summary: 'Returns records as JSON lines, or follows the stream as events with Accept: text/event-stream',
    query: {
      from: 'earliest, latest, an offset, a time, an age such as 15m, or an event’s id; earliest by default',
      max: 'Maximum number of records: 1,000 by default, at most 10,000',
      partition: 'Read only this partition',
    },
    headers: { 'Last-Event-ID': 'Position to resume from; overrides `from`' },
    produces: ['application/x-ndjson', 'text/event-stream'],
    need: 'client',
    async serve(request, [part]) {
      const { streams } = request.principal.service
      const starts = await startsOf(options, request, nameOf(part!))
      const { pacedRead } = request.connection
      if (!wantsEvents(request))
        return pacedRead(consumeLimits.pageBytes, request.signal, bytes =>
          page(options, request, starts, bytes),
        )
      const cursor = new Map(starts.map(({ location, offset }) => [location.partition, offset]))
      const bytesMax = Math.min(
        consumeLimits.readBytes,
        Math.ceil(consumeLimits.followedBytes / starts.length),
      )
      return eventStream(
        options.clock,
        () => cursorText(cursor),
        async events => {
          setMaxListeners(0, events.signal)
          const reading = {
            streams,
            budget: turnBudgetOf(options.clock),
            signal: events.signal,
            pacedRead,
            bytesMax,
            timeoutMs: options.messageTimeoutMs,
            newTrace: () => traceOf(request),
          }
          const send = (start: Start) => sendRecords(reading, start, events, cursor)
          const added = request.query.has('partition')
            ? []
            : [followAdded(reading, starts[0]!.location, starts.length, send)]
          await Promise.all([...starts.map(send), ...added])
        },
      )
    },
  }
}

async function page(
  { messageTimeoutMs: timeoutMs, clock }: ProtocolOptions,
  request: HttpRequest,
  starts: readonly Start[],
  pageBytes: number,
): Promise<HttpResponse> {
  const { query, path, signal, principal } = request
  const { streams } = principal.service
  const max = integerOf(query, 'max', consumeLimits.records, 1, consumeLimits.recordsMax)
  const lines: string[] = []
  const next = new Map<number, number>()
  let bytesLeft = pageBytes
  const first = Number(/^(\d+):/.exec(resumedFrom(request) ?? '')?.[1] ?? 0)
  const ordered = rotated(starts, first)
  let nextFirst = 0
  for (const { location, offset } of ordered) {
    let at = offset
    while (lines.length < max && bytesLeft > 0) {
      const bytesMax = Math.min(consumeLimits.readBytes, bytesLeft)
      const options = { bytesMax, isLinearizable: true, timeoutMs, signal, trace: traceOf(request) }
      const found = await streams.read(location, at, options)
      if (found.stored.length === 0) break
      const from = at
      const work = visitEach(found.stored.views(max - lines.length).entries(), ([i, each]) => {
        const offset = offsetAt(found, from, i)
        lines.push(`${JSON.stringify(jsonOfStored(location, offset, each))}\n`)
        at = offset + 1
        bytesLeft -= each.length
      })
      await turnBudgetOf(clock).run('sending records', work)
    }
    next.set(location.partition, at)
    if (at > offset && (lines.length >= max || bytesLeft <= 0)) nextFirst = location.partition + 1
  }
  const entries = rotated(starts, nextFirst).map(
    ({ location: { partition } }) => `${partition}:${next.get(partition)}`,
  )
  query.set('from', entries.join(','))
  return {
    status: 200,
    headers: { 'content-type': 'application/x-ndjson', link: `<${path}?${query}>; rel="next"` },
    body: Buffer.from(lines.join('')),
  }
}

/** Moves the partitions below `first` to the end. */
function rotated(starts: readonly Start[], first: number): Start[] {
  const isBelow = ({ location }: Start) => location.partition < first
  return [...starts.filter(each => !isBelow(each)), ...starts.filter(isBelow)]
}

/** Waits until the stream has more than `count` partitions, and then sends the new ones from their first record. */
async function followAdded(
  reading: FollowOptions,
  first: PartitionLocation,
  count: number,
  send: (start: Start) => Promise<void>,
): Promise<void> {
  const { streams, signal } = reading
  let partitions = count
  while (partitions <= count) {
    await pause(consumeLimits.growthPollMs, signal)
    if (signal.aborted) return
    partitions = streams.known(first.id)?.partitions ?? count
  }
  const added = Array.from({ length: partitions - count }, async (_, i) =>
    send({ location: await streams.find(first.stream, count + i, first.id), offset: 0 }),
  )
  await Promise.all([...added, followAdded(reading, first, partitions, send)])
}

/** Sends the records of one partition until the signal aborts. `cursor` has the next offset of each partition. */
async function sendRecords(
  reading: FollowOptions,
  { location, offset }: Start,
  events: EventWriter,
  cursor: Map<number, number>,
): Promise<void> {
  const { partition } = location
  for await (const next of follow(reading, location, offset)) {
    if (next.kind === 'gap') {
      cursor.set(partition, next.start)
      await events.send([{ name: 'compacted', data: { partition, from: next.from, start: next.start } }])
    } else {
      const { found, offsetOf } = next
      await sendInIncrements(reading.budget, 'sending records', found.stored.views(), (part, from) => {
        cursor.set(partition, offsetOf(from + part.length - 1) + 1)
        return events.send(
          part.map((each, i) => ({ data: jsonOfStored(location, offsetOf(from + i), each) })),
        )
      })
    }
  }
}

export function jsonOfStored(
  { partition }: PartitionLocation,
  offset: number,
  stored: Bytes,
): Record<string, unknown> {
  return storedJson(partition, offset, decodeStored(stored))
}

async function startsOf({ clock }: ProtocolOptions, request: HttpRequest, name: string): Promise<Start[]> {
  const { streams } = request.principal.service
  const only = integerOf(request.query, 'partition', null, 0, 1023)
  const text = resumedFrom(request)
  const cursor = text !== null && /^[^T-]*:[^T]*$/.test(text) ? parseCursor(text) : null
  const position = cursor === null ? positionOf(text ?? 'earliest', clock.wall()) : null
  // Partitions that were added through another node must be read too.
  if (only === null) await streams.catchUp()
  const first = await streams.find(name, only ?? 0)
  const count = only === null ? (streams.known(first.id)?.partitions ?? 1) : 1
  const locations = [first]
  for (let partition = 1; partition < count; partition++)
    locations.push(await streams.find(name, partition, first.id))
  return Promise.all(
    locations.map(async location => {
      const requested =
        cursor === null ? await startOf(streams, location, position!) : cursor[location.partition]
      if (requested === 0) return { location, offset: requested }
      const { start, end } = await streams.rangeOf(location)
      if (requested === undefined || requested <= end) return { location, offset: requested ?? start }
      // A single offset applies to all partitions, and this one has not reached it yet.
      if (position !== null && locations.length > 1) return { location, offset: end }
      // Fail before the event stream starts: browsers reconnect after an interrupted stream, but not after an error
      // status.
      const what = `${location.stream}/${location.partition}`
      throw new RoundhouseError('OFFSET_OUT_OF_RANGE', { what, offset: requested, start, end })
    }),
  )
}

/** Throws INVALID_ARGUMENT. */
function positionOf(text: string, nowMs: number): Position {
  const position = parseStartPosition(text, nowMs, false)
  if (position !== null) return position
  throw invalid(
    'from',
    'earliest, latest, an offset, a time such as 2026-11-20T10:00:00Z, an age such as 15m, or the id of an event',
  )
}
