import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { commands } from '../../src/client/commands/table.ts'
import type { Client, GeoArea } from '../../src/client/entry.ts'
import type { Cluster } from '../../src/testing.ts'
import { eventually } from '../support/cluster-harness.ts'
import { errorOf } from './fake-nodes.ts'
import { connect, startCluster } from './setup.ts'

let cluster: Cluster
let client: Client
/** Commands that were called in this file. */
const called = new Set<string>()

before(async () => {
  cluster = await startCluster({ nodes: 1 })
  client = await connect(cluster.addresses)
  for (const name of Object.keys(commands)) {
    const method = client[name as 'get']
    Object.defineProperty(client, name, {
      value: (...args: ['k']) => {
        called.add(name)
        return method.apply(client, args)
      },
    })
  }
})
after(async () => {
  await client?.close()
  await cluster?.stop()
})

describe("the client's commands", () => {
  it('save geo objects, and find them by area and distance', async () => {
    const { geo } = client
    const depot = { latitude: 33.46, longitude: -112.26 }
    await geo.save('fleet', 'truck7', { latitude: 33.5, longitude: -112.2 })
    await geo.save('fleet', '007', { latitude: -0, longitude: 180 }, { ex: '5m' })
    assert.deepEqual(await geo.get('fleet', 'truck7'), { latitude: 33.5, longitude: -112.2 })
    assert.deepEqual([await geo.get('fleet', 'none'), await geo.count('fleet')], [null, 2])
    const found = async (area: GeoArea) => {
      const ids: string[] = []
      for await (const { id } of geo.within('fleet', area)) ids.push(id)
      return ids.sort()
    }
    assert.deepEqual(await found({ circle: { ...depot, meters: 10_000 } }), ['truck7'])
    assert.deepEqual(await found({ box: { south: 0, west: 170, north: 0, east: -170 } }), ['007'])
    assert.deepEqual(await found({ box: { south: -90, west: -180, north: 90, east: 180 } }), [
      '007',
      'truck7',
    ])
    const corners = [depot, { latitude: 34, longitude: -112.26 }, { latitude: 33.46, longitude: -112 }]
    assert.deepEqual(await found({ polygon: corners }), ['truck7'])
    const [near, ...others] = await geo.nearest('fleet', depot, { within: 10_000 })
    assert.deepEqual([near!.id, Math.round(near!.meters), others], ['truck7', 7_126, []])
    assert.deepEqual([await geo.delete('fleet', 'truck7', 'none'), await geo.drop('fleet')], [1, 1])
    await client.atomic([
      ['GEO.SAVE', 'fleet', '{t1}', '1', '2'],
      ['SET', '{t1}driver', 'Ada'],
    ])
    assert.deepEqual(await geo.get('fleet', '{t1}'), { latitude: 1, longitude: 2 })
    await geo.drop('fleet')
  })

  it('create fences, whose events form an ordinary stream', async () => {
    const { geo } = client
    const inside = { latitude: 1, longitude: 1 }
    const circle = { latitude: 1, longitude: 1, meters: 1_000 }
    const depot = { area: { circle }, stream: 'depot-events', initial: true }
    await geo.save('vans', 'there', inside)
    await geo.createFence('vans', 'depot', depot)
    await geo.createFence('vans', 'depot', depot)
    await assert.rejects(geo.createFence('vans', 'depot', { ...depot, detect: ['exit'] }), {
      code: 'FENCE_EXISTS',
    })
    for (let i = 0; i < 20; i++) await geo.save('vans', `van${i}`, inside)
    for (let i = 0; i < 20; i++) await geo.save('vans', `van${i}`, { ...inside, longitude: 1 + i / 10 })
    const events = new Map<string, string[]>()
    for await (const { key, value } of client.consume('depot-events')) {
      const { fence, event, id, at } = JSON.parse(value)
      assert.deepEqual([fence, id, Math.abs(at - Date.now()) < 60_000], ['depot', key, true])
      events.set(id, [...(events.get(id) ?? []), event])
    }
    assert.deepEqual(
      [events.size, events.get('there'), events.get('van0'), events.get('van7')],
      [21, ['enter'], ['enter', 'inside'], ['enter', 'exit']],
    )
    assert.deepEqual(await geo.fences('vans'), [
      { name: 'depot', area: { circle }, stream: 'depot-events', detect: ['enter', 'exit', 'inside'] },
    ])
    assert.deepEqual(await client.run('GEO.FENCE.NAMESPACES'), ['vans'])
    const rejected = await errorOf(client.streams.delete('depot-events'))
    assert.match(rejected.message, /fence depot writes to depot-events/)
    assert.deepEqual(
      [await geo.deleteFence('vans', 'depot'), await geo.deleteFence('vans', 'depot')],
      [true, false],
    )
    await client.streams.delete('depot-events')
    assert.equal(await geo.drop('vans'), 21)
  })

  it('watch objects move through an area', async () => {
    const { geo } = client
    const pointAt = (longitude: number) => ({ latitude: 0, longitude })
    await geo.save('cabs', 'cab', pointAt(9))
    const circle = { ...pointAt(0), meters: 200_000 }
    const watch = geo.watch('cabs', { area: { circle } })
    await watch.ready()
    for (const longitude of [0, 1, 5, 1]) await geo.save('cabs', 'cab', pointAt(longitude))
    await geo.save('vans', 'cab', pointAt(0))
    await geo.delete('cabs', 'cab')
    const seen: string[] = []
    for await (const { event, id, longitude } of watch) {
      seen.push(`${event} ${id} ${longitude}`)
      if (seen.length === 5) break
    }
    assert.deepEqual(seen, ['enter cab 0', 'inside cab 1', 'exit cab 5', 'enter cab 1', 'exit cab 1'])
    await geo.drop('vans')
  })

  it('include newer commands through run, even with keys in several shards', async () => {
    const run = (line: string) => client.run(...(line.split(' ') as [string]))
    await run('SADD one a b c')
    await run('SADD two b c d')
    await run('ZADD three 5 c 1 x')
    assert.deepEqual(await run('SINTER one two'), ['b', 'c'])
    assert.equal(await run('SUNIONSTORE four one two'), 4)
    assert.equal(await run('SCARD four'), 4)
    assert.equal(await run('ZUNIONSTORE five 2 one three WEIGHTS 2 1'), 4)
    assert.equal(await run('ZSCORE five c'), '7')
    assert.deepEqual(await run('ZMPOP 2 six five MAX'), ['five', ['c', '7']])
    assert.equal(await run('SDIFFSTORE four one one'), 0)
    assert.equal(await run('EXISTS four'), 0)
    assert.equal(await run('SMOVE one two a'), 1)
    await run('DEL one two three five')
  })

  it('cover the node', async () => {
    assert.equal(await client.ping(), 'PONG')
    assert.equal(await client.ping('hello'), 'hello')
    assert.equal(await client.echo('again'), 'again')
  })

  it('cover strings', async () => {
    assert.equal(await client.get('s'), null)
    assert.equal(await client.set('s', 'väl'), true)
    assert.equal(await client.get('s'), 'väl')
    assert.equal(await client.strlen('s'), 4)
    assert.equal(await client.append('s', 'ue'), 6)
    assert.equal(await client.set('s', 'x', { nx: true }), false)
    assert.equal(await client.set('t', 'x', { xx: true }), false)
    assert.equal(await client.set('s', 'y', { ifEqual: 'välue' }), true)
    assert.equal(await client.set('s', 'z', { ifEqual: 'välue' }), false)
    assert.equal(await client.setGet('s', 'w'), 'y')
    assert.equal(await client.setGet('new', 'w', { ex: 100 }), null)
    assert.equal(await client.getdel('s'), 'w')
    assert.equal(await client.getdel('s'), null)
    assert.equal(await client.mset({ a: 1, b: 'two' }), undefined)
    await client.mset(new Map([['c', 3]]))
    assert.deepEqual(await client.mget('a', 'b', 'none', 'c'), ['1', 'two', null, '3'])
    assert.deepEqual(
      [await client.incr('a'), await client.incrby('a', 40n), await client.decr('a')],
      [2, 42, 41],
    )
    assert.equal(await client.decrby('a', 40), 1)
  })

  it('cover keys', async () => {
    await client.mset({ k1: 'v', k2: 'v', '{k1}x': 'v' })
    assert.equal(await client.exists('k1', 'k2', 'none'), 2)
    assert.equal(await client.type('k1'), 'string')
    assert.equal(await client.type('none'), 'none')
    assert.deepEqual([await client.ttl('k1'), await client.ttl('none')], [-1, -2])
    assert.equal(await client.expire('k1', 100), true)
    assert.equal(await client.expire('k1', 50, { gt: true }), false)
    assert.equal(await client.expire('none', 100), false)
    assert.ok([99, 100].includes(await client.ttl('k1')))
    assert.equal(await client.pexpire('k1', 5_000), true)
    assert.ok((await client.pttl('k1')) > 3_000)
    assert.equal(await client.persist('k1'), true)
    assert.equal(await client.persist('k1'), false)
    assert.equal(await client.expireat('k1', new Date(Date.now() + 60_000)), true)
    assert.equal(await client.pexpireat('k1', Date.now() + 60_000), true)
    assert.ok((await client.pttl('k1')) > 50_000)
    await client.set('k2', 'v', { px: 50_000 })
    await client.set('k2', 'w', { keepTtl: true })
    assert.ok((await client.pttl('k2')) > 40_000)
    await client.set('k2', 'v', { pxAt: Date.now() + 90_000 })
    assert.ok((await client.pttl('k2')) > 80_000)
    await client.set('k2', 'v', { exAt: new Date(Date.now() + 90_000) })
    assert.ok((await client.pttl('k2')) > 80_000)
    assert.equal(await client.copy('k1', '{k1}y'), true)
    assert.equal(await client.copy('k1', '{k1}y'), false)
    assert.equal(await client.copy('k1', '{k1}y', { replace: true }), true)
    assert.equal(await client.rename('{k1}y', '{k1}z'), undefined)
    assert.equal(await client.get('{k1}z'), 'v')
    assert.equal(typeof (await client.randomkey()), 'string')
    assert.ok((await client.dbsize()) >= 4)
    assert.equal(await client.del('k1', 'k2', 'none'), 2)
  })

  it('cover hashes', async () => {
    assert.equal(await client.hset('h', { name: 'Ada', __proto__x: '1' }), 2)
    assert.equal(await client.hset('h', 'name', 'Ada L'), 0)
    assert.equal(await client.hset('h', new Map([['born', 1815]])), 1)
    assert.equal(await client.hset('h', JSON.parse('{"__proto__":"p"}')), 1)
    assert.equal(await client.hget('h', 'name'), 'Ada L')
    assert.equal(await client.hget('h', 'none'), null)
    assert.deepEqual(await client.hmget('h', 'born', 'none'), ['1815', null])
    const all = await client.hgetall('h')
    assert.deepEqual(Object.entries(all).sort(), [
      ['__proto__', 'p'],
      ['__proto__x', '1'],
      ['born', '1815'],
      ['name', 'Ada L'],
    ])
    assert.equal(await client.hdel('h', '__proto__', '__proto__x', 'none'), 2)
    assert.deepEqual((await client.hkeys('h')).sort(), ['born', 'name'])
    assert.deepEqual((await client.hvals('h')).sort(), ['1815', 'Ada L'])
    assert.deepEqual(
      [await client.hlen('h'), await client.hexists('h', 'born'), await client.hexists('h', 'x')],
      [2, true, false],
    )
    assert.deepEqual(
      [await client.hsetnx('h', 'born', 'x'), await client.hsetnx('h', 'died', 1852)],
      [false, true],
    )
    assert.equal(await client.hincrby('h', 'died', -37), 1815)
    assert.equal(await client.hsetex('h', 'soon', 'gone', 100), 1)
    assert.deepEqual(await client.hgetall('none'), {})
  })

  it('cover lists', async () => {
    assert.equal(await client.rpush('l', 'b', 'c'), 2)
    assert.equal(await client.lpush('l', 'a', 'z'), 4)
    assert.deepEqual(await client.lrange('l', 0, -1), ['z', 'a', 'b', 'c'])
    assert.deepEqual(
      [await client.llen('l'), await client.lindex('l', -1), await client.lindex('l', 9)],
      [4, 'c', null],
    )
    assert.deepEqual(
      [await client.lpop('l'), await client.rpop('l'), await client.lpop('none')],
      ['z', 'c', null],
    )
    assert.equal(await client.lset('l', 0, 'A'), undefined)
    assert.deepEqual(await client.lpopCount('l', 5), ['A', 'b'])
    assert.equal(await client.rpopCount('l', 5), null)
    await client.rpush('l', 'x', 'y', 'x', 'z')
    assert.equal(await client.lrem('l', 0, 'x'), 2)
    assert.equal(await client.ltrim('l', 1, 1), undefined)
    assert.deepEqual(await client.rpopCount('l', 5), ['z'])
    assert.deepEqual(await client.lrange('none', 0, -1), [])
  })

  it('cover sets', async () => {
    assert.equal(await client.sadd('set', 'b', 'a', 'b'), 2)
    assert.deepEqual(await client.smembers('set'), ['a', 'b'])
    assert.deepEqual([await client.sismember('set', 'a'), await client.sismember('set', 'x')], [true, false])
    assert.deepEqual([await client.scard('set'), await client.srem('set', 'a', 'x')], [2, 1])
  })

  it('cover sorted sets', async () => {
    assert.equal(await client.zadd('z', { a: 1, b: 2.5, c: Number.POSITIVE_INFINITY }), 3)
    assert.equal(await client.zadd('z', new Map([['a', 5]]), { nx: true }), 0)
    assert.equal(await client.zadd('z', { a: 0 }, { gt: true, ch: true }), 0)
    assert.deepEqual([await client.zscore('z', 'b'), await client.zscore('z', 'x')], [2.5, null])
    assert.equal(await client.zscore('z', 'c'), Number.POSITIVE_INFINITY)
    assert.deepEqual(await client.zrange('z', 0, -1), ['a', 'b', 'c'])
    assert.deepEqual(await client.zrange('z', 0, 0, { rev: true }), ['c'])
    assert.deepEqual(
      await client.zrange('z', '(1', Number.POSITIVE_INFINITY, {
        by: 'score',
        limit: { offset: 0, count: 1 },
      }),
      ['b'],
    )
    await client.zadd('names', { a: 0, b: 0, c: 0 })
    assert.deepEqual(await client.zrange('names', '-', '[b', { by: 'member' }), ['a', 'b'])
    assert.deepEqual(await client.zrangeWithScores('z', 1, 2), [
      { member: 'b', score: 2.5 },
      { member: 'c', score: Number.POSITIVE_INFINITY },
    ])
    assert.deepEqual(
      [await client.zcard('z'), await client.zrank('z', 'b'), await client.zrank('z', 'x')],
      [3, 1, null],
    )
    assert.equal(await client.zincrby('z', -1.5, 'b'), 1)
    assert.equal(await client.zrem('z', 'b', 'x'), 1)
  })

  it('change and read parts of strings', async () => {
    assert.deepEqual([await client.setnx('{s}a', 'hello'), await client.setnx('{s}a', 'x')], [true, false])
    assert.equal(await client.set('{s}a', 'x', { NX: true, EX: 10 }), false)
    assert.equal(await client.setrange('{s}a', 5, ' world'), 11)
    assert.deepEqual(
      [await client.getrange('{s}a', 0, 4), await client.substr('{s}a', -5, -1)],
      ['hello', 'world'],
    )
    assert.equal(await client.getset('{s}a', 'ohmytext'), 'hello world')
    assert.equal(await client.msetnx({ '{s}b': 'mynewtext', '{s}n': 1 }), true)
    assert.deepEqual([await client.lcs('{s}a', '{s}b'), await client.lcsLen('{s}a', '{s}b')], ['mytext', 6])
    assert.deepEqual(await client.lcsIdx('{s}a', '{s}b', { minMatchLen: 4 }), {
      matches: [{ first: [4, 7], second: [5, 8], length: 4 }],
      length: 6,
    })
    assert.equal(await client.incrbyfloat('{s}n', 0.5), 1.5)
    await client.setex('{s}a', '1h', 'v')
    await client.psetex('{s}b', 3_600_000, 'w')
    assert.ok((await client.ttl('{s}a')) > 3_000 && (await client.ttl('{s}b')) > 3_000)
    assert.equal(await client.getex('{s}a', { exAt: new Date(4e12) }), 'v')
    assert.deepEqual([await client.expiretime('{s}a'), await client.pexpiretime('{s}a')], [4e9, 4e12])
    assert.equal(await client.renamenx('{s}a', '{s}b'), false)
    assert.deepEqual(
      [await client.objectEncoding('{s}a'), await client.objectEncoding('none')],
      ['embstr', null],
    )
    assert.deepEqual([await client.memoryUsage('{s}a'), await client.memoryUsage('none')], [5, null])
    assert.deepEqual((await client.keys('{s}?')).sort(), ['{s}a', '{s}b', '{s}n'])
    assert.deepEqual(
      [await client.touch('{s}a', 'none'), await client.unlink('{s}a', '{s}b', '{s}n')],
      [1, 3],
    )
  })

  it('compare and set by revision', async () => {
    const created = await client.compareAndSet('{c}k', 'a', 0)
    assert.deepEqual(await client.getrev('{c}k'), { value: 'a', revision: created })
    assert.deepEqual([await client.keyRevision('{c}k'), await client.getrev('none')], [created, null])
    assert.equal(await client.compareAndSet('{c}k', 'b', 0), null)
    // Another key of the shard changes, so a read reports a later revision than the key's own.
    await client.set('{c}other', 'x')
    const read = await client.execute('GET', '{c}k')
    assert.ok(read.revision > created!)
    assert.equal(await client.set('{c}k', 'b', { ifRevision: read.revision }), false)
    const changed = await client.compareAndSet('{c}k', 'b', read.revision, { ex: '1h' })
    assert.deepEqual(await client.getrev('{c}k'), { value: 'b', revision: changed })
    assert.ok((await client.ttl('{c}k')) > 0)
    for (const wrong of [created!, read.revision, changed! + 1_000])
      assert.equal(await client.compareAndSet('{c}k', 'c', wrong), null)
    assert.equal(await client.delex('{c}k', { ifRevision: created! }), false)
    assert.equal(await client.delex('{c}k', { IFREV: changed! }), true)
    assert.equal(await client.compareAndSet('{c}k', 'c', changed!), null)
    await assert.rejects(client.compareAndSet('{c}k', 'c', undefined as never), TypeError)
  })

  it('lose no update when compareAndSet calls race', async () => {
    await client.set('{c}n', 0)
    const increment = async () => {
      for (;;) {
        await client.set('{c}other', 'x')
        const { value, revision } = await client.execute('GET', '{c}n')
        if ((await client.compareAndSet('{c}n', Number(value) + 1, revision)) !== null) return
      }
    }
    await Promise.all(Array.from({ length: 8 }, increment))
    assert.equal(await client.get('{c}n'), '8')
  })

  it('return a rank with its score', async () => {
    await client.zadd('ranked', { a: 1.5, b: 2 })
    assert.deepEqual(await client.zrevrankWithScore('ranked', 'a'), { rank: 1, score: 1.5 })
    assert.equal(await client.zrankWithScore('ranked', 'none'), null)
  })

  it('expire the fields of a hash', async () => {
    const at = new Date(9_999_999_999_000)
    assert.equal(await client.hsetexFields('he', { a: 1, b: 2, c: 3 }, { fnx: true, ex: '1h' }), true)
    assert.deepEqual(await client.hexpire('he', '2h', ['a', 'none'], { gt: true }), [1, -2])
    assert.deepEqual(await client.hpexpire('he', 1_000, ['a'], { nx: true }), [0])
    assert.ok((await client.httl('he', ['a']))[0]! > 3_600 && (await client.hpttl('he', ['b']))[0]! > 3_600)
    assert.deepEqual(
      [await client.hexpireat('he', at, ['a']), await client.hpexpireat('he', 1, ['b'])],
      [[1], [2]],
    )
    assert.deepEqual(await client.hexpiretime('he', ['a', 'b']), [9_999_999_999, -2])
    assert.deepEqual(await client.hpersist('he', ['a', 'a']), [1, -1])
    assert.deepEqual(await client.hgetex('he', ['c', 'b'], { pxAt: at }), ['3', null])
    assert.deepEqual(await client.hpexpiretime('he', ['a', 'c']), [-1, at.getTime()])
    assert.deepEqual(await client.hgetdel('he', ['a', 'c', 'a']), ['1', '3', null])
    assert.equal(await client.type('he'), 'none')
  })

  it('pick random fields and members, with or without a count', async () => {
    await client.hmset('rh1', { f: 1 })
    assert.deepEqual(
      [await client.hincrbyfloat('rh1', 'f', '0.25'), await client.hstrlen('rh1', 'f')],
      [1.25, 4],
    )
    assert.deepEqual([await client.hrandfield('rh1'), await client.hrandfield('rh1', -2)], ['f', ['f', 'f']])
    assert.deepEqual(await client.hrandfieldWithValues('rh1', 1), [['f', '1.25']])
    await client.sadd('rs1', 'm')
    assert.deepEqual([await client.srandmember('rs1'), await client.srandmember('rs1', 2)], ['m', ['m']])
    assert.deepEqual([await client.spop('rs1', 2), await client.spop('rs1')], [['m'], null])
    await client.zadd('rz1', { m: 2 }, { NX: true, CH: true })
    assert.deepEqual([await client.zrandmember('rz1'), await client.zrandmember('rz1', 2)], ['m', ['m']])
    assert.deepEqual(await client.zrandmemberWithScores('rz1', 1), [{ member: 'm', score: 2 }])
  })

  it('pop several elements, and move, find and sort elements', async () => {
    await client.rpush('{l}a', 1, 2, 3, 4, 5, 6)
    const popped: string[] | null = await client.lpop('{l}a', 2)
    assert.deepEqual(popped, ['1', '2'])
    const piped: [string[] | null, string | null] = await client.pipeline().rpop('{l}a', 1).rpop('{l}a').run()
    assert.deepEqual(piped, [['6'], '5'])
    assert.deepEqual([await client.lpushx('{l}a', 4), await client.rpushx('none', 1)], [3, 0])
    assert.equal(await client.linsert('{l}a', 'AFTER', 3, 10), 4)
    assert.deepEqual([await client.lpos('{l}a', 4, { rank: 2 }), await client.lpos('{l}a', 9)], [3, null])
    assert.deepEqual(await client.lposCount('{l}a', 4, 0), [0, 3])
    assert.deepEqual(await client.sort('{l}a', { desc: true, limit: { offset: 0, count: 2 } }), ['10', '4'])
    assert.deepEqual(await client.sortRo('{l}a', { get: ['#', '{l}x*'], limit: { offset: 0, count: 1 } }), [
      '3',
      null,
    ])
    assert.equal(await client.sortStore('{l}a', '{l}b', { get: [] }), 4)
    assert.deepEqual(
      [await client.lmove('{l}b', '{l}c', 'LEFT', 'RIGHT'), await client.rpoplpush('{l}b', '{l}c')],
      ['3', '10'],
    )
    assert.deepEqual(await client.lmpop(['none', '{l}c'], 'LEFT', { count: 5 }), {
      key: '{l}c',
      elements: ['10', '3'],
    })
    assert.equal(await client.lmpop(['{l}c'], 'LEFT'), null)
  })

  it('combine sets', async () => {
    await client.pipeline().sadd('{t}a', 1, 2, 3).sadd('tb', 2, 3, 4).run()
    const both = ['{t}a', 'tb']
    assert.deepEqual(await client.smismember('tb', 1, 2), [false, true])
    assert.deepEqual([await client.sinter(...both), await client.sdiff(...both)], [['2', '3'], ['1']])
    assert.deepEqual((await client.sunion(...both)).sort(), ['1', '2', '3', '4'])
    assert.equal(await client.sintercard(both, { limit: 1 }), 1)
    assert.equal(await client.sinterstore('tc', ...both), 2)
    assert.equal(await client.sunionstore('tc', ...both), 4)
    assert.equal(await client.sdiffstore('tc', ...both), 1)
    assert.equal(await client.smove('{t}a', '{t}d', 1), true)
  })

  it('read, combine and trim ranges of sorted sets', async () => {
    const [a, b, c] = ['a', 'b', 'c'].map((member, i) => ({ member, score: i + 1 }))
    await client.pipeline().zadd('za', { a: 1, b: 2, c: 3 }).zadd('zb', { b: 0, c: 0, d: 0 }).run()
    assert.deepEqual([await client.zmscore('za', 'a', 'x'), await client.zrevrank('za', 'a')], [[1, null], 2])
    assert.deepEqual(
      [await client.zcount('za', '(1', Infinity), await client.zlexcount('zb', '[c', '+')],
      [2, 2],
    )
    assert.deepEqual(
      [await client.zrevrange('za', 0, 0), await client.zrevrangeWithScores('za', 0, 0)],
      [['c'], [c]],
    )
    assert.deepEqual(await client.zrangebyscore('za', -Infinity, 9, { limit: { offset: 1, count: 1 } }), [
      'b',
    ])
    assert.deepEqual(await client.zrangebyscoreWithScores('za', 1, 2), [a, b])
    assert.deepEqual(await client.zrevrangebyscore('za', 2, 1), ['b', 'a'])
    assert.deepEqual(await client.zrevrangebyscoreWithScores('za', 2, 1), [b, a])
    assert.deepEqual(await client.zrangebylex('zb', '-', '[c'), ['b', 'c'])
    assert.deepEqual(await client.zrevrangebylex('zb', '[c', '-'), ['c', 'b'])
    const both = ['za', 'zb']
    assert.deepEqual(await client.zunion(both, { aggregate: 'MIN' }), ['b', 'c', 'd', 'a'])
    assert.deepEqual(await client.zunionWithScores(both), [{ member: 'd', score: 0 }, a, b, c])
    assert.deepEqual(await client.zinter(both, { weights: [-1, 1] }), ['c', 'b'])
    assert.deepEqual([await client.zinterWithScores(both), await client.zintercard(both)], [[b, c], 2])
    assert.deepEqual([await client.zdiff(both), await client.zdiffWithScores(both)], [['a'], [a]])
    assert.equal(await client.zinterstore('zc', both), 2)
    assert.equal(await client.zdiffstore('zc', both), 1)
    assert.equal(await client.zrangestore('zc', 'za', 1, 2, { by: 'score' }), 2)
    assert.equal(await client.zunionstore('zc', both), 4)
    assert.deepEqual(
      [await client.zremrangebyrank('zc', 0, 0), await client.zremrangebyscore('zc', 1, 2)],
      [1, 2],
    )
    assert.equal(await client.zremrangebylex('zb', '-', '+'), 3)
    assert.deepEqual([await client.zpopmin('za'), await client.zpopmax('za', 1)], [a, [c]])
    assert.deepEqual(await client.zmpop(['zb', 'za'], 'MIN'), { key: 'za', members: [b] })
    assert.deepEqual([await client.zpopmin('za'), await client.zmpop(['za'], 'MAX')], [null, null])
  })

  it('work on bitmaps and HyperLogLogs', async () => {
    assert.deepEqual([await client.setbit('ba', 9, 1), await client.getbit('ba', 9)], [0, 1])
    assert.deepEqual([await client.bitcount('ba'), await client.bitcount('ba', 0, 8, 'BIT')], [1, 0])
    assert.deepEqual([await client.bitpos('ba', 1), await client.bitop('NOT', 'bb', 'ba')], [9, 2])
    const changed = await client.bitfield('ba', [
      ['SET', 'u8', 0, 255],
      ['OVERFLOW', 'FAIL'],
      ['INCRBY', 'u8', 0, 1],
    ])
    assert.deepEqual([changed, await client.bitfieldRo('ba', [['GET', 'u8', '#1']])], [[0, null], [64]])
    await assert.rejects(client.bitfieldRo('ba', [['GET', 'u63', 0]]), RangeError)
    assert.deepEqual([await client.pfadd('pa', 1, 2), await client.pfadd('pa', 1)], [true, false])
    await client.pfmerge('pb', 'pa')
    assert.equal(await client.pfcount('pb'), 2)
  })

  it('search the positions in a sorted set', async () => {
    const palermo = { member: 'Palermo', longitude: 13.361389, latitude: 38.115556 }
    assert.equal(
      await client.geoadd('g', [palermo, { member: 'Catania', longitude: 15.087269, latitude: 37.502669 }]),
      2,
    )
    assert.equal(await client.geodist('g', 'Palermo', 'Catania', 'KM'), 166.2742)
    assert.deepEqual(await client.geohash('g', 'Palermo', 'none'), ['sqc8b49rny0', null])
    const [position, missing] = await client.geopos('g', 'Palermo', 'none')
    assert.deepEqual(
      [position!.longitude.toFixed(4), position!.latitude.toFixed(4), missing],
      ['13.3614', '38.1156', null],
    )
    const detailed = [{ member: 'Palermo', distance: 0, hash: 3479099956230698, ...position }]
    const box = { width: 400, height: 400, unit: 'KM' } as const
    assert.deepEqual(await client.geosearch('g', { longitude: 15, latitude: 37 }, box, { asc: true }), [
      'Catania',
      'Palermo',
    ])
    assert.deepEqual(
      await client.geosearchWithDetails('g', { member: 'Palermo' }, { radius: 1, unit: 'M' }),
      detailed,
    )
    assert.equal(await client.geosearchstore('g2', 'g', { member: 'Palermo' }, box), 2)
    assert.equal(await client.geosearchstoreDist('g2', 'g', { member: 'Palermo' }, box, { count: 1 }), 1)
    assert.equal(await client.zscore('g2', 'Palermo'), 0)
    const near = ['g', position!.longitude, position!.latitude, 1, 'KM'] as const
    const beside = ['g', 'Palermo', 1, 'KM'] as const
    for (const found of [
      client.georadius(...near),
      client.georadiusRo(...near),
      client.georadiusbymember(...beside),
      client.georadiusbymemberRo(...beside),
    ])
      assert.deepEqual(await found, ['Palermo'])
    for (const found of [
      client.georadiusWithDetails(...near),
      client.georadiusRoWithDetails(...near),
      client.georadiusbymemberWithDetails(...beside),
      client.georadiusbymemberRoWithDetails(...beside),
    ])
      assert.deepEqual(await found, detailed)
    for (const stored of [
      client.georadiusStore(...near, 'g3'),
      client.georadiusStoreDist(...near, 'g4'),
      client.georadiusbymemberStore(...beside, 'g5'),
      client.georadiusbymemberStoreDist(...beside, 'g6'),
    ])
      assert.equal(await stored, 1)
  })

  it('delete all keys', async () => {
    await client.flushall()
    await client.set('one', 1)
    await client.flushdb({ sync: true })
    assert.equal(await client.dbsize(), 0)
  })

  it('work on stream keys and their consumer groups', async () => {
    const entry = (n: number) => ({ id: `${n}-0`, fields: { n: `${n}` } })
    assert.equal(await client.xadd('x', '*', { n: 0 }, { noMkStream: true }), null)
    await client.xgroupCreate('x', 'g', '$', { mkStream: true })
    for (let n = 1; n <= 6; n++) assert.equal(await client.xadd('x', `${n}`, { n }, { maxLen: 5 }), `${n}-0`)
    assert.deepEqual(
      [await client.xtrim('x', { minId: '3' }), await client.xdel('x', '6'), await client.xlen('x')],
      [1, 1, 3],
    )
    await client.xsetid('x', '9')
    assert.deepEqual(await client.xrange('x', '-', '+', { count: 1 }), [entry(3)])
    assert.deepEqual(await client.xrevrange('x', '+', '(3'), [entry(5), entry(4)])
    assert.deepEqual(await client.xread({ x: '4', missing: '0' }), [{ key: 'x', entries: [entry(5)] }])
    assert.deepEqual(await client.xread({ x: '$' }, { block: 20 }), [])
    assert.deepEqual(await client.xread({ missing: '+' }, { block: 20 }), [])
    assert.deepEqual(await client.xreadgroup('g', 'a', { x: '>' }, { count: 2 }), [
      { key: 'x', entries: [entry(3), entry(4)] },
    ])
    assert.deepEqual(await client.xpending('x', 'g'), {
      pending: 2,
      firstId: '3-0',
      lastId: '4-0',
      consumers: [{ name: 'a', pending: 2 }],
    })
    assert.deepEqual(await client.xclaim('x', 'g', 'b', 0, '3'), [entry(3)])
    const [pending] = await client.xpendingRange('x', 'g', '-', '+', 9, { consumer: 'b', idle: 0 })
    assert.deepEqual({ ...pending, idleMs: 0 }, { id: '3-0', consumer: 'b', idleMs: 0, deliveries: 2 })
    assert.deepEqual(await client.xautoclaim('x', 'g', 'b', 0, '0', { count: 1 }), {
      nextId: '4-0',
      entries: [entry(3)],
      deletedIds: [],
    })
    assert.deepEqual(
      [await client.xack('x', 'g', '3'), await client.xgroupDelconsumer('x', 'g', 'a')],
      [1, 1],
    )
    assert.deepEqual(
      (await client.xinfoConsumers('x', 'g')).map(({ name, pending }) => [name, pending]),
      [['b', 0]],
    )
    await client.xgroupSetid('x', 'g', '$')
    assert.deepEqual(await client.xinfoGroups('x'), [
      { name: 'g', consumers: 1, pending: 0, lastDeliveredId: '9-0', lag: 0 },
    ])
    assert.equal(await client.xgroupDestroy('x', 'g'), true)
    assert.deepEqual(await client.xinfoStream('x'), {
      length: 3,
      lastGeneratedId: '9-0',
      maxDeletedId: '6-0',
      entriesAdded: 6,
      groups: 0,
      firstEntry: entry(3),
      lastEntry: entry(5),
    })
  })

  it('run scripts', async () => {
    const script = "return {redis.call('strlen', KEYS[1]), ARGV[1], {ok = 'fine'}}"
    const sha = await client.scriptLoad(script)
    const expected = [0, 'é', 'fine']
    assert.deepEqual(await client.eval(script, ['scripted'], ['é']), expected)
    assert.deepEqual(await client.evalRo(script, ['scripted'], ['é']), expected)
    assert.deepEqual(await client.evalsha(sha, ['scripted'], ['é']), expected)
    assert.deepEqual(await client.evalshaRo(sha, ['scripted'], ['é']), expected)
    assert.equal(await client.eval("return redis.call('incrby', 'undeclared', 5)"), 5)
    await assert.rejects(client.eval("return redis.error_reply('MY café')"), {
      code: 'SCRIPT_ERROR',
      message: /MY café/,
    })
    assert.deepEqual(await client.scriptExists(sha, 'other'), [true, false])
    await assert.rejects(client.scriptKill(), /NOTBUSY/)
    await client.scriptFlush()
    await assert.rejects(client.evalsha(sha), { code: 'NO_SCRIPT' })
  })

  it('kill a script, which then changes nothing', async () => {
    const patient = client.with({ timeout: 60_000 })
    const killed = errorOf(patient.eval("redis.call('set', KEYS[1], 1) while true do end", ['endless']))
    const isKilled = () =>
      patient.scriptKill().then(
        () => true,
        () => false,
      )
    await eventually('the script is killed', 30_000, isKilled)
    assert.deepEqual([(await killed).code, (await killed).outcome], ['SCRIPT_KILLED', 'refused'])
    assert.equal(await client.get('endless'), null)
  })

  it('were all called in this file', () => {
    assert.deepEqual(
      Object.keys(commands).filter(name => !called.has(name)),
      [],
    )
  })
})

