/** While memory for replies is short, every protocol closes a client that takes nothing, and no other. */

import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { execute, type OrderHost } from '../../../src/cluster/node/ports.ts'
import type { Readers } from '../../../src/cluster/node/routing/reply-budget.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { connectionLimits } from '../../../src/wire/shared/options.ts'
import { fixedSharding } from '../../support/fixed-sharding.ts'
import { until } from '../grpc/harness.ts'
import { type Endpoint, endpoints } from './endpoints.ts'
import { resultOf, startNode } from './node.ts'

const mebibyte = 1024 * 1024
/** It is also a position, whose numbers Loggerhead prints with many digits. */
const value = Buffer.alloc(mebibyte / 4, '1234567.12345678 ')

/** A node whose reads return large values. The test reviews its readers, in place of the budget of replies. */
async function setUp(t: TestContext, endpoint: Endpoint) {
  const budget = deferred<Readers>()
  const node = await startNode(
    t,
    endpoint,
    {},
    { replies: { charge() {}, noteEncoding() {}, setReaders: budget.resolve } },
  )
  node.service.onExecute = async call =>
    resultOf({ ...call, command: call.command.replace('GEO.GET', 'GET') }, value)
  const readers = await budget.promise
  /** Lets a share of `unreadMsMax` pass, and returns whether a connection is behind. */
  const review = (share: number) => readers.review(share * connectionLimits.unreadMsMax) > 0
  /** A client that has sent requests and does not read. */
  const behind = async (requests: number) => {
    const client = await node.connect()
    client.setReading(false)
    const outcomes = Array.from({ length: requests }, () => client.request())
    await until('it is behind', () => review(0))
    return { client, outcomes }
  }
  return { node, review, behind }
}

// The other ports of a protocol run the same code. Loggerhead's write port has no large responses.
for (const endpoint of endpoints.filter(({ port }) => port === undefined || port === 'loggerhead-read'))
  describe(endpoint.name, () => {
    it('closes a client that takes nothing, and keeps an idle one and one whose call is slow', async t => {
      const { node, review, behind } = await setUp(t, endpoint)
      const [idle, patient] = [await node.connect(), await node.connect()]
      assert.equal(await idle.request(), 'ok')
      const release = deferred<void>()
      const { onExecute, calls } = node.service
      node.service.onExecute = call => release.promise.then(() => resultOf(call))
      const before = calls.length
      const slow = patient.request()
      await until('the slow call has started', () => calls.length > before)
      node.service.onExecute = onExecute
      await behind(60)
      await until('it is closed', () => review(1) && node.rejections.length > 0)
      assert.match(node.rejections[0]!.why, /it has read no response for 5000 ms/)
      await until('its memory is freed', async () => (await node.counters()).calls_bytes! < value.length)
      release.resolve()
      assert.deepEqual([await slow, await idle.request()], ['ok', 'ok'])
      assert.equal((await node.counters()).connections_overflowed, 1)
    })

    it('keeps a client that reads slowly', async t => {
      const { node, review, behind } = await setUp(t, endpoint)
      const { client, outcomes } = await behind(200)
      let received = 0
      let wanted = 0
      for (const outcome of outcomes)
        void outcome.then(() => ++received === wanted && client.setReading(false))
      for (let round = 0; round < 4; round++) {
        wanted = received + 4
        client.setReading(true)
        await until('it has read a little', () => received >= wanted)
        await until('it is behind again', () => review(0))
        review(0.4)
      }
      assert.deepEqual(node.rejections, [])
    })

    // The other clients cannot send ahead without limit, so none of them waits until it has sent everything.
    if (endpoint.alpn === undefined)
      it('keeps a client that is still sending its pipeline', async t => {
        const { node, review, behind } = await setUp(t, endpoint)
        const { client, outcomes } = await behind(60)
        for (let round = 0; round < 4; round++) {
          const before = (await node.counters()).calls_bytes!
          outcomes.push(client.write(40_000))
          await until('it has arrived', async () => (await node.counters()).calls_bytes! >= before + 40_000)
          review(0.9)
        }
        client.setReading(true)
        assert.deepEqual(new Set(await Promise.all(outcomes)), new Set(['ok']))
      })
  })

it('closes as many clients as it takes if the replies of one turn exceed the hard limit', async t => {
  const redis = endpoints.find(({ port }) => port === 'redis')!
  const node = await startNode(t, redis, { allBytesMax: 10 * mebibyte })
  const release = deferred<void>()
  const large = Buffer.alloc(mebibyte)
  node.service.onExecute = call => release.promise.then(() => resultOf(call, large))
  const clients = await Promise.all(Array.from({ length: 20 }, () => node.connect()))
  const outcomes = clients.map(client => client.request())
  await until('all have started', () => node.service.calls.length === clients.length)
  release.resolve()
  await Promise.all(outcomes)
  const closed = (await node.counters()).connections_overflowed!
  assert.ok(closed >= 10 && closed < clients.length, `${closed} were closed`)
})

it('delays no upload for the writes that wait until their Redis client reads', async t => {
  const redis = endpoints.find(({ port }) => port === 'redis')!
  const node = await startNode(t, redis, { requestBytesMax: 4 * mebibyte })
  const { service } = node
  const read = deferred<Buffer>()
  const host = {
    commands,
    sharding: fixedSharding(8),
    submit: (call, receiver) => {
      void read.promise.then(large => setImmediate(() => receiver.receive(resultOf(call, large))))
    },
    count: () => {},
    pause: { isOn: false, wait: () => () => {} },
    hasTransactions: () => false,
    isContended: () => false,
  } satisfies Partial<OrderHost> as unknown as OrderHost
  service.onExecute = call =>
    execute({ submit: (_, receiver) => call.totalOrder!.add(host, call, receiver) }, call)
  const set = `*3\r\n$3\r\nSET\r\n$1\r\nb\r\n$${1.5 * mebibyte}\r\n${'x'.repeat(1.5 * mebibyte)}\r\n`
  for (let i = 1; i <= 2; i++) {
    const socket = (await node.socket()).pause()
    socket.write('GET a\r\n')
    await until('the read has started', () => service.calls.length === 3 * i - 2)
    // The first write starts before the reply is sent, and the second waits behind it.
    socket.write(`SET c 1\r\n${set}`)
    await until('the writes have arrived', () => service.calls.length === 3 * i)
  }
  read.resolve(Buffer.alloc(24 * mebibyte))
  await until('the replies wait', async () => (await node.counters()).calls_bytes! > 40 * mebibyte)
  const before = (await node.counters()).requests_delayed
  const other = await node.socket()
  other.write(set)
  await until('the upload has arrived', () => service.calls.length === 7)
  assert.equal((await node.counters()).requests_delayed, before)
})
