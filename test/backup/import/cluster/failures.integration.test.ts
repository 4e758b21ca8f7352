import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { deadlineMs, start } from './pair.ts'

it('an import reports what the destination forbids, and copies the rest whatever happens to one stream', async t => {
  const all = [{}, { forbid: 'delete-stream,truncate-stream' }]
  const clusters = await Promise.all(all.map(settings => startCluster({ nodes: 1, shardCount: 1, settings })))
  const [from, to] = clusters.map(({ addresses }) => addresses[0]!) as [string, string]
  const [source, target] = await Promise.all([connect(from), connect(to)])
  t.after(() =>
    Promise.all([source.close(), target.close()]).then(() => Promise.all(clusters.map(each => each.stop()))),
  )
  const run = (...flags: string[]) =>
    start(t, { ROUNDHOUSE_NODE: to }, 'import', `roundhouse://${from}`, ...flags)
  const rangeOf = async (name: string) =>
    (await target.streams.describe(name)).parts.map(({ start, end }) => [start, end])[0]
  for (const name of ['aging', 'deleted', 'emptied', 'foreign', 'healthy']) {
    await source.streams.create(name, name === 'aging' ? { retentionBytes: 2 ** 30 } : {})
    await source.produce(name, 'first')
  }
  const running = run('--follow', '--vanished', 'delete')
  await running.prints(
    /^warning: .*--forbid truncate-stream.*^warning: .*--forbid delete-stream.*^following/ms,
  )
  await target.produce('foreign', 'ours')
  await source.streams.delete('deleted')
  for (const name of ['aging', 'emptied']) await source.streams.truncate(name, { partition: 0, before: 1 })
  await source.produce('foreign', 'theirs')
  await running.prints(/^cannot copy stream foreign/m)
  await source.produce('healthy', 'second')
  await source.set('key', 'late')
  await eventually('the key', deadlineMs, async () => (await target.get('key')) === 'late')
  const { exit, err } = await running.stop()
  const items = Array.from(err.matchAll(/^not imported: (.*stream \w+):/gm), ([, item]) => item).sort()
  assert.deepEqual(
    [exit, items],
    [1, ['stream deleted', 'stream foreign', 'the truncation of stream emptied']],
    err,
  )
  assert.deepEqual(await rangeOf('healthy'), [0, 2])
})
