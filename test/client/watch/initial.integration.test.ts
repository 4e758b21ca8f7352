/** Ordered lists, and watches that start with the existing keys, through each protocol. */
import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { Redis } from 'ioredis'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { until } from '../../wire/grpc/harness.ts'

const numbered = (prefix: string, length: number) => Array.from({ length }, (_, i) => `${prefix}${1_000 + i}`)

async function all<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const found: Item[] = []
  for await (const item of items) found.push(item)
  return found
}

describe('the keys of a prefix', () => {
  let cluster: Cluster
  let client: Client
  const names = numbered('n:', 1_200)
  const fill = (keys: readonly string[], by = client) =>
    by.run('MSET', ...keys.flatMap(key => [key, `of ${key}`]))

  before(async () => {
    cluster = await startCluster({ nodes: 3 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
    await fill(names)
    await client.set('t:text', '', { pxAt: 9e12 })
    await client.hset('t:hash', { field: 1 })
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })

  it('are listed in order by the client, in both directions', async () => {
    const listed = await all(client.list({ prefix: 'n:' }))
    assert.deepEqual(
      listed.map(({ key, value }) => [key, value]),
      names.map(key => [key, `of ${key}`]),
    )
    const last = await all(client.list({ prefix: 'n:', to: names[1_100]!, reverse: true, limit: 1_050 }))
    assert.deepEqual(
      last.map(({ key }) => key),
      names.slice(50, 1_100).reverse(),
    )
    const { revision } = (await client.getrev('t:text'))!
    const {
      keys: [hash, text],
      cursor,
    } = await client.listPage({ prefix: 't:' })
    assert.deepEqual(text, { key: 't:text', value: '', type: 'string', revision, expiresAtMs: 9e12 })
    assert.deepEqual([hash!.type, hash!.value, hash!.expiresAtMs, cursor], ['hash', null, null, null])
  })

  it('are listed over HTTP and the Redis protocol', async t => {
    const [hash, text] = (await client.listPage({ prefix: 't:' })).keys
    const get = async (query: string) =>
      (await (await fetch(`http://${cluster.addresses[1]}/keys?${query}`)).json()) as Record<string, unknown>
    const first = await get('prefix=t:&limit=1&reverse')
    assert.deepEqual(first.reply, [
      { key: 't:text', value: '', type: 'string', revision: text!.revision, expires_at_ms: 9e12 },
    ])
    const second = await get(`prefix=t:&reverse&cursor=${first.cursor}`)
    assert.deepEqual(
      [second.reply, second.cursor],
      [[{ key: 't:hash', type: 'hash', revision: hash!.revision }], '0'],
    )
    const redis = new Redis(`redis://${cluster.addresses[2]}`)
    t.after(() => redis.disconnect())
    assert.deepEqual(await redis.call('KEY.LIST', 'PREFIX', 't:'), [
      '0',
      [
        ['t:hash', null, 'hash', hash!.revision, -1],
        ['t:text', '', 'string', text!.revision, 9e12],
      ],
    ])
    await assert.rejects(redis.multi().call('KEY.LIST').exec(), /EXECABORT/)
  })

  it('start a watch of one key, whose later values may have any size', async () => {
    const large = 'x'.repeat(5 * 2 ** 20)
    await client.mset({ big: 'small', bigger: 'other' })
    const plain = client.watch({ key: 'big' })
    await plain.ready()
    const events: unknown[] = []
    for await (const event of client.watch({ key: 'big', initial: true })) {
      events.push('value' in event ? [event.kind, event.value?.length] : event.kind)
      if (event.kind === 'loaded') await client.set('big', large)
      if (event.kind === 'set') break
    }
    assert.deepEqual(events, ['loading', ['existing', 5], 'loaded', ['set', large.length]])
    for await (const { value, isValueOmitted } of plain) {
      assert.deepEqual([value, isValueOmitted], [null, true])
      break
    }
    await client.del('big')
  })

  it('start an event stream, which resumes without loading them again', async () => {
    const read = async (headers: Record<string, string>, end: RegExp) => {
      const response = await fetch(`http://${cluster.addresses[0]}/watch?prefix=t:&initial`, { headers })
      let text = ''
      for await (const chunk of response.body!) {
        text += Buffer.from(chunk).toString()
        if (end.test(text)) break
      }
      return text
    }
    const text = await read({ 'last-event-id': 'load' }, /id: \d.*\n/)
    assert.match(text, /event: loading\n.*"kind":"existing","key":"t:hash".*"key":"t:text".*event: loaded\n/s)
    await client.hset('t:hash', { field: 2 })
    assert.doesNotMatch(await read({ 'last-event-id': /id: (\d.*)/.exec(text)![1]! }, /"kind":"set"/), /load/)
  })

  it('fill a map that stays current through an expiry, a flush and the loss of each node', async t => {
    const other = await connect({ addresses: cluster.addresses, timeout: 20_000, database: 3 })
    t.after(() => other.destroy())
    for (const by of [other, client]) {
      // A shard does not report the keys of a flush if they are this many.
      await fill(numbered('m:', by === other ? 300 : 2_400), by)
      const seen = new Map<string, string | undefined>()
      const map = await by.watchMap({ prefix: 'm:', onChange: (key, value) => seen.set(key, value) })
      assert.equal(map.size, by === other ? 300 : 2_400)
      await by.set('m:1000', 'brief', { px: 1 })
      await until('the key has expired', () => seen.has('m:1000') && !map.has('m:1000'))
      await by.run('FLUSHDB')
      await by.set('m:new', '')
      await until('the flush has arrived', () => isDeepStrictEqual([...map], [['m:new', '']]))
      assert.deepEqual([seen.has('m:1299'), seen.get('m:1299')], [true, undefined])
      for (const node of by === other ? [] : cluster.nodes) {
        await node.stop()
        await by.set('m:new', node.address)
        await until('the write has arrived', () => map.get('m:new') === node.address)
        await node.start()
      }
      map.close()
      await map.closed
    }
  })
})
