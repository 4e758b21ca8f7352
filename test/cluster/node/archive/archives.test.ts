import assert from 'node:assert/strict'
import { it } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Archives, readLogsCommand } from '../../../../src/cluster/node/archive/archives.ts'
import type { ArchiveOptions } from '../../../../src/cluster/node/archive/local-logs.ts'
import { plainCall } from '../../../../src/cluster/node/ports.ts'
import { decodeExcerpts } from '../../../../src/cluster/shard/archive/excerpts.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { metaGroup } from '../../../../src/core/metadata/metadata.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

it('a move waits at most 30 s for an archive, however many members it removes', async () => {
  const clock = new ManualClock()
  const metadata = () => ({ archives: [{ id: 'a' }], settings: { shardCount: 1 } })
  const archives = new Archives({ clock, metadata } as unknown as ArchiveOptions)
  const leader = { group: 0, shardEpoch: 0, raft: { firstIndex: 50 }, configuration: { index: 60 } }
  const waits = (operation: number) => archives.delaysRemoval(leader as unknown as Replica, operation)
  assert.equal(waits(1), true)
  await clock.pass(29_999)
  assert.equal(waits(1), true)
  await clock.pass(1)
  leader.configuration.index++
  assert.deepEqual([waits(1), waits(2)], [false, true])
})

function doubled() {
  const clock = new ManualClock()
  const settings = { shardCount: 2 }
  const metadata = () => ({ archives: [{ id: 'a', writer: 1 }], epoch: 1, settings, doublings: 1 })
  const host = { group: () => undefined, replicas: { ofGroup: () => undefined } }
  const archives = new Archives({ clock, metadata, host } as unknown as ArchiveOptions)
  const report = (...indexes: number[]) => {
    const positions = indexes.map(index => ({ index, term: 1 }))
    const request = { id: 'a', writer: 1, positions, throughMs: 0, error: '', bytesMax: 0 }
    return archives.serve(plainCall(readLogsCommand, [fromUtf8(JSON.stringify(request))], 1_000))
  }
  return { clock, archives, report }
}

it('a doubling waits for an archive until that has reached the children, or has stood still for 30 s', async () => {
  const { clock, archives, report } = doubled()
  for (const index of [5, 6]) {
    await report(index, 1)
    assert.equal(archives.delaysFinish(), true)
    await clock.pass(29_999)
    await report(index, 2)
    assert.equal(archives.delaysFinish(), true)
  }
  await clock.pass(1)
  assert.equal(archives.delaysFinish(), false)
  await report(7, 2)
  assert.equal(archives.delaysFinish(), true)
  await report(7, 7, 2)
  assert.equal(archives.delaysFinish(), false)
})

it('a position in a parent frees nothing of the child with the same number', async () => {
  const { archives, report } = doubled()
  const replicas = [
    { group: 0, shardEpoch: 0 },
    { group: 0, shardEpoch: 1 },
    { group: metaGroup, shardEpoch: 0 },
  ]
  const archived = () => replicas.map(each => archives.archivedIndex(each))
  assert.deepEqual(archived(), [0, 0, 0])
  await report(5, 2)
  assert.deepEqual(archived(), [5, 0, 2])
  await report(7, 8, 3)
  assert.deepEqual(archived(), [Number.POSITIVE_INFINITY, 7, 3])
  await assert.rejects(report(1, 1, 1, 1), { code: 'INVALID_ARGUMENT' })
})

it('an archive learns during a doubling that every member of a parent lacks its next entry', async () => {
  /** The state of the parent's log. Only the first member responds. */
  const stateWith = async (...nodes: string[]) => {
    const record = { voters: nodes.map((node, replica) => ({ node, replica })), learners: [] }
    const metadata = () => ({
      archives: [{ id: 'a', writer: 1 }],
      epoch: 1,
      settings: { shardCount: 2 },
      doublings: 1,
      doubling: { phase: 'splitting' },
      nodes: nodes.map(nodeId => ({ nodeId })),
      shards: new Map([[0, record]]),
    })
    const parent = { appliedIndex: 9, children: {}, halted: null, logClockMs: 0 }
    const host = { group: () => undefined, replica: () => parent, replicas: { ofGroup: () => parent } }
    const journal = { term: () => undefined }
    const options = { clock: new ManualClock(), nodeId: 'a', isDown: () => true, metadata, host, journal }
    const positions = [5, 1].map(index => ({ index, term: 1 }))
    const archives = new Archives(options as unknown as ArchiveOptions)
    const excerpts = await archives.read({ id: 'a', writer: 1, positions, throughMs: 0, error: '' })
    return decodeExcerpts(excerpts)[0]!.state
  }
  assert.equal(await stateWith('a'), 'lost')
  assert.equal(await stateWith('a', 'silent'), 'missing')
})
