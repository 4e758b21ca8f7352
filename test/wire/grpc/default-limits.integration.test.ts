import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import { CommandClient } from '../../../src/base/api/command-service.ts'
import { RemoteError } from '../../../src/base/errors.ts'
import { CommandRequest, type CommandResponse, type Nested } from '../../../src/base/gen/clusterpb/cluster.ts'
import { statusOf } from '../../../src/base/net/grpc/status.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'

describe('a gRPC client with the default limit of 4 MiB', () => {
  let cluster: SharedCluster
  let node: InstanceType<typeof CommandClient>
  before(async () => {
    cluster = await sharedCluster({ nodes: 1 })
    node = new CommandClient(cluster.addresses[0]!, credentials.createInsecure())
  })
  after(() => {
    node?.close()
  })

  const run = (command: string, key: string | Buffer, ...words: (string | number | Buffer)[]) =>
    new Promise<CommandResponse>((resolve, reject) => {
      const args = words.map(word => (Buffer.isBuffer(word) ? word : Buffer.from(String(word))))
      node.runCommand(CommandRequest.fromPartial({ command, key: String(key), args }), (error, response) =>
        error === null ? resolve(response) : reject(error),
      )
    })
  const value = 'x'.repeat(700_000)

  /** Follows the cursor to its end, and returns the number of items. */
  async function countPages(page: (cursor: Buffer) => Promise<CommandResponse>): Promise<number> {
    let count = 0
    let cursor: Buffer = Buffer.from('0')
    do {
      const reply = await page(cursor)
      assert.ok(reply.response?.$case === 'list')
      count += reply.response.value.list.length
      cursor = reply.cursor!
    } while (String(cursor) !== '0')
    return count
  }

  it('reads every page of HSCAN and SCAN', async () => {
    for (let i = 0; i < 8; i++) await run('HSET', 'hash', i, i === 4 ? value.repeat(5) : value)
    assert.equal(await countPages(cursor => run('HSCAN', 'hash', cursor)), 8)
    const pairs = Array.from({ length: 6_000 }, (_, i) => [`k${i}`.padEnd(1_000, '.'), ''])
    await run('MSET', 'other', '', ...pairs.flat())
    assert.equal(await countPages(cursor => run('SCAN', cursor, 'MATCH', 'k*', 'COUNT', 10_000)), 6_000)
  })

  it('reads every page of GEO.WITHIN', async () => {
    for (let from = 0; from < 6_000; from += 500)
      await Promise.all(
        Array.from({ length: 500 }, (_, i) =>
          run('GEO.SAVE', 'fleet', `${from + i}`.padEnd(1_000, '.'), 50, 8),
        ),
      )
    assert.equal(await countPages(at => run('GEO.WITHIN', 'fleet', 'BOX', 49, 7, 52, 9, 'CURSOR', at)), 6_000)
  })

  it('gets every entry of streams in several shards once', async () => {
    const keys = ['a', 'b', 'c', 'd']
    for (const key of keys) {
      await run('XGROUP', 'CREATE', key, 'g', 0, 'MKSTREAM')
      for (let i = 0; i < (key === 'a' ? 7 : 2); i++) await run('XADD', key, '*', 'f', value)
    }
    const itemsOf = ({ response }: CommandResponse): Nested[] =>
      response?.$case === 'nested' ? response.value.items : []
    const countOf = (reply: CommandResponse) => itemsOf(reply).flatMap(each => each.items).length
    assert.ok(countOf(await run('XREAD', 'STREAMS', ...keys, 0, 0, 0, 0)) > 0)
    const deliver = () => run('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', ...keys, '>', '>', '>', '>')
    let delivered = 0
    for (let reply = await deliver(); countOf(reply) > 0; reply = await deliver()) delivered += countOf(reply)
    assert.equal(delivered, 13)
    assert.ok(itemsOf(await run('XAUTOCLAIM', 'a', 'g', 'other', 0, 0))[1]!.items.length > 0)
  })
})

describe('the trailers of an error', () => {
  it('stay below 8 KiB, whatever the text', () => {
    for (const letter of ['z', ' ', 'ж', '語', '😀'])
      for (const code of ['SCRIPT_ERROR', 'OFFSET_OUT_OF_RANGE'] as const) {
        const { details, metadata } = statusOf(
          new RemoteError(code, `ERR bad: ${letter.repeat(5_000)}`, null),
        )
        const bytes = encodeURI(details).length + Object.values(metadata.toHttp2Headers()).join().length
        assert.ok(
          details.startsWith(`ERR bad: ${letter.repeat(200)}`) && bytes < 7_500,
          `${letter}: ${bytes}`,
        )
      }
  })
})
