/** A copy of a compacted stream that has fallen behind by more than the lifetime of a tombstone. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Record } from '../../../../src/base/gen/log/v1/log.ts'
import { StreamsClient } from '../../../../src/base/gen/roundhouse/v1/streams.ts'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { deadlineMs, start } from './pair.ts'

const hourMs = 3_600_000

it('mirror and import keep no key whose tombstone the source may have removed', async t => {
  const clusters = await Promise.all([0, 1].map(() => startCluster({ nodes: 1, shardCount: 2 })))
  const [from, to] = clusters.map(({ addresses }) => addresses[0]!) as [string, string]
  const [source, target] = await Promise.all([connect(from), connect(to)])
  const nodes = new Nodes([from], deadlineMs, new AbortController().signal)
  t.after(async () => {
    nodes.close()
    await Promise.all([source.close(), target.close()])
    await Promise.all(clusters.map(each => each.stop()))
  })
  const exits = async (status: number, ...args: string[]) => {
    const { exit, out, err } = await start(t, { ROUNDHOUSE_NODE: to }, ...args).ended
    assert.equal(exit, status, out + err)
    return out + err
  }
  /** Appends a record behind `end`. The offsets in between are a gap of compaction. */
  const append = (name: string, end: number, offset: number, ageMs: number) => {
    const [key, timestampMs] = [Buffer.from(`key${offset}`), BigInt(Date.now() - ageMs)]
    const records = [Record.fromPartial({ key, value: Buffer.from('value'), timestampMs })]
    const request = { name, partition: 0, offset: BigInt(end), records, offsets: [BigInt(offset)] }
    return nodes.call('write', StreamsClient, each => each.copy, request)
  }
  const mirror = (status: number, name: string) =>
    exits(status, 'mirror', '--from', from, '--streams', name, '--once')
  const endOf = async (name: string) => (await target.streams.describe(name)).parts[0]!.end

  for (const name of ['old', 'recent', 'whole']) {
    await source.streams.create(name, { compactAfterMs: '1h' })
    await append(name, 0, 0, 72 * hourMs)
  }
  await exits(0, 'import', `roundhouse://${from}`)
  const { id } = await target.streams.describe('old')
  await append('old', 1, 2, 0)
  // This gap follows a record that is younger than any removed tombstone.
  await append('recent', 1, 1, 2 * hourMs)
  await append('recent', 2, 3, 0)
  await append('whole', 1, 1, 48 * hourMs)

  assert.match(await mirror(1, 'old'), /may have removed tombstones.*delete the stream here/)
  for (const name of ['recent', 'whole']) await mirror(0, name)
  assert.deepEqual(await Promise.all(['old', 'recent', 'whole'].map(endOf)), [1, 4, 2])

  assert.match(await exits(0, 'import', `roundhouse://${from}`, '--overwrite'), /\bold must be copied again/)
  assert.notEqual((await target.streams.describe('old')).id, id)
  assert.equal(await endOf('old'), 3)

  // A mirror that was interrupted in its first copy has old records too, but has missed nothing.
  await source.streams.create('new', { compactAfterMs: '1h' })
  await append('new', 0, 0, 72 * hourMs)
  await mirror(0, 'new')
  await append('new', 1, 2, 48 * hourMs)
  await mirror(0, 'new')
  assert.equal(await endOf('new'), 3)
})
