/** A database with a limit while it is full or being counted, while its disks fill up, and after a node was paused. */

import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { execute } from '../../../src/cluster/node/ports.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { finish, wait } from '../by-hand.ts'
import { callOf } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { SimVolume } from '../volume.ts'
import { SimCache } from './cache.ts'

const names = (prefix: string, length: number) => Array.from({ length }, (_, i) => prefix + i)
const sets = (prefix: string, count: number, bytes: number) =>
  names(prefix, count).map(name => ['SET', name, 'v'.repeat(bytes)])

/** Calls go through the node that lacks the shard of database 2. */
async function boot(database: number, prepare?: (machine: SimMachine) => void, seed = 1): Promise<SimCache> {
  const cluster = new SimCluster(seed, { shardCount: 4, journalSegmentBytes: 32 * 1024 })
  assert.ok(await cluster.boot(4, prepare))
  const cache = new SimCache(cluster, database)
  cache.entry = cluster.machines.find(({ node }) => node!.host.group(2) === undefined)!
  return cache
}

for (const database of [0, 2])
  describe(`database ${database}`, () => {
    it('decides OOM as Redis does, from the commands of the whole call', async () => {
      const cache = await boot(database)
      await cache.all([...sets('k', 4, 1_000), ['SADD', 'a', 'x', 'y'], ['RPUSH', '{a}l', ...names('', 9)]])
      await cache.change(1_000, 'noeviction')
      await wait(cache.cluster, 500)
      const script = (text: string) => [text, '2', '{a}l', '{b}n']
      const run = async (text: string) => String(await cache.call('EVAL', ...script(text)))
      const multi = (...calls: string[][]) =>
        cache.call('KEY.EXEC', 'a', ...calls.flatMap(([name, ...args]) => [name!, `${args.length}`, ...args]))
      const [pop, add] = ["redis.call('LPOP', KEYS[1])", "return redis.call('INCR', KEYS[2])"]

      assert.equal(await cache.call('SMOVE', 'a', 'b', 'x'), '1')
      assert.equal(await cache.call('RENAME', 'b', 'c'), 'true')
      assert.equal(await run(`${pop} ${add}`), '1')
      assert.equal(await run(`#!lua flags=allow-oom\n${add}`), '2')
      assert.equal(await run("#!lua flags=no-writes\nreturn redis.call('GET', KEYS[2])"), '2')
      assert.match(await run("return redis.pcall('INCR', KEYS[2]).err"), /^OOM command/)
      assert.equal(await run(add), 'SCRIPT_ERROR')
      assert.equal(await run(`#!lua\n${pop}`), 'OOM')
      assert.equal(await cache.call('RPOPLPUSH', '{a}l', '{b}l'), 'OOM')
      assert.equal(await cache.call('COPY', 'a', 'b'), 'OOM')
      assert.equal(await multi(['SMOVE', 'a', 'b', 'y'], ['INCR', '{b}n']), 'OOM')
      assert.equal(await multi(['EVAL', ...script(pop)], ['INCR', '{b}n']), 'OOM')
      assert.equal(await multi(['DEL', 'a'], ['EVAL', ...script(`#!lua\n${pop}`)]), 'OOM')
      // The write of one script does not admit those of the next.
      await multi(['EVAL', ...script(pop)], ['EVAL', ...script(add)])
      assert.deepEqual(
        await cache.all([
          ['SCARD', 'a'],
          ['LLEN', '{a}l'],
          ['GET', '{b}n'],
        ]),
        ['1', '7', '2'],
      )
      for (const { node } of cache.cluster.machines)
        assert.deepEqual(node!.status().databasePressure, { full: [database], shrunk: [] })
    })

    for (const cause of ['a flush', 'its first limit'])
      it(`stays near its limit during the count after ${cause}`, async t => {
        t.after(setLimits(new Map([['cluster/node/eviction/limits:evictionLimits.countedRowsMax', 16]])))
        const cache = await boot(database)
        const maxBytes = 100_000
        if (cause === 'a flush') await cache.change(maxBytes, 'allkeys-lru')
        await cache.call('MSET', ...names('{a}', 3_000).flatMap(name => [name, '1']))
        await (cause === 'a flush' ? cache.call('FLUSHDB') : cache.change(maxBytes, 'allkeys-lru'))
        for (let round = 0; round < 12; round++) {
          assert.deepEqual([...new Set(await cache.all(sets(`{a}n${round}:`, 10, 3_000)))], ['true'])
          assert.ok(cache.recount() < 1.25 * maxBytes, `${cache.recount()} bytes in round ${round}`)
        }
      })

    it('gives way to durable data on the disks, only as far as needed, and grows again', async () => {
      const reserveBytes = 2 ** 21
      // One shard fills 1.3 to 1.9 MB, depending on the seed.
      const cache = await boot(
        database,
        machine => SimVolume.mount(machine, 3.5 * reserveBytes, reserveBytes),
        6,
      )
      const { cluster } = cache
      const write = async (prefix: string, rounds: number, into: number, pauseMs: number) => {
        for (const name of names(prefix, rounds)) {
          assert.deepEqual([...new Set(await cache.all(sets(`${name}:`, 5, 10_000), into))], ['true'], name)
          await wait(cluster, pauseMs)
        }
        return (await cache.usage()).bytes
      }
      await cache.change(2 ** 30, 'allkeys-lru')
      const filled = await write('a', 100, database, 100)
      assert.ok(filled > 1_500_000, `${filled} bytes`)
      await write('b', 16, 6, 700)
      await wait(cluster, 15_000)
      const shrunk = (await cache.usage()).bytes
      assert.ok(shrunk < filled && shrunk > filled / 2, `${shrunk} of ${filled} bytes`)
      assert.deepEqual(cache.entry.node!.status().databasePressure, { full: [], shrunk: [database] })
      for (const { volume } of cluster.machines) volume!.bytes *= 2
      await wait(cluster, 6_000)
      assert.ok((await write('c', 20, database, 10)) > shrunk + 1_000_000)
    })
  })

