/**
 * Writes sample.tgz: `npx tsx test/compatibility/stuck-draws/write-sample.ts CHECKOUT`, with a built checkout of release 0.9.0.
 *
 *   continuous/   an archive with entries that pop from two sets, which that release cannot roll forward
 *   data/         the directory of a node that was killed while it was stuck at a later such entry
 *   popped.json   the members that the release itself removes in each, if its cache is large enough
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { Redis } from 'ioredis'
import { type Client, connect } from '../../../src/client/entry.ts'
import { archived } from '../../backup/archive/cli.ts'
import { eventually } from '../../support/cluster-harness.ts'
import { freePort, NodeProcess, removeDirectory, temporaryDirectory } from '../../support/cluster-node.ts'
import { keys, membersOf, poppedOf } from './sets.ts'

const checkout = process.argv[2]
if (checkout === undefined) throw new Error('usage: write-sample.ts CHECKOUT')
const directory = temporaryDirectory()
const port = await freePort()
const [first, second, other] = keys

/** Sets that overflow the real cache would make the sample too large, so this one retains a single item. */
const withoutCache = `
  import { CacheBudget } from '${pathToFileURL(resolve(checkout, 'dist/storage/state/caches/cache-budget.js'))}'
  const { use } = CacheBudget.prototype
  let uses = 0
  CacheBudget.prototype.use = function (...args) {
    if (++uses === 500) console.log('stuck')
    return use.apply(Object.assign(this, { bytesMax: 0 }), args)
  }`

async function withNode<Result>(
  { name, flags = [], preload = '' }: { name: string; flags?: string[]; preload?: string },
  use: (client: Client, redis: Redis, node: NodeProcess) => Promise<Result>,
): Promise<Result> {
  const common = '--bootstrap --shard-count 4 --journal-budget 64MiB --disk-reserve 0'.split(' ')
  const node = new NodeProcess('node1', port, join(directory, name), [...common, ...flags])
  node.program = resolve(checkout!, 'dist/main.js')
  node.runtime = ['--import', `data:text/javascript,${encodeURIComponent(preload)}`]
  node.start()
  const redis = new Redis(port, '127.0.0.1', { lazyConnect: true, retryStrategy: null })
  try {
    const client = await eventually('the node serves', 60_000, () =>
      connect({ addresses: [node.address], timeout: 60_000 }),
    )
    return await use(client, redis, node).finally(() => client.destroy())
  } finally {
    redis.disconnect()
    await node.kill()
  }
}

const flags = ['--backup-dir', join(directory, 'continuous'), '--backup-continuous']
const archive = await withNode({ name: 'data', flags }, async (client, redis, node) => {
  await archived(flags[1]!)
  for (const key of keys) await redis.sadd(key, membersOf(key))
  await redis.multi().spop(first).srandmember(first, -3).spop(second, 20).spop(first, 5).exec()
  await redis.multi().spop(first, 2).spop(other, 3).spop(other).exec()
  await redis.eval("for _, key in ipairs(KEYS) do redis.call('SPOP', key) end", 3, ...keys)
  const popped = await poppedOf(client)
  await archived(flags[1]!)
  await node.stop()
  return popped
})
await withNode({ name: 'data', preload: withoutCache }, async (_, redis, node) => {
  redis
    .multi()
    .spop(first)
    .spop(second)
    .exec()
    .catch(() => {})
  await eventually('the shard is stuck', 60_000, () => /^stuck$/m.test(node.output))
})
cpSync(join(directory, 'data'), join(directory, 'copy'), {
  recursive: true,
  filter: path => !path.endsWith('LOCK'),
})
const data = await withNode({ name: 'copy' }, poppedOf)
assert.equal(data.flat().length, archive.flat().length + 2)
writeFileSync(join(directory, 'popped.json'), JSON.stringify({ archive, data }))
const sample = join(import.meta.dirname, 'sample.tgz')
execFileSync('tar', ['-czf', sample, '--owner=0', '--group=0', 'data', 'continuous', 'popped.json'], {
  cwd: directory,
})
removeDirectory(directory)
