/** A pipeline whose first replies were small starts hundreds of reads, whose replies together exceed the limit of its connection. */
import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { after, before, it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import { ClusterNodeClient, CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'

const [valueBytes, keyCount, readCount] = [500_000, 50, 500]
const tags = { 'many shards': '', 'one shard': '{tag}' }
const keysOf = (prefix: string) => Array.from({ length: readCount }, (_, i) => `${prefix}${i % keyCount}`)
let cluster: Cluster
let port: number

before(async () => {
  const settings = { memory: '512MiB', redis_unordered_pipelines: 'true' }
  cluster = await startCluster({ nodes: 1, shardCount: 32, settings })
  port = Number(cluster.addresses[0]!.split(':')[1])
  const writer = await RedisConnection.open(port)
  for (const tag of Object.values(tags))
    for (const key of new Set(keysOf(`${tag}large`)))
      assert.equal(await writer.call(['SET', key, 'x'.repeat(valueBytes)]), 'OK')
  writer.close()
})
after(() => cluster.stop())

for (const [name, tag] of Object.entries(tags)) {
  it(`a Redis client that reads gets every reply from ${name}`, async t => {
    const socket = connect(port, '127.0.0.1')
    t.after(() => socket.destroy())
    const chunks = socket[Symbol.asyncIterator]()
    const exchange = async (prefix: string, replyBytes: number) => {
      socket.write(
        keysOf(prefix)
          .map(key => `GET ${key}\r\n`)
          .join(''),
      )
      for (let left = readCount * replyBytes; left > 0; ) {
        const { done, value } = await chunks.next()
        assert.ok(!done, 'the connection was closed')
        left -= value.length
      }
    }
    for (let i = 0; i < 6; i++) await exchange(`${tag}missing`, '$-1\r\n'.length)
    await exchange(`${tag}large`, `$${valueBytes}\r\n\r\n`.length + valueBytes)
  })

  it(`a StreamCommand that reads gets every reply from ${name}`, async t => {
    const client = new ClusterNodeClient(cluster.addresses[0]!, credentials.createInsecure())
    t.after(() => client.close())
    const stream = client.streamCommand()
    const keys = [...keysOf(`${tag}missing`), ...keysOf(`${tag}missing`), ...keysOf(`${tag}large`)]
    for (const key of keys) stream.write(CommandRequest.fromPartial({ command: 'GET', key }))
    stream.end()
    let count = 0
    for await (const { response } of stream) if (response?.value.length === valueBytes) count++
    assert.equal(count, readCount)
  })
}
