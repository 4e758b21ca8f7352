import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { readFileSync } from 'node:fs'
import { after, before, describe, it, type TestContext } from 'node:test'
import { type Span, SpanStatusCode, type Tracer, trace } from '@opentelemetry/api'
import type { Client, ConnectionEvent, RebalanceEvent, RetryEvent } from '../../src/client/entry.ts'
import type { Cluster } from '../../src/testing.ts'
import { until } from '../wire/grpc/harness.ts'
import { connect, startCluster } from './setup.ts'

function collect<Event>(t: TestContext, name: string): Event[] {
  const events: Event[] = []
  const onEvent = (event: unknown) => void events.push(event as Event)
  subscribe(name, onEvent)
  t.after(() => unsubscribe(name, onEvent))
  return events
}

describe('the client publishes on node:diagnostics_channel', () => {
  let cluster: Cluster
  let client: Client
  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 2 })
    client = await connect({ addresses: cluster.addresses, timeout: 30_000 })
    await client.streams.create('jobs', { partitions: 2 })
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })

  it('its calls, without their arguments and results', async t => {
    const ended = collect(t, 'tracing:roundhouse:call:asyncEnd')
    await client.set('secret', 'secret')
    assert.equal(await client.get('secret'), 'secret')
    await client.produce('jobs', 'secret', { partition: 0 })
    await client.atomic([['GET', 'secret']])
    assert.deepEqual(JSON.parse(JSON.stringify(ended)), [
      { command: 'SET' },
      { command: 'GET' },
      { command: 'PRODUCE', stream: 'jobs' },
      { command: 'ATOMIC' },
    ])
  })

  it('its rebalances', async t => {
    const events = collect<RebalanceEvent>(t, 'roundhouse:rebalance')
    for await (const _ of client.consume('jobs', { group: 'workers' }));
    assert.deepEqual(
      events.map(({ kind, group, stream, partitions }) => `${kind} ${group} ${stream} ${partitions}`),
      ['assigned workers jobs 0,1', 'revoked workers jobs 0,1'],
    )
  })

  it('its connections and retries', async t => {
    const connections = collect<ConnectionEvent>(t, 'roundhouse:connection')
    const retries = collect<RetryEvent>(t, 'roundhouse:retry')
    const has = (state: string) =>
      connections.some(each => each.state === state && each.address === cluster.addresses[0])
    await cluster.nodes[0]!.stop()
    const reading = client.get('secret')
    const isNoticed = () =>
      has('disconnected') && has('failed') && retries.some(each => each.command === 'GET')
    await until('the loss is published', isNoticed, 20_000)
    await cluster.nodes[0]!.start()
    assert.equal(await reading, 'secret')
    assert.ok(has('connected'))
  })

  it("what the guide's example turns into OpenTelemetry spans", async () => {
    const spans: string[] = []
    const startSpan: Tracer['startSpan'] = (name, options) => {
      let status = 'ok'
      const span: Partial<Span> = {
        recordException() {},
        setStatus({ code, message }) {
          if (code === SpanStatusCode.ERROR) status = message!
          return span as Span
        },
        end: () => void spans.push(`${name} ${options?.attributes?.['db.system.name']} ${status}`),
      }
      return span as Span
    }
    trace.setGlobalTracerProvider({ getTracer: () => ({ startSpan }) as Tracer })
    const page = readFileSync(new URL('../../docs/reference/typescript.md', import.meta.url), 'utf8')
    const [, example] = /^```js\n([^`]*@opentelemetry[^`]*)^```$/m.exec(page)!
    const program = example!.replace('@opentelemetry/api', import.meta.resolve('@opentelemetry/api'))
    await import(`data:text/javascript,${encodeURIComponent(program)}`)
    await client.get('secret')
    await assert.rejects(client.hget('secret', 'field'), { code: 'WRONG_TYPE' })
    await until('both spans have ended', () => spans.length === 2, 20_000)
    assert.deepEqual(spans, ['GET roundhouse ok', 'HGET roundhouse WRONG_TYPE'])
  })
})
