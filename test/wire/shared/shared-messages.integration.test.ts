/** Large messages for many subscribers, whose copies together would exceed the memory of the node's connections. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { get } from 'node:http'
import { it, type TestContext } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import { Redis } from 'ioredis'
import { PubSubClient, type SubscribeResponse } from '../../../src/base/gen/roundhouse/v1/pubsub.ts'
import { endpoints } from '../conformance/endpoints.ts'
import { startNode } from '../conformance/node.ts'
import { until } from '../grpc/harness.ts'

/** Subscribes to the channel `c` or the pattern `c*`, and resolves with a function that disconnects. */
type Subscribe = (
  port: number,
  isPattern: boolean,
  receive: (message: string, pattern: string | undefined) => void,
) => Promise<() => void>

const protocols: Readonly<Record<string, Subscribe>> = {
  async Redis(port, isPattern, receive) {
    const redis = new Redis({ host: '127.0.0.1', port, enableReadyCheck: false, retryStrategy: null })
    redis.on('message', (_channel, message) => receive(message, undefined))
    redis.on('pmessage', (pattern, _channel, message) => receive(message, pattern))
    await (isPattern ? redis.psubscribe('c*') : redis.subscribe('c'))
    return () => redis.disconnect()
  },
  async HTTP(port, isPattern, receive) {
    const url = `http://127.0.0.1:${port}/subscribe?${isPattern ? 'pattern=c*' : 'channel=c'}`
    const [response] = await once(get(url, { agent: false }), 'response')
    let rest = ''
    response.on('error', () => {})
    response.on('data', (chunk: Buffer) => {
      const lines = String(chunk).split('\n')
      lines[0] = rest + lines[0]
      rest = lines.pop()!
      for (const line of lines.filter(each => each.startsWith('data: '))) {
        const { message, pattern } = JSON.parse(line.slice('data: '.length))
        receive(message, pattern)
      }
    })
    return () => response.destroy()
  },
  async gRPC(port, isPattern, receive) {
    const client = new PubSubClient(`127.0.0.1:${port}`, credentials.createInsecure())
    const [channels, patterns] = isPattern ? [[], [Buffer.from('c*')]] : [[Buffer.from('c')], []]
    const call = client.subscribe({ channels, patterns }).on('error', () => {})
    call.on('data', ({ messages }: SubscribeResponse) => {
      for (const { message, pattern } of messages) receive(String(message), pattern?.toString())
    })
    await once(call, 'data')
    return () => {
      call.cancel()
      client.close()
    }
  },
}

async function publishToMany(t: TestContext, subscribe: Subscribe): Promise<void> {
  const node = await startNode(t, endpoints[0]!, { allBytesMax: 4 * 1024 * 1024 })
  const sent = [2, 100_000, 2, 100_001, 2].map(bytes => `m${randomBytes(bytes).toString('hex')}`)
  const idleBytes = (await node.counters()).calls_bytes!
  const received = Array.from({ length: 24 }, () => [] as boolean[])
  const leaves: (() => void)[] = []
  const leave = () => {
    for (const each of leaves.splice(0)) each()
  }
  t.after(leave)
  for (const [i, own] of received.entries()) {
    const expected = i % 2 === 0 ? 'c*' : undefined
    const check = (message: string, pattern: string | undefined) =>
      own.push(message === sent[own.length] && pattern === expected)
    leaves.push(await subscribe(node.port, expected !== undefined, check))
  }
  for (const message of sent)
    void node.service.channels.publish(Buffer.from('c'), Buffer.from(message), false)
  await until('all have every message', async () => {
    assert.equal((await node.counters()).connections_overflowed, 0)
    return received.every(own => own.length === sent.length)
  })
  assert.ok(received.flat().every(Boolean))
  leave()
  await until('the memory is released', async () => (await node.counters()).calls_bytes === idleBytes)
}

for (const [name, subscribe] of Object.entries(protocols))
  it(`large messages reach all ${name} subscribers in order, and none is disconnected`, t =>
    publishToMany(t, subscribe))
