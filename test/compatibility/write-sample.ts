/**
 * Writes the sample of a release: `npx tsx test/compatibility/write-sample.ts CHECKOUT NAME`, where CHECKOUT is a built
 * checkout of that release. Only the release's own server, client and CLI touch the data. samples/NAME.tgz contains:
 *
 *   data/           a node's directory after a clean stop, more writes and kill -9, so that both state and journal matter
 *   backup/         a backup taken just before the kill
 *   contents.json   what the release itself returned for that data (contents.ts)
 */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as Entry from '../../src/client/entry.ts'
import { eventually } from '../lib/cluster-harness.ts'
import { freePort, temporaryDirectory } from '../lib/cluster-node.ts'
import { contentsOf } from './contents.ts'

const [checkout, name] = process.argv.slice(2)
if (checkout === undefined || name === undefined) throw new Error('usage: write-sample.ts CHECKOUT NAME')
const main = resolve(checkout, 'dist/main.js')
const { connect } = (await import(
  pathToFileURL(resolve(checkout, 'dist/client/entry.js')).href
)) as typeof Entry
const home = temporaryDirectory()
const port = await freePort()
const address = `127.0.0.1:${port}`
/** Far enough in the future that nothing in a sample expires. */
const expiresAtMs = String(Date.UTC(2200, 0))
const centuryMs = 100 * 365 * 86_400_000

async function withNode(signal: NodeJS.Signals, use: (client: Entry.Client) => Promise<void>): Promise<void> {
  const flags = `--node-id node1 --host 127.0.0.1 --port ${port} --bootstrap --shard-count 4 --data-dir data`
  const env = { JOURNAL_BUDGET: '64MiB', DISK_RESERVE: '0' }
  const node = spawn(process.execPath, [main, 'serve', ...flags.split(' ')], {
    cwd: home,
    env,
    stdio: 'ignore',
  })
  try {
    const client = await eventually('the node serves', 60_000, () => connect(address))
    await use(client).finally(() => client.close())
  } finally {
    node.kill(signal)
    await once(node, 'exit')
  }
}

async function writeEveryType(client: Entry.Client, round: number): Promise<void> {
  const many = Array.from({ length: 300 }, (_, i) => `element ${i}`)
  await client.set(`text:${round}`, 'grüße, 世界')
  await client.set(`bytes:${round}`, Buffer.from([0, 255, 128, 10]))
  await client.run('SET', `expiring:${round}`, 'later', 'PXAT', expiresAtMs)
  await client.run('INCRBY', 'counter', '21')
  await client.run('HSET', `hash:${round}`, 'name', 'Ada', 'born', '1815')
  await client.run('RPUSH', `list:${round}`, ...many)
  await client.run('SADD', `set:${round}`, 'a', 'b', 'c')
  await client.run('ZADD', `zset:${round}`, ...many.flatMap((member, i) => [String(i / 2), member]))
  await client.run('GEOADD', `places:${round}`, '13.361389', '38.115556', 'Palermo')
  await client.geo.save('fleet', `truck${round}`, { latitude: 33.46, longitude: -112.26 })
  for (const partition of [0, 1]) {
    const records = many.slice(0, 5).map(value => ({ value, key: 'ada', headers: { round: String(round) } }))
    await client.produce('orders', records, { partition })
  }
  await client.produce('prices', String(round), { key: `item${round}` })
}

await withNode('SIGTERM', async client => {
  await client.streams.create('orders', { partitions: 2, retentionMs: centuryMs })
  await client.streams.create('prices', { compactAfterMs: 60_000 })
  const area = { circle: { latitude: 33.46, longitude: -112.26, meters: 6_000 } }
  await client.geo.createFence('fleet', 'depot', { area, stream: 'depot-events' })
  await writeEveryType(client, 1)
  await client.set('deleted', 'soon')
  for await (const _ of client.consume('orders', { group: 'billing' }));
})
await withNode('SIGKILL', async client => {
  await writeEveryType(client, 2)
  await client.run('DEL', 'deleted')
  await client.run('LPOP', 'list:1')
  await client.streams.truncate('orders', { partition: 0, before: 2 })
  await client.geo.save('fleet', 'truck1', { latitude: 34, longitude: -112 })
  execFileSync(process.execPath, [main, 'backup', 'backup', '--node', address], { cwd: home })
  writeFileSync(join(home, 'contents.json'), JSON.stringify(await contentsOf(client), null, 2))
})
const archive = join(import.meta.dirname, 'samples', `${name}.tgz`)
execFileSync('tar', ['-czf', archive, '--owner=0', '--group=0', 'data', 'backup', 'contents.json'], {
  cwd: home,
})
