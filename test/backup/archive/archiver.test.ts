import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { periodsOf, rangeAt, rangesOf } from '../../../src/backup/archive/ranges.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { injected } from '../objects/memory-store.ts'
import { folder, setUp } from './writers.ts'

describe('the archiver', () => {
  it('makes the last write restorable within seconds, also in a bucket where it then rests', async () => {
    const { clock, write, found, names } = await setUp({ isRemote: true })
    await write(3)
    const writtenMs = clock.wall() - 1_000
    await clock.pass(2_000)
    const before = names()
    assert.ok((await found()).chains[0]!.throughMs >= writtenMs)
    await clock.pass(30_000)
    assert.deepEqual(names(), before)
  })

  it('is complete only through the time at which every shard was confirmed', async () => {
    const { logs, clock, write, found } = await setUp()
    await write(2)
    logs.leaderless.add(1)
    const lostMs = clock.wall()
    await write(10)
    assert.equal(logs.reported!.positions[0]!.index >= logs.last[0]! - 1, true, 'the others continue')
    assert.ok((await found()).chains[0]!.throughMs <= lostMs)
    logs.leaderless.clear()
    await write(2)
    assert.ok((await found()).chains[0]!.throughMs > lostMs + 10_000)
  })

  it('continues the run of a writer that it replaces, whose last round arrives at any time', async () => {
    for (let operations = 0; operations < 9; operations++) {
      const { store, archiver, startArchiver, taken, write, backUp, found, clock, logs } = await setUp()
      const base = backUp()
      await write(3)
      const late = deferred<void>()
      store.before = () => late.promise
      await write(2)
      let count = 0
      store.before = () => void (count++ === operations && late.resolve())
      logs.gaps.length = 0
      const next = startArchiver()
      await write(8)
      assert.deepEqual([taken.length, archiver.run, next.run, logs.gaps], [1, null, base.run, []])
      const { chains, problems } = await found()
      assert.deepEqual(problems, [])
      assert.ok(rangeAt(rangesOf(chains, [base]), clock.wall() - 2_000))
    }
  })

  it('has no gap if a round was stored although the storage reported a failure', async () => {
    const { store, logs, write, found } = await setUp()
    const { create } = store
    logs.gaps.length = 0
    store.create = (...args) => create.apply(store, args).then(() => Promise.reject(injected('ECONNRESET')))
    await write(3)
    store.create = create
    await write(8)
    const { chains, problems } = await found()
    assert.deepEqual([chains.length, problems, logs.gaps, logs.reported!.error], [1, [], [], ''])
  })

  it('does not take a last file that it cannot read for a damaged one', async () => {
    const { store, logs, archiver, startArchiver, write } = await setUp()
    const { run } = archiver
    await archiver.stop()
    logs.gaps.length = 0
    store.before = operation => (operation === 'read' ? Promise.reject(injected('EIO')) : undefined)
    const next = startArchiver()
    await write(30)
    store.before = () => {}
    await write(10)
    assert.deepEqual([next.run, logs.gaps], [run, []])
  })

  it('reports only durable positions while the storage is full, and catches up without a gap', async () => {
    const { store, logs, write, backUp, found } = await setUp()
    const base = backUp()
    await write(3)
    logs.gaps.length = 0
    const stored = logs.last[0]!
    store.before = operation => {
      if (operation === 'create') throw injected('ENOSPC')
    }
    await write(30)
    assert.match(logs.reported!.error, /ENOSPC/)
    assert.ok(logs.reported!.positions[0]!.index <= stored)
    store.before = () => {}
    await write(10)
    const { chains, problems } = await found()
    assert.deepEqual(
      [logs.reported!.error, logs.gaps, problems, periodsOf(rangesOf(chains, [base])).length],
      ['', [], [], 1],
    )
    assert.ok(logs.reported!.positions[0]!.index > stored + 30)
  })

  it('records a gap while the storage hangs, and no backup from before it is rolled past it', async () => {
    const { store, logs, archiver, clock, write, backUp, found } = await setUp()
    const before = backUp()
    await write(3)
    const hung = deferred<void>()
    store.before = () => hung.promise
    const hungMs = clock.wall()
    await write(12)
    assert.match(logs.reported!.error, /has not responded for \d+ s/)
    logs.gaps.length = 0
    logs.freed[0] = logs.last[0]!
    await write(6)
    assert.match(logs.gaps[0]!, /no node has the next entries of shard 0/)
    await archiver.noteCoverage(before.run)
    assert.ok(!logs.gaps.includes(undefined), 'an earlier backup does not close it')

    hung.resolve()
    await write(3)
    const after = backUp()
    assert.notEqual(after.run, before.run)
    await write(3)
    const { chains, problems } = await found()
    const [first, second] = rangesOf(chains, [before, after])
    assert.deepEqual([problems, first!.base, second!.fromMs], [[], before, after.latestMs])
    assert.ok(first!.throughMs <= hungMs + 1_000)
    await archiver.noteCoverage(after.run)
    assert.equal(logs.gaps.at(-1), undefined)
  })

  it('reports a drain only once every shard is confirmed and stored', async () => {
    const { logs, store, archiver, clock, found } = await setUp()
    logs.leaderless.add(1)
    logs.last[0]!++
    let isDrained: boolean | null = null
    const stoppedMs = clock.wall()
    void archiver.stop(true).then(result => (isDrained = result))
    await clock.pass(2_000)
    store.before = () => Promise.reject(injected('EIO'))
    logs.leaderless.clear()
    await clock.pass(2_000)
    assert.equal(isDrained, null)
    store.before = () => {}
    await clock.pass(2_000)
    assert.equal(isDrained, true)
    assert.ok((await found()).chains[0]!.throughMs >= stoppedMs)
  })

  it('waits a minute for a silent node that may have the next entry', async () => {
    const { logs, archiver, write } = await setUp()
    const { run } = archiver
    logs.missing.add(1)
    await write(50)
    assert.equal(archiver.run, run)
    await write(15)
    assert.notEqual(archiver.run, run)
  })

  it('records a gap and starts a new run if its last file is damaged', async () => {
    const { store, logs, archiver, startArchiver, write, names } = await setUp()
    const { run } = archiver
    await archiver.stop()
    logs.gaps.length = 0
    store.objects.set(folder + names().at(-1)!, Buffer.from('damaged'))
    const next = startArchiver()
    await write(20)
    assert.deepEqual(
      [logs.gaps, next.run !== run && next.run !== null],
      [['its last file is missing or damaged'], true],
    )
  })
})
