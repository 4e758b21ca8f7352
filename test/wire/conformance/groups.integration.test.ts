/** Long pipelines start shard by shard, in every protocol whose order holds only in each shard. The fake node has two shards. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, it, type TestContext } from 'node:test'
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { CommandRequest, type CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import type { Call, CallResult } from '../../../src/cluster/node/ports.ts'
import { idleSlowLog } from '../../cluster/node/idle-slow-log.ts'
import { until } from '../grpc/harness.ts'
import { endpoints } from './endpoints.ts'
import { resultOf, startNode, type TestNode } from './node.ts'

const endpointAt = (name: string) => endpoints.find(({ port }) => port === name)!
const numbers = (count: number) => [...Array(count).keys()]
const keyOf = ({ command, args }: Call) => Buffer.from(args[command === 'GEO.SAVE' ? 1 : 0]!)
const numberOf = (call: Call) => Number.parseInt(keyOf(call).toString(), 10)
/** Every seventh key is in the other shard. */
const nameOf = (key: number) => `${key}{${key % 7 === 0 ? 'a' : 'b'}}`
const shardOf = (call: Call) => shardOfSlot(slotOf(keyOf(call)), 2)
const count = 5_000

/** Sends a call for each key, and returns a function that lists the start of each response so far. */
type Send = (node: TestNode, keys: readonly number[]) => Promise<() => string[]>

const overSocket =
  (lineOf: (key: number) => string): Send =>
  async (node, keys) => {
    const socket = await node.socket()
    let received = ''
    socket.on('data', chunk => (received += chunk))
    socket.write(keys.map(lineOf).join(''))
    return () => [...received.matchAll(/^(1\.0,saved|\d+).*\r?\n/gm)].map(match => match[1]!)
  }

const overStream: Send = async (node, keys) => {
  const stream = node.client.streamCommand()
  const received: string[] = []
  stream.on('data', ({ id }: CommandResponse) => received.push(String(id))).on('error', () => {})
  for (const key of keys)
    stream.write(CommandRequest.create({ command: 'GET', key: nameOf(key), id: BigInt(key) }))
  stream.end()
  return () => received
}

const gets = overSocket(key => `GET ${nameOf(key)}\r\n`)
const protocols = [
  { name: 'Redis with unordered pipelines', port: 'redis', send: gets, replyOf: String },
  { name: 'StreamCommand', port: 'redis', send: overStream, replyOf: String },
  {
    name: 'Loggerhead',
    port: 'loggerhead-write',
    send: overSocket(key => `SAVE cars ${nameOf(key)} 1 2\n`),
    replyOf: () => '1.0,saved',
  },
] as const

/** Holds the calls until `release`. A value starts with its key. */
async function open(t: TestContext, port: string, valueBytesOf = (_: number) => 0, isFull = () => false) {
  const slowLog = idleSlowLog()
  const held = deferred<void>()
  t.after(() => held.resolve())
  const node = await startNode(t, endpointAt(port), {}, { slowLog, isFull, hasUnorderedPipelines: true })
  node.service.onExecute = async (call): Promise<CallResult> => {
    await held.promise
    await nextTurn()
    return resultOf(call, Buffer.concat([keyOf(call), Buffer.alloc(valueBytesOf(numberOf(call)), ' ')]))
  }
  return { node, slowLog, calls: node.service.calls, release: () => held.resolve() }
}

for (const { name, port, send, replyOf } of protocols)
  describe(`a long pipeline of ${name}`, () => {
    it('starts shard by shard, and keeps the order of each shard and of the responses', async t => {
      const { node, calls, release } = await open(t, port)
      const responses = await send(node, numbers(count))
      await until('input is waiting', async () => (await node.counters()).calls_bytes! > 300_000)
      release()
      await until('all responses have arrived', () => responses().length === count)
      assert.deepEqual(responses(), numbers(count).map(replyOf))
      for (const shard of [0, 1]) {
        const started = calls.filter(call => shardOf(call) === shard).map(numberOf)
        assert.deepEqual(
          started,
          started.toSorted((a, b) => a - b),
        )
      }
      const passes = calls.filter((call, i) => i > 0 && numberOf(call) < numberOf(calls[i - 1]!))
      assert.ok(passes.length > 0, 'no call has passed an earlier one')
    })

    it('starts one call at a time while the node is full', async t => {
      const { node, calls } = await open(t, port, undefined, () => true)
      await send(node, numbers(count))
      await until(
        'input is waiting',
        async () => calls.length > 0 && (await node.counters()).calls_bytes! > 20_000,
      )
      assert.equal(calls.length, 1)
    })

    if (name !== 'Loggerhead')
      it('ends although the responses that wait for an earlier call exceed their limit', async t => {
        const { node, release } = await open(t, port, key => (key >= 1_000 && key < 1_060 ? 1_000_000 : 0))
        const responses = await send(node, numbers(2_000))
        release()
        await until('all responses have arrived', () => responses().length === 2_000, 60_000)
        assert.deepEqual(responses(), numbers(2_000).map(replyOf))
      })
  })

describe('a Redis connection whose calls have passed others', () => {
  it('starts no further command once it is killed, and responds up to the first one that it has dropped', async t => {
    const { node, calls, release } = await open(t, 'redis')
    const socket = await node.socket()
    let received = ''
    socket.on('data', chunk => (received += chunk))
    socket.write(
      numbers(count)
        .map(key => `HSET ${nameOf(key)} f v\r\n`)
        .join(''),
    )
    await until('a call has passed others', () => calls.some(call => numberOf(call) >= calls.length))
    const killer = await node.socket()
    killer.write('CLIENT KILL TYPE normal\r\n')
    await once(killer, 'data')
    const started = new Set(calls.map(numberOf))
    release()
    await once(socket, 'end')
    assert.equal(calls.length, started.size)
    assert.equal(
      received.split('\n').length - 1,
      numbers(count).find(key => !started.has(key)),
    )
  })
})

describe("the wait for a client's share", () => {
  const waitMs = 120

  it('shows in the slow log and in the counters', async t => {
    const { node, slowLog, calls, release } = await open(t, 'redis')
    // Each of these is estimated at 2 ms.
    const socket = await node.socket()
    socket.resume().write(
      numbers(100)
        .map(key => `RPUSH ${key}${' x'.repeat(1_000)}\r\n`)
        .join(''),
    )
    await until('calls have started', () => calls.length > 30)
    await sleep(waitMs)
    release()
    await until('it is logged', () => slowLog.list(128).some(({ cause }) => cause === 'share'))
    const { partsUs } = slowLog.list(128).find(({ cause }) => cause === 'share')!
    assert.ok(partsUs.queue >= 50_000)
    assert.ok((await node.counters()).share_wait_ms! >= 50)
  })
})
