/** No protocol closes a consumer that reads, however many calls and connections have a backlog at once. */
import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { describe, it, type TestContext } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import { ConsumeRequest, LogClient } from '../../../src/base/gen/log/v1/log.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { Slices } from '../../../src/base/lib/slices.ts'
import { encodeBatch } from '../../../src/cluster/node/streams/batch.ts'
import { keepRecord, recordStamp } from '../../../src/core/keyspace/streams/record.ts'
import { startServer, until } from '../grpc/harness.ts'
import { RawKafkaClient } from '../kafka/raw-client.ts'
import { fetchFrom } from '../kafka/records/calls.ts'

const partitions = 24
const value = Buffer.alloc(512 * 1024, 'v')
const hardBytes = 6 * 1024 * 1024

/** Each consumer returns the number of records that it has read of all partitions. */
type Consumer = (port: number, t: TestContext) => Promise<number>

async function sumOf(read: (partition: number) => Promise<number>): Promise<number> {
  const counts = await Promise.all(Array.from({ length: partitions }, (_, partition) => read(partition)))
  return counts.reduce((a, b) => a + b)
}

function grpc(read: (client: LogClient, request: ConsumeRequest) => Promise<number>): Consumer {
  return (port, t) => {
    const client = new LogClient(`127.0.0.1:${port}`, credentials.createInsecure())
    t.after(() => client.close())
    return sumOf(partition => read(client, ConsumeRequest.fromPartial({ stream: 's', partition, idleMs: 0 })))
  }
}

const consumers: Readonly<Record<string, Consumer>> = {
  ConsumeStream: grpc(async (client, request) => (await client.consumeStream(request).toArray()).length),
  Consume: grpc(
    (client, request) => new Promise(resolve => client.consume(request, error => resolve(error ? 0 : 1))),
  ),
  'HTTP pages': port =>
    sumOf(async partition => {
      const response = await fetch(`http://127.0.0.1:${port}/streams/s/records?partition=${partition}`)
      return (await response.text()).split('"offset"').length - 1
    }),
  async 'server-sent events'(port) {
    const headers = { accept: 'text/event-stream' }
    const { body } = await fetch(`http://127.0.0.1:${port}/streams/s/records`, { headers })
    let bytes = 0
    for await (const { length } of body!) {
      bytes += length
      if (bytes >= partitions * value.length) break
    }
    return Math.floor(bytes / value.length)
  },
  Kafka: (port, t) =>
    sumOf(async partition => {
      const socket = connect(port, '127.0.0.1')
      t.after(() => socket.destroy())
      return (await fetchFrom(new RawKafkaClient(socket), 's', 0, { partition })).records.length
    }),
}

describe('a backlog of twice the memory for calls', () => {
  for (const [name, consume] of Object.entries(consumers))
    it(`is read through ${name}`, async t => {
      const node = await startServer(30_000, { connectionBytesMax: hardBytes, allBytesMax: hardBytes })
      t.after(() => node.close())
      const { streams } = node.service
      await streams.create({
        name: 's',
        partitions,
        retentionMs: null,
        retentionBytes: null,
        ifMissing: false,
      })
      const [record] = encodeBatch([{ key: null, value, headers: [], type: 0 }])
      const stored = [keepRecord(record!, recordStamp(1, 3))]
      const range = { start: 0, visibleEnd: 1, stable: 1, end: 1, next: 1 }
      const arrival = deferred<void>()
      let reads = 0
      streams.rangeOf = async () => range
      streams.read = async (_, from) => {
        reads++
        await arrival.promise
        return { ...range, stored: Slices.of(stored.slice(from)), offsets: null, lagMs: 0 }
      }
      const consumed = consume(node.port, t)
      await until('reads wait', async () => reads === partitions || (await node.counters()).calls_waited! > 0)
      assert.ok(reads < partitions)
      arrival.resolve()
      assert.equal(await consumed, partitions)
      assert.deepEqual([node.rejections, node.unexpected], [[], []])
    })
})
