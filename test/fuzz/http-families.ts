/** Fuzzes all routes with malformed HTTP requests. Each must get a response, and none an internal error. */

import { systemClock } from '../../src/base/lib/clock.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { RejectionReporter } from '../../src/base/net/rejections.ts'
import type { IncomingRequest } from '../../src/wire/http/exchange.ts'
import { Query } from '../../src/wire/http/query.ts'
import { httpService } from '../../src/wire/http/routes.ts'
import { CallMemory, type Connection, Connections } from '../../src/wire/shared/connections.ts'
import { connectionLimits, type ProtocolOptions } from '../../src/wire/shared/options.ts'
import { idleSlowLog } from '../cluster/node/idle-slow-log.ts'
import { Shard } from '../core/commands/shard.ts'
import { FakeService } from '../wire/grpc/fake-service.ts'
import { runOn } from '../wire/http/harness.ts'
import { openConnection } from '../wire/unauthenticated.ts'
import type { Family } from './family.ts'

const paths = [
  ...[
    '/',
    '/kv/a',
    '/kv/%',
    '/kv/%ff%2F..',
    '/kv/',
    '/kv//',
    '/command',
    '/streams',
    '/streams/s',
    '/streams/%00',
  ],
  ...[
    '/streams/s/records',
    '/streams//records',
    '/streams/%ff/records',
    '/watch',
    '/subscribe',
    '/status',
    '/readyz',
    '//',
    '/%2e',
  ],
]
const queries = [
  ...[
    'from',
    'max',
    'partition',
    'partitions',
    'retention',
    'retention_bytes',
    'key',
    'prefix',
    'ex',
    'px',
    'nx',
  ],
  ...['xx', 'verbose', ''],
]
const values = [
  ...[
    '',
    '0',
    '1',
    '-1',
    '1e9',
    '99999999999999999999',
    '0:1',
    '0:1,0:2',
    '4:',
    'earliest',
    'latest',
    '15m',
    '7d',
  ],
  ...[
    '1GiB',
    'none',
    '1970-01-01T00:00:00Z',
    '2026-99-99T00:00:00Z',
    '%',
    '\0',
    'NaN',
    '"3"',
    '*',
    'W/"1"',
    ',',
  ],
]
const headers = [
  ...[
    'if-match',
    'if-none-match',
    'idempotency-key',
    'last-event-id',
    'accept',
    'content-type',
    'origin',
    'host',
  ],
  ...['sec-fetch-site', 'content-length'],
]
const headerValues = [
  ...[
    ...values,
    'text/event-stream',
    'application/json',
    'application/x-ndjson',
    'http://',
    'localhost:1',
    '[::1',
  ],
  ...['01890a5d-ac96-774b-bcce-b302099a8057', 'cross-site'],
]
const bodies = [
  ...[
    '',
    '{}',
    'null',
    '[]',
    '{"command":"GET a"}',
    '{"command":["SET","a",{"base64":"AA=="}]}',
    '{"command":[1,null]}',
  ],
  ...[
    '{"value":"a"}\n{"value":1}',
    '{"value":{"base64":"?"}}',
    '{"value":"a","headers":{"a":[1]}}',
    '{"offset":0}',
  ],
  ...['{"offset":-1}', '{"record":{"value":"YQ=="}}', '{"record":null}', '{"value":"a","key":"b"}\n\n'],
]

const requests: Family = {
  name: 'http-request',
  rejects: 'an answer of 400 or more that is no fault of the node',
  share: 0.5,
  isStateful: true,
  open: async () => {
    let respond = serve()
    let count = 0
    return {
      async run(random) {
        // Resets the state, so that stored data does not pile up.
        if (++count % 500 === 0) respond = serve()
        return respond(random)
      },
    }
  },
}

function serve(): (random: Prng) => Promise<'taken' | 'rejected'> {
  const unexpected: unknown[] = []
  const service = new FakeService()
  const shard = new Shard()
  service.onExecute = async call => runOn(shard, call)
  const options: ProtocolOptions = {
    node: service,
    slowLog: idleSlowLog(),
    isKeyed: () => true,
    messageTimeoutMs: 1_000,
    clock: systemClock,
    onUnexpected: error => unexpected.push(error),
  }
  const rejections = new RejectionReporter(systemClock, () => {})
  const connections = new Connections(connectionLimits, systemClock, rejections)
  const http = httpService(options, service, connections)
  const connection = openConnection({}, service, connections)
  return async random => {
    const controller = new AbortController()
    const { status, follow } = await http.respond(requestOf(random, connection, controller.signal))
    controller.abort()
    await follow?.({ signal: controller.signal, write: async () => {} })
    if (unexpected.length > 0) throw unexpected[0]
    if (status >= 500 && status !== 503) throw new Error(`answered ${status}`)
    return status < 400 ? 'taken' : 'rejected'
  }
}

const uncounted = new CallMemory(
  new Connections(connectionLimits, systemClock, new RejectionReporter(systemClock, () => {})),
  null,
)

function requestOf(random: Prng, connection: Connection, signal: AbortSignal): IncomingRequest {
  const one = <T>(of: readonly T[]): T => of[random.below(of.length)]!
  const noise = () => String.fromCharCode(...random.bytes(random.below(12)))
  const text = (of: readonly string[]) => (random.below(12) === 0 ? noise() : one(of))
  const query = new URLSearchParams()
  for (let left = random.below(3); left > 0; left--) query.set(one(queries), text(values))
  const given = new Map([['host', 'localhost']])
  for (let left = random.below(3); left > 0; left--) given.set(one(headers), text(headerValues))
  const body = Buffer.from(text(bodies), 'latin1')
  return {
    method: one(['GET', 'GET', 'PUT', 'POST', 'DELETE', 'HEAD', 'PATCH', '']),
    path: random.below(8) === 0 ? one(paths) + noise() : one(paths),
    query: new Query(`${query}${random.below(8) === 0 ? `&${one(queries)}=%ff` : ''}`),
    signal,
    connection,
    memory: uncounted,
    limitLifetime: () => {},
    noteWaiting: () => {},
    overlapRead: () => undefined,
    reserve: async () => {},
    header: name => given.get(name),
    body: async () => body,
  }
}

export const httpFamilies: readonly Family[] = [requests]
