/**
 * A cache under load while its leaders crash, its replicas move and its limit changes. Another database has keys of the same
 * names, and must keep them. In the end, eviction is turned off while the other nodes still have the old setting.
 */

import { sleep } from '../../../src/base/lib/clock.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { drawLimits, setLimits } from '../../support/limits/shrink.ts'
import { finish, settleMs, wait } from '../by-hand.ts'
import { SimCluster } from '../sim-cluster.ts'
import { SimCache } from './cache.ts'

const keyCount = 150
const maxBytes = 6_000
/** Database 2 is in this shard. */
const shard = 2

/** Returns what went wrong, or null. */
export async function runEviction(seed: number): Promise<string | null> {
  const restoreLimits = setLimits(drawLimits(seed))
  return await run(seed).finally(restoreLimits)
}

async function run(seed: number): Promise<string | null> {
  const random = new Prng(seed)
  // Short logs make returning replicas install snapshots.
  const hostLimits = {
    entriesBetweenCheckpointsMax: 40,
    activeSharesMax: 1,
    entriesRetained: 0,
    neededEntriesMax: 0,
  }
  const cluster = new SimCluster(seed, { shardCount: 4, isWatched: true, hostLimits })
  if (!(await cluster.boot(4))) return 'the cluster of a cache did not form'
  const wrong = await play(new SimCache(cluster, seed % 2 === 0 ? 0 : 2), random)
  const first = cluster.invariants!.violations[0] ?? cluster.violations[0] ?? wrong
  return first === null ? null : `with a cache: ${first}`
}

async function play(cache: SimCache, random: Prng): Promise<string | null> {
  const { cluster } = cache
  const names = Array.from({ length: keyCount }, (_, i) => `k${i}`)
  const other = 2 - cache.database
  for (const database of [other, cache.database])
    await cache.all(
      names.map(name => ['SET', name, 'kept']),
      database,
    )
  const lease = `${'0'.repeat(32)} `
  await cache.call('SET', 'lock:a', lease, 'EX', '9999')

  let stop = startLoad(cache, random.fork())
  for (const fault of [crashLeader, moveReplica, random.next() < 0.5 ? crashLeader : moveReplica]) {
    await cache.change(
      maxBytes / 2 + random.below(maxBytes),
      random.next() < 0.7 ? 'allkeys-lru' : 'volatile-lru',
    )
    await wait(cluster, random.below(600))
    await fault(cache, random)
  }
  await cache.change(maxBytes, 'allkeys-lru')
  // A write without a session that was sent to a crashed leader waits for its deadline. If that has held up every client,
  // the cache is not full yet.
  for (let ms = 0; ms < settleMs && (await cache.usage()).evictedKeys === 0; ms += 500)
    await wait(cluster, 500)
  await stop()
  if (!(await wait(cluster, settleMs, () => cluster.isSettled(4)))) return 'the cluster did not settle'
  await wait(cluster, 3_000)
  const kept = await cache.all(
    names.map(name => ['GET', name]),
    other,
  )
  if (kept.some(value => value !== 'kept')) return `database ${other} has no limit, but has lost keys`
  const { bytes, evictedKeys } = await cache.usage()
  if (bytes !== cache.recount()) return `its size is ${bytes}, but its keys have ${cache.recount()} bytes`
  if (bytes > maxBytes || evictedKeys === 0) return `it has ${bytes} bytes after ${evictedKeys} evictions`

  cache.entry = cluster.machines.find(each => each !== leaderOf(cache))!
  stop = startLoad(cache, random.fork())
  delaySettings(cache, 1_500)
  await (random.next() < 0.5 ? cache.change(0, 'allkeys-lru') : cache.change(maxBytes, 'noeviction'))
  const before = (await cache.usage()).evictedKeys
  await wait(cluster, 1_000)
  await stop()
  const late = (await cache.usage()).evictedKeys - before
  if (late > 0) return `${late} keys were evicted after eviction was acknowledged as off`
  if ((await cache.call('GET', 'lock:a')) !== lease) return 'a lock was evicted'
  await wait(cluster, 1_000)
  cluster.compareReplicas()
  return null
}

/** Returns the function that stops it. */
function startLoad(cache: SimCache, random: Prng): () => Promise<unknown> {
  const key = () => `k${random.below(keyCount)}`
  const value = () => 'v'.repeat(1 + random.below(400))
  const calls = [
    () => ['SET', key(), value()],
    () => ['SET', key(), value(), 'EX', '9999'],
    () => ['SET', key(), value(), 'PX', '300'],
    () => ['MSET', key(), value(), key(), value()],
    () => ['HSET', key(), value(), value()],
    () => ['RENAME', key(), key()],
    () => ['EVAL', "return redis.call('RPUSH', KEYS[1], ARGV[1])", '1', key(), value()],
    () => ['GET', key()],
  ]
  let isStopped = false
  const client = async () => {
    while (!isStopped) {
      await cache.send(calls[random.below(calls.length)]!())
      await sleep(cache.entry.clock, random.below(100))
    }
  }
  const clients = Promise.all([client(), client(), client(), client()])
  return () => {
    isStopped = true
    return finish(cache.cluster, clients)
  }
}

const leaderOf = ({ cluster }: SimCache) =>
  cluster.machines.find(({ node }) => node?.host.group(shard)?.isLeader)

async function crashLeader(cache: SimCache, random: Prng): Promise<void> {
  const { cluster, entry } = cache
  const leader = leaderOf(cache) ?? entry
  const victim = leader === entry ? cluster.machines[1 + random.below(3)]! : leader
  victim.crash()
  await wait(cluster, 200 + random.below(2_000))
  await finish(cluster, victim.start())
}

async function moveReplica(cache: SimCache): Promise<void> {
  const { cluster, entry } = cache
  const from = leaderOf(cache)?.nodeId
  const to = cluster.machines.find(({ node }) => node!.host.group(shard) === undefined)?.nodeId
  // An earlier move or crash may still prevent it.
  if (from !== undefined && to !== undefined)
    void entry.node!.placement.move({ shard, role: 'replica', from, to }).catch(() => {})
  await wait(cluster, 1_000)
}

/** As if the meta replicas of the other nodes were behind. */
function delaySettings({ cluster, entry }: SimCache, ms: number): void {
  for (const { node, clock } of cluster.machines.filter(each => each !== entry)) {
    const { evictor, controller } = node!
    const registered = evictor.registered.bind(evictor)
    evictor.registered = () => void clock.after(ms, () => registered(controller.metadata!))
  }
}
