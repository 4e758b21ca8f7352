/**
 * `POST /streams/NAME/records`. The body is JSON lines, as for `produce --json`, or one raw record. The response is
 * sent once all records are durable. Each partition gets its own entry; if one fails, the response lists those that
 * succeeded.
 */
import { isUtf8 } from 'node:buffer'
import { isJsonText } from '../../base/api/json/fields.ts'
import {
  type GivenRecord,
  NoRecord,
  recordFields,
  recordForm,
  recordOf,
  recordOfJson,
  requireKnownFields,
  UnknownField,
} from '../../base/api/json/record.ts'
import { invalid } from '../../base/errors.ts'
import { fanOutLimits } from '../../base/lib/fan-out.ts'
import { groupBy } from '../../base/lib/lists.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { isBlank } from '../../base/lib/saved-text.ts'
import { type TurnBudget, turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { Session } from '../../cluster/node/ports.ts'
import { packBatch, produceLimits } from '../../cluster/node/streams/batch.ts'
import type { Produced, ProducedRecord } from '../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { partitionerOf } from '../shared/partitioner.ts'
import { type HttpRequest, type HttpResponse, json } from './exchange.ts'
import { failure } from './failure.ts'
import { decodedJson } from './json-body.ts'
import { parsingJson } from './long-json.ts'
import { integerOf } from './query.ts'
import { idempotency, inShare, sessionOf, traceOf } from './run.ts'
import type { Route } from './service.ts'
import { locateStream, nameOf } from './streams.ts'

const bodyBytesMax = 48 * 1024 * 1024
/** An increment of parsing ends at this size. */
const incrementBytes = 32 * 1024
const parsing = 'parsing records'
const jsonTypes = /^application\/(x-ndjson|ndjson|jsonl|x-jsonlines|json)\b/i

/** Records by partition, with null for records without a key. */
type Groups = ReadonlyMap<number | null, readonly GivenRecord[]>

export function produceRoute({ messageTimeoutMs, clock }: ProtocolOptions): Route {
  const budget = turnBudgetOf(clock)
  return {
    method: 'POST',
    path: '/streams/:name/records',
    summary:
      'Appends one record per line if the content type is JSON lines, or else the whole body as one record',
    query: {
      key: 'Key for records that have none',
      partition: 'Target partition; by default, chosen by key or round-robin',
    },
    binary: ['key'],
    headers: idempotency,
    locate: locateStream,
    takes: ['application/x-ndjson', 'application/json', 'application/octet-stream'],
    produces: ['application/json'],
    need: 'client',
    async serve(request, [part]) {
      const { streams } = request.principal.service
      const stream = nameOf(part!)
      const partition = integerOf(request.query, 'partition', null, 0, 1023)
      const session = sessionOf(request)
      const records = await recordsOf(request, budget)
      const groups: Groups =
        partition === null
          ? await grouped(streams, stream, records, session)
          : new Map([[partition, records]])
      // Validate every batch before appending any.
      if (groups.size > 1) await budget.run(parsing, checkEach(groups))
      const settled = await inShare(request, 'Produce', async () =>
        Promise.allSettled(
          [...groups].map(([to, group]) =>
            streams.produce({
              stream,
              partition: to,
              records: group.map(bodyOf),
              timeoutMs: messageTimeoutMs,
              signal: request.signal,
              trace: traceOf(request),
              // The same body yields the same groups, so a retry uses the same sequence for each.
              session: session && { ...session, sequence: to === null ? 1 : to + 2 },
            }),
          ),
        ),
      )
      return responseOf(stream, settled)
    },
  }
}

/** Lists the fields, because a spread would give each record its own shape, which makes encoding many times slower. */
function bodyOf({ value, key, headers, type, producerTimestampMs, isNull }: GivenRecord): ProducedRecord {
  return { value, key: key ?? null, headers, type, producerTimestampMs, isNull }
}

function* checkEach(groups: Groups): Pausable<void> {
  for (const group of groups.values()) {
    packBatch(group.map(bodyOf))
    yield
  }
}

function responseOf(stream: string, settled: readonly PromiseSettledResult<Produced>[]): HttpResponse {
  const done = settled.flatMap(each => (each.status === 'fulfilled' ? [each.value] : []))
  const partitions = done
    .map(({ partition, offset, count }) => ({
      partition,
      first: offset,
      last: offset + count - 1,
      records: count,
    }))
    .sort((a, b) => a.partition - b.partition)
  const records = partitions.reduce((sum, each) => sum + each.records, 0)
  const facts = { stream, records, partitions }
  const failed = settled.find(each => each.status === 'rejected')
  if (failed === undefined) return json({ outcome: 'applied', ...facts })
  if (done.length === 0) throw failed.reason
  return failure(failed.reason, facts)
}

async function recordsOf(request: HttpRequest, budget: TurnBudget): Promise<GivenRecord[]> {
  const raw = await request.body(bodyBytesMax)
  const [common] = request.query.bytesOf('key')
  const type = request.header('content-type') ?? ''
  if (!jsonTypes.test(type)) return [{ value: raw, key: common, headers: [], type: 0 }]
  const body = await decodedJson(request, raw)
  const whole = /^application\/json\b/i.test(type) ? await budget.run(parsing, wholeOf(body)) : null
  const records = whole ?? (await budget.run(parsing, linesOf(body)))
  return records.map(record => ({ ...record, key: record.key ?? common }))
}

function* recordAt(text: Buffer, line: number): Pausable<GivenRecord> {
  try {
    if (text.length <= incrementBytes) return recordOfJson(text)
    const given = yield* parseLong(text)
    requireKnownFields(given)
    return recordOf(given)
  } catch (error) {
    if (!(error instanceof UnknownField)) throw error
    throw invalid(
      `line ${line} (${error.reason}, or send it as text/plain)`,
      `only ${recordFields.join(', ')}`,
    )
  }
}

/** Parses a line as `recordOfJson` does, in increments. Throws NoRecord. */
function* parseLong(text: Buffer): Pausable<unknown> {
  if (!isUtf8(text)) throw new NoRecord('it is not UTF-8')
  const sources = new Map<string, Buffer>()
  const onMember = (name: string, source: Buffer) => {
    if (name === 'key' || name === 'value') sources.set(name, source)
  }
  try {
    const given = (yield* parsingJson(text, { onMember })) as Record<string, unknown>
    for (const [name, source] of sources) if (isJsonText(given[name])) given[name] = source.toString().trim()
    return given
  } catch (error) {
    throw error instanceof SyntaxError ? new NoRecord(error.message) : error
  }
}

/** Parses the whole body as one record, which may span lines. Returns null if it is not one. */
function* wholeOf(body: Buffer): Pausable<GivenRecord[] | null> {
  try {
    return [yield* recordAt(body, 1)]
  } catch (error) {
    if (error instanceof NoRecord) return null
    throw error
  }
}

/** Throws INVALID_ARGUMENT with the number of the first invalid line. */
function* linesOf(body: Buffer): Pausable<GivenRecord[]> {
  const records: GivenRecord[] = []
  let number = 0
  for (let from = 0, pausedAt = 0; from < body.length; ) {
    if (from - pausedAt >= incrementBytes || (number + 1) % fanOutLimits.incrementItems === 0) {
      pausedAt = from
      yield
    }
    const found = body.indexOf(0x0a, from)
    const end = found < 0 ? body.length : found
    const line = body.subarray(from, end)
    from = end + 1
    number++
    if (isBlank(line)) continue
    if (records.length >= produceLimits.recordsMax)
      throw invalid('body', `at most ${produceLimits.recordsMax} records in a request`)
    try {
      records.push(yield* recordAt(line, number))
    } catch (error) {
      if (!(error instanceof NoRecord)) throw error
      throw layoutError(line, number) ?? invalid(`line ${number} (${error.reason})`, recordForm)
    }
  }
  return records
}

/** Explains an invalid line if the cause is that the body does not consist of JSON lines. */
function layoutError(line: Buffer, number: number): Error | null {
  const start = line.toString('utf8', 0, 64).replace(/^[ \t\r]+/, '')
  const cause = (what: string, accepted: string) => invalid(`line ${number} (${what})`, accepted)
  if (start.startsWith('['))
    return cause('it starts a JSON array', `one record per line without [ ] or commas, as from jq -c '.[]'`)
  if (start.startsWith('\ufeff'))
    return cause('it starts with a byte order mark', 'one only at the start of the body')
  // A CR that ends a CRLF is the last byte, and JSON strings cannot contain one.
  if (line.subarray(0, -1).includes(0x0d)) return cause('it has CR line endings', 'LF or CRLF')
  return null
}

async function grouped(
  streams: StreamService,
  stream: string,
  records: readonly GivenRecord[],
  session: Session | null,
): Promise<Groups> {
  if (records.every(({ key }) => key === undefined)) return new Map([[null, records]])
  const { partitions, ofKey } = await partitionerOf(streams, stream, session)
  if (partitions === 1) return new Map([[0, records]])
  return groupBy(records, ({ key }) => (key === undefined ? null : ofKey(key)))
}
