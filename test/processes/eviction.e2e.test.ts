/** Size limits and eviction on real nodes, as operators and Redis clients see them. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { fill, toolsOf, value } from './eviction-tools.ts'

it('every interface shows a limit and its evictions', t =>
  Cluster.with({ nodes: 1, shardCount: 2 }, async cluster => {
    const { address } = cluster.node(1)
    const { roundhouse, redisIn } = toolsOf(t, address)
    const http = (path: string, method = 'GET') => fetch(`http://${address}${path}`, { method })
    const [cache, other, watcher, listener] = [redisIn(2), redisIn(1), redisIn(2), redisIn(2)]
    await fill(cache, 'a', 10)
    assert.match(await roundhouse('database list'), /\n2 +10 +~9\.8 KiB +none +noeviction +0/)
    for (const wrong of ['2', '16 --max-size 1', '2 --max-size 1x', '2 --eviction lfu', '2 --max-size 1'])
      assert.match(await roundhouse(`database change ${wrong}`), /^2 /)
    for (const wrong of ['2', '16?max_size=1', '2?max_size=-1', '2?eviction=lfu'])
      assert.equal((await http(`/databases/${wrong}`, 'POST')).status, 400)

    assert.equal((await http('/databases/2?max_size=8KiB', 'POST')).status, 200)
    await assert.rejects(cache.set('b', '1'), {
      message: "OOM command not allowed when used memory > 'maxmemory'.",
    })
    await assert.rejects(cache.eval("redis.call('SET', 'b', 1)", 0), /OOM command not allowed/)
    await assert.rejects(cache.multi().set('b', '1').exec(), /OOM command not allowed/)
    await assert.rejects(cache.config('SET', 'maxmemory', '0'), /database change/)
    assert.equal(await cache.expire('a:0', 1_000), 1)
    assert.match(await (await http('/status')).text(), /database 2 is at its size limit/)
    assert.match(await roundhouse('database change 3 --max-size 1000000GiB --yes'), /^0 .*may not fit/s)
    assert.doesNotMatch(await roundhouse('database change 3 --max-size 1MiB --yes'), /warning/)
    for (const flag of ['NO-TOUCH', 'NO-EVICT']) {
      await assert.rejects(other.call('CLIENT', flag, 'yes'), /syntax error/)
      await other.call('CLIENT', flag, 'ON')
    }
    assert.match(await other.client('INFO'), / flags=eT /)
    await other.reset()
    assert.match(await other.client('INFO'), / flags=N /)
    assert.match(
      await (await http('/metrics')).text(),
      /roundhouse_cluster_database_full\{database="2".*\} 1/,
    )

    assert.match(await roundhouse('database change 2 --max-size 100KiB --eviction allkeys-lru --yes'), /^0 /)
    const client = await connect({ addresses: address, database: 2 })
    t.after(() => client.close())
    await client.lock('held', { ttl: '1h' })
    const heard = new Set<string>()
    listener.on('message', (channel, key) => heard.add(`${channel} ${key}`))
    const id = await listener.client('ID')
    await listener.subscribe('__keyevent@2__:evicted', '__redis__:invalidate')
    await watcher.call('CLIENT', 'TRACKING', 'ON', 'REDIRECT', id)
    await watcher.get('a:1')
    await watcher.watch('a:1')
    let round = 0
    await eventually('the eviction is reported', 30_000, async () => {
      await fill(cache, `b${round++}`, 200)
      for (const channel of ['__keyevent@2__:evicted', '__redis__:invalidate'])
        assert.ok(heard.has(`${channel} a:1`), channel)
      return true
    })
    assert.equal(await watcher.multi().get('a:1').exec(), null)
    assert.equal(await cache.exists('lock:held'), 1)
    await client.close()
    assert.match(await cache.info(), /maxmemory:102400\s+maxmemory_policy:allkeys-lru.*evicted_keys:[1-9]/s)
    assert.deepEqual(await other.config('GET', 'maxmemory*'), [
      'maxmemory',
      '0',
      'maxmemory-policy',
      'noeviction',
    ])
    await eventually('the change is an event', 30_000, async () =>
      (await roundhouse('events')).includes('database 2 was changed: max size 100KiB, eviction allkeys-lru'),
    )

    const directory = mkdtempSync(join(tmpdir(), 'roundhouse-eviction-'))
    t.after(() => rmSync(directory, { recursive: true }))
    writeFileSync(`${directory}/lines`, '{"key": "a", "value": "1"}\n')
    await cache.hset('rows', 'field', value.repeat(5))
    assert.match(await roundhouse(`backup ${directory}/backup`), /^0 /)
    const restore = `restore ${directory}/backup --overwrite`
    for (const line of [`${restore} --database 2`, `import ${directory}/lines --database 2`])
      assert.match(await roundhouse(line), /^1 .*database 2 evicts keys/s)
    await roundhouse('database change 2 --max-size 1MiB --eviction noeviction --yes')
    await cache.flushall()
    assert.match(
      await roundhouse(restore),
      /^0 .*database change 2 --max-size 100KiB --eviction allkeys-lru/s,
    )
    await eventually('the restored keys are counted', 30_000, async () =>
      /\n2 +\d+ +[\d.]+ KiB +1\.0 MiB/.test(await roundhouse('database list')),
    )
  }))
