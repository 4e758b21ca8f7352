/**
 * The two calls of Proglog's JSON server: `POST /` appends a record to the stream `default`, and `GET /` with a body
 * reads one. Without a body, `GET /` returns the web UI to browsers and the list of routes to other clients.
 */

import { bytesOfBase64 } from '../../base/api/json/bytes.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { offsetAt } from '../../cluster/node/streams/ports.ts'
import { decodeStored } from '../../core/keyspace/streams/record.ts'
import { defaultStream } from '../../core/metadata/streams.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { json, text } from './exchange.ts'
import { fieldsOf } from './fields.ts'
import { jsonOfBody, parsedJson } from './json-body.ts'
import { idempotency, inShare, sessionOf, traceOf } from './run.ts'
import type { Route } from './service.ts'
import { indexResponse } from './web-ui/files.ts'

const bodyBytesMax = 12 * 1024 * 1024

/** `others` are the routes that `GET /` lists. */
export function proglogRoutes(
  { messageTimeoutMs: timeoutMs, clock }: ProtocolOptions,
  others: readonly Route[],
): readonly Route[] {
  const help = [...others]
    .map(({ method, path, summary }) => `${method.padEnd(6)} ${path.padEnd(24)} ${summary}\n`)
    .join('')
  return [
    {
      method: 'POST',
      path: '/',
      summary: 'Appends a record to the stream `default`: `{"record": {"value": "<base64>"}}`',
      headers: idempotency,
      takes: ['application/json'],
      produces: ['application/json'],
      need: 'client',
      async serve(request) {
        const { streams } = request.principal.service
        const { record } = parse(await jsonOfBody(request, bodyBytesMax, 'a JSON object', clock), 'record')
        // Proglog's clients send every field of their record type, although the server assigns the others.
        const { value: given } = fieldsOf(record, ['value'], 'the record', ['offset', 'term', 'type'])
        const value = typeof given === 'string' ? bytesOfBase64(given) : null
        if (value === null) throw invalid('record', '{"record": {"value": "<base64>"}}')
        const { offset } = await inShare(request, 'Produce', async () =>
          streams.produce({
            stream: defaultStream,
            partition: 0,
            session: sessionOf(request),
            timeoutMs,
            trace: traceOf(request),
            records: [{ value, key: null, headers: [], type: 0 }],
          }),
        )
        return json({ offset })
      },
    },
    {
      method: 'GET',
      path: '/',
      summary:
        'Returns the web UI or this list of routes; with a body such as `{"offset": 0}`, that record of `default`',
      produces: ['text/html', 'text/plain', 'application/json'],
      need: 'client',
      // The node itself rejects the read of a record.
      passesHold: true,
      async serve(request) {
        const { streams } = request.principal.service
        const body = await request.body(bodyBytesMax)
        if (body.length === 0) {
          const isBrowser = /\btext\/html\b/i.test(request.header('accept') ?? '')
          return isBrowser ? indexResponse(request) : text(help)
        }
        const { offset } = parse(await parsedJson(request, body, 'a JSON object', clock), 'offset')
        if (typeof offset !== 'number' || !Number.isSafeInteger(offset) || offset < 0)
          throw invalid('offset', '{"offset": 0}')
        const location = await streams.find(defaultStream, 0)
        const { signal } = request
        const found = await streams.read(location, offset, {
          bytesMax: 1,
          isLinearizable: true,
          timeoutMs,
          signal,
          trace: traceOf(request),
        })
        const [stored] = found.stored
        if (stored === undefined) {
          const { start, visibleEnd: end } = found
          throw new RoundhouseError('OFFSET_OUT_OF_RANGE', {
            what: `${defaultStream}/0`,
            offset,
            start,
            end,
            next: found.end,
          })
        }
        const record = {
          value: Buffer.from(decodeStored(stored).value).toString('base64'),
          offset: offsetAt(found, offset, 0),
        }
        return json({ record })
      },
    },
  ]
}

function parse(given: unknown, field: string): Readonly<Record<string, unknown>> {
  if (typeof given !== 'object' || given === null) throw invalid('body', 'a JSON object')
  return fieldsOf(given, [field], 'the body')
}