describe('the client', () => {
  it('returns Buffers on request, and accepts any bytes as keys and values', async () => {
    const key = Buffer.from([0xff, 0x00, 0xfe])
    const bytes = Buffer.from([0x80, 0x0a, 0xff])
    await client.set(key, bytes)
    assert.deepEqual(await client.buffers.get(key), bytes)
    await client.sadd('bytes', key)
    assert.deepEqual(await client.buffers.smembers('bytes'), [key])
    assert.deepEqual(await client.buffers.mget(key, 'none'), [bytes, null])
    await client.del(key)
  })

  it('reads stale state on request, and reports its maximum age', async () => {
    await client.set('old', '1')
    assert.equal(await client.stale.get('old'), '1')
    const reply = await client.with({ read: 'stale' }).execute('GET', 'old')
    assert.equal(reply.value, '1')
    assert.ok(reply.lagMs >= 0 && reply.lagMs < 10_000)
    assert.ok(cluster.addresses.includes(reply.node), reply.node)
    assert.ok((await client.execute('SET', 'old', '2')).revision > reply.revision)
  })

  it('runs any command by its name', async () => {
    assert.equal(await client.run('SET', 'r', '1'), true)
    assert.equal(await client.run('get', 'r'), '1')
    assert.equal(await client.run('GET', 'none'), null)
    assert.equal(await client.run('HSET', 'rh', 'f', 'v', 'g', 'w'), 2)
    assert.deepEqual(await client.run('HGETALL', 'rh'), [
      ['f', 'v'],
      ['g', 'w'],
    ])
    assert.deepEqual(await client.run('HKEYS', 'rh'), ['f', 'g'])
    assert.deepEqual(await client.run('MGET', 'r', 'none'), ['1', null])
    assert.equal(await client.run('ECHO', 'x'), 'x')
    const error = await errorOf(client.run('NONSENSE', 'x'))
    assert.deepEqual([error.code, error.outcome], ['UNKNOWN_COMMAND', 'refused'])
  })

  it('keeps 64-bit integers exact: run returns a number if it is safe, and a bigint otherwise', async () => {
    await client.set('big', '9007199254740991')
    assert.equal(await client.run('INCR', 'big'), 9_007_199_254_740_992n)
    await assert.rejects(client.incr('big'), { name: 'RangeError', message: /9007199254740993/ })
  })

  it('iterates over keys and elements, page by page', async () => {
    const keys = Array.from({ length: 300 }, (_, number) => `scan:${number}`)
    await client.mset(Object.fromEntries(keys.map(key => [key, '1'])))
    const found: string[] = []
    for await (const key of client.scan({ match: 'scan:*', count: 50, type: 'string' })) found.push(key)
    assert.deepEqual(found.sort(), keys.sort())
    await client.hset('hs', Object.fromEntries(keys.map(key => [key, 'v'])))
    await client.sadd('ss', ...keys)
    await client.zadd('zs', Object.fromEntries(keys.map((key, score) => [key, score])))
    let fields = 0
    for await (const [field, value] of client.hscan('hs')) if (keys.includes(field) && value === 'v') fields++
    const members: string[] = []
    for await (const member of client.sscan('ss', { match: 'scan:1?' })) members.push(member)
    let sum = 0
    for await (const { score } of client.zscan('zs')) sum += score
    assert.deepEqual([fields, members.length, sum], [300, 10, (299 * 300) / 2])
  })

  it('rejects invalid values', async () => {
    await assert.rejects(client.set('k', undefined as never), {
      name: 'TypeError',
      message: 'SET: argument 2 is undefined; expected a string, number, bigint or Uint8Array',
    })
    await assert.rejects(client.set('k', {} as never), TypeError)
  })

  it('rejects invalid options', async () => {
    const { addresses } = cluster
    for (const options of [
      { timeout: 0 },
      { timeout: 300_001 },
      { maxInFlight: 0.5 },
      { retry: { attempts: 0 } },
    ])
      await assert.rejects(connect({ addresses, ...options }), TypeError)
    assert.throws(() => client.with({ read: 'fresh' as never }), TypeError)
    await assert.rejects(connect({ addresses, tls: { ca: '/nowhere/ca.crt' } }), {
      message: /tls: \/nowhere\/ca.crt: cannot be read/,
    })
  })
})

describe('connect', () => {
  it('reports why each address is unreachable', async () => {
    const error = await errorOf(connect({ addresses: '127.0.0.1:1,nowhere.invalid:1', timeout: 200 }))
    assert.deepEqual([error.code, error.outcome], ['UNREACHABLE', 'refused'])
    assert.match(
      error.message,
      /^no node responds: 127\.0\.0\.1:1: connection refused: nothing is listening on this port; nowhere\.invalid:1: /,
    )
  })

  it('needs only one reachable node in the list', async () => {
    const other = await connect(['127.0.0.1:1', ...cluster.addresses])
    assert.equal(await other.set('one', '1'), true)
    await other[Symbol.asyncDispose]()
  })

  it('stops when its signal aborts', async () => {
    const signal = AbortSignal.abort()
    assert.equal((await errorOf(connect({ addresses: cluster.addresses, signal }))).code, 'ABORTED')
  })
})
