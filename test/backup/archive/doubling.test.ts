import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { imageName } from '../../../src/backup/archive/names.ts'
import { prune } from '../../../src/backup/archive/pruning.ts'
import { rangeAt, rangesOf } from '../../../src/backup/archive/ranges.ts'
import { clusterId } from './fake-logs.ts'
import { folder, setUp } from './writers.ts'

describe('an archive whose shards double', () => {
  it('continues its run, and merges no files of parents with those of children', async () => {
    const { logs, clock, write, backUp, found, merge, names } = await setUp({ countMax: 100 })
    const bases = [backUp()]
    logs.gaps.length = 0
    for (let i = 0; i < 2; i++) {
      await write(4)
      logs.write(1)
      logs.double()
      // This backup precedes the first file of the children.
      bases.push(backUp())
      await write(5)
    }
    for (let pass = 0; pass < 2; pass++) await merge()
    const { chains, problems } = await found()
    assert.deepEqual([chains.length, problems, logs.gaps], [1, [], []])
    const headers = chains[0]!.files.slice(0, 3).map(({ header }) => header)
    const facts = headers.map(({ format, doublings, positions }) => [format, doublings, positions.length])
    assert.deepEqual(facts, [
      [2, undefined, 3],
      [3, 1, 5],
      [3, 2, 9],
    ])
    assert.equal(names().filter(name => name.includes('-')).length, 2)
    for (const base of bases) assert.ok(rangeAt(rangesOf(chains, [base]), clock.wall() - 2_000))
  })

  it('waits for every parent and for the meta shard, also across a restart', async () => {
    for (const log of [1, 2]) {
      const { logs, archiver, startArchiver, write, found } = await setUp()
      await write(2)
      logs.gaps.length = 0
      logs.double()
      logs.leaderless.add(log)
      await write(3)
      await archiver.stop()
      const next = startArchiver()
      await write(3)
      assert.equal(logs.reported!.positions.length, 3)
      logs.leaderless.clear()
      await write(3)
      await next.stop()
      logs.parents = null
      startArchiver()
      await write(3)
      const { chains, problems } = await found()
      assert.deepEqual([logs.reported!.positions.length, chains.length, problems, logs.gaps], [5, 1, [], []])
    }
  })

  it('has a gap if the parents are gone, and starts a run with the children', async () => {
    const { logs, archiver, startArchiver, write, found } = await setUp()
    await write(2)
    await archiver.stop()
    logs.gaps.length = 0
    logs.double()
    logs.parents = null
    startArchiver()
    await write(20)
    assert.match(logs.gaps.join(), /no node has the next entries of shard 0: .* during a doubling/)
    const { format, positions } = (await found()).chains[1]!.files[0]!.header
    assert.deepEqual([format, positions.length], [2, 5])
  })

  it('compares the index of an image only with the position of its own shard', async () => {
    const { logs, store, storage, write, backUp, names } = await setUp()
    await write(9)
    const first = backUp()
    logs.double()
    await write(4)
    const { run } = first
    const images = [
      imageName({ run }, 1, 2),
      imageName({ run, doublings: 1 }, 0, 3),
      imageName({ run, doublings: 1 }, 2, 2),
    ]
    for (const name of images) store.objects.set(folder + name, Buffer.alloc(0))
    const left = () => images.filter(name => names().includes(name))
    await prune(storage, clusterId, [first], run)
    assert.deepEqual(left(), images)
    await prune(storage, clusterId, [backUp()], run)
    assert.deepEqual(left(), images.slice(2))
  })
})