it('a cache does not take the space of entries that an archive lacks, nor empty itself for nothing', async () => {
  const reserveBytes = 2 ** 21
  const cache = await boot(2, machine => SimVolume.mount(machine, 8 * reserveBytes, reserveBytes))
  const { cluster } = cache
  const { node, volume } = cluster.machines.find(({ node }) => node!.host.group(2)?.isLeader)!
  const { raft } = node!.host.group(2)!
  const archivedIndex = raft.lastIndex
  node!.archives.archivedIndex = () => archivedIndex
  await cache.change(2 ** 30, 'allkeys-lru')
  for (const words of sets('k', 15, 10_000)) await cache.call(...words)
  volume!.leave(2.7 * reserveBytes)
  await wait(cluster, 5_000)
  assert.ok(node!.evictor.spareMargins < 2 && raft.firstIndex <= archivedIndex + 1)
  volume!.leave(1.4 * reserveBytes)
  await wait(cluster, 15_000)
  assert.equal(await cache.call('DBSIZE'), '15')
})

it('a cache loses no key when a former leader resumes with its old sizes', async () => {
  const cache = await boot(0)
  const { cluster, entry } = cache
  await cache.change(1_000_000, 'allkeys-lru')
  await cache.all(sets('k', 400, 1_000))
  await wait(cluster, 500)
  const paused = cluster.machines.find(({ node }) => node!.host.group(2)?.isLeader)!
  const { term } = paused.node!.host.group(2)!.raft
  paused.clock.isPaused = true
  await wait(cluster, 6_000)
  await cache.change(50_000, 'allkeys-lru')
  await wait(cluster, 2_000)
  const before = await cache.call('DBSIZE')
  // Its report must arrive before it learns of the election.
  for (const { node } of cluster.machines.filter(each => each !== paused))
    node!.evictor.receive({ database: 0, shards: [[2, 100_000, 100, 0, 0, -1, term, 1]], uses: '' })
  assert.ok(entry.node!.evictor.status()[0]!.bytes <= 50_000)
  paused.clock.resume()
  await wait(cluster, 10_000)
  assert.equal(await cache.call('DBSIZE'), before)
})

it('under CLIENT NO-TOUCH, only TOUCH protects a key', async () => {
  const cache = await boot(2)
  const { cluster, entry } = cache
  await cache.change(100_000, 'allkeys-lru')
  for (const calls of [[...sets('MGET', 5, 1_000), ...sets('TOUCH', 5, 1_000)], sets('k', 80, 1_000)]) {
    await cache.all(calls)
    await wait(cluster, 500)
  }
  for (const name of ['MGET', 'TOUCH'])
    await finish(
      cluster,
      execute(entry.node!, { ...callOf(name, ...names(name, 5)), database: 2, isNoTouch: true }),
    )
  await wait(cluster, 500)
  await cache.all(sets('n', 50, 1_000))
  await wait(cluster, 500)
  assert.deepEqual(await cache.all(['MGET', 'TOUCH'].map(name => ['EXISTS', ...names(name, 5)])), ['0', '5'])
})
