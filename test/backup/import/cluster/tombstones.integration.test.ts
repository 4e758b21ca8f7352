/** A copy of a compacted stream that has fallen behind by more than the lifetime of a tombstone. */
import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { rangeOf, readerOf, recordsOf } from '../../../../src/backup/import/streams/reads.ts'
import { Record } from '../../../../src/base/gen/log/v1/log.ts'
import { StreamsClient } from '../../../../src/base/gen/roundhouse/v1/streams.ts'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { deadlineMs, start } from './pair.ts'

it('mirror and import keep no key whose tombstone the source has removed', async t => {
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
  /** Appends `key=value`, where an empty value is a tombstone. With a time of 1970, compaction is due for both. */
  const append = async (name: string, ...pairs: string[]) => {
    const records = pairs.map(pair => {
      const [key, value] = pair.split('=').map(text => Buffer.from(text)) as [Buffer, Buffer]
      return Record.fromPartial({ key, value, timestampMs: 1n })
    })
    const offset = BigInt((await source.streams.describe(name)).parts[0]!.end!)
    const request = { name, partition: 0, offset, records, offsets: [] }
    await nodes.call('write', StreamsClient, each => each.copy, request)
  }
  const pairsOf = async (address: string, stream: string) => {
    const side = new Nodes([address], deadlineMs, new AbortController().signal)
    const reader = readerOf(side)
    const { start, end } = rangeOf((await reader.describe(stream)).partitions[0]!)
    const pairs: string[] = []
    for await (const { key, value } of recordsOf(reader, { stream, partition: 0, offset: start }, end))
      pairs.push(`${key}=${value}`)
    side.close()
    return pairs.join(' ')
  }
  const mirror = (status: number, name: string, ...flags: string[]) =>
    exits(status, 'mirror', '--from', from, '--streams', name, '--once', ...flags)

  /** By stream: the records that follow the first copy, and what compaction leaves of all. */
  const changes = {
    deleted: ['a= z=1', 'b=1 z=1'],
    uncompacted: ['a= z=1', 'b=1 z=1'],
    interrupted: ['a= z=1 y=1', 'b=1 z=1 y=1'],
    superseded: ['a=2 a=3 z=1', 'b=1 a=3 z=1'],
    revived: ['a= a=2 z=1', 'b=1 a=2 z=1'],
    unseen: ['c=1 c= z=1', 'a=1 b=1 z=1'],
    skipped: ['a=2 c=1 c= z=1', 'b=1 a=2 z=1'],
  } as const
  for (const name of Object.keys(changes)) {
    await source.streams.create(name, { compactAfterMs: '1h' })
    await append(name, 'a=1', 'b=1')
  }
  await exits(0, 'import', `roundhouse://${from}`)
  for (const [name, [added]] of Object.entries(changes)) await append(name, ...added.split(' '))
  for (const [name, [, left]] of Object.entries(changes))
    await eventually(`compaction of ${name}`, deadlineMs, async () => (await pairsOf(from, name)) === left)
  const copies = new Nodes([to], deadlineMs, new AbortController().signal)
  for (const side of [nodes, copies])
    await side.call('write', StreamsClient, each => each.change, { name: 'uncompacted', compactAfterMs: 0n })
  await source.streams.truncate('skipped', { partition: 0, before: 3 })

  for (const name of ['deleted', 'uncompacted']) {
    assert.match(await mirror(1, name), /has removed tombstones.*delete the stream here/)
    assert.equal(await pairsOf(to, name), 'a=1 b=1')
  }
  // A mirror has passed the gap, and was killed before it had reached the end.
  const passed = [Record.fromPartial({ key: Buffer.from('z'), value: Buffer.from('1'), timestampMs: 1n })]
  const request = { name: 'interrupted', partition: 0, offset: 2n, records: passed, offsets: [3n] }
  await copies.call('write', StreamsClient, each => each.copy, request).finally(() => copies.close())
  assert.match(await mirror(1, 'interrupted'), /has removed tombstones/)
  await target.streams.delete('interrupted')
  for (const name of ['superseded', 'revived', 'unseen']) {
    await mirror(0, name)
    assert.match(await pairsOf(to, name), /z=1$/)
  }
  assert.match(await mirror(1, 'skipped', '--skip-gaps'), /the gap may have had tombstones/)
  await target.streams.delete('skipped')
  await mirror(0, 'skipped')
  assert.equal(await pairsOf(to, 'skipped'), 'z=1')

  const resume = ['import', `roundhouse://${from}`, '--overwrite']
  assert.match(await exits(1, ...resume), /stream deleted: .*has removed tombstones.*--vanished delete/)
  assert.equal(await pairsOf(to, 'deleted'), 'a=1 b=1')
  const output = await exits(0, ...resume, '--vanished', 'delete')
  assert.match(output, /\bdeleted, uncompacted must be copied again/)
  assert.deepEqual([await pairsOf(to, 'deleted'), await pairsOf(to, 'uncompacted')], ['b=1 z=1', 'b=1 z=1'])
})
