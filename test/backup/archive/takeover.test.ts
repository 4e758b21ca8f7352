import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { rangesOf } from '../../../src/backup/archive/ranges.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { setUp } from './writers.ts'

describe('an archive whose cluster has another history', () => {
  it('is not written by a clone while the original is down, which then continues without a gap', async () => {
    const { logs, archiver, startArchiver, write, found, taken, names } = await setUp()
    const [{ run }, clone] = [archiver, logs.clone()]
    await write(5)
    await archiver.stop()
    const before = names()
    const second = startArchiver(clone)
    await write(60, 10_000, [clone])
    assert.deepEqual([second.run, second.isContested, names()], [null, true, before])
    assert.match(taken[0]!.message, /another history.*--backup-take-over/)
    assert.match(clone.reported!.error, /--backup-take-over/)
    const returned = startArchiver()
    await write(5)
    assert.deepEqual([returned.run, (await found()).forksMs], [run, []])
  })

  it('starts a new run with consent once its last writer is silent, and marks the fork', async () => {
    const { logs, archiver, startArchiver, write, found, backUp } = await setUp()
    const base = backUp()
    const snapshot = logs.clone()
    await write(5)
    await archiver.stop()
    const { throughMs } = (await found()).chains[0]!
    for (let i = 0; i < 9; i++) snapshot.write(0)
    const next = startArchiver(snapshot, true)
    await write(10, 1_000, [snapshot])
    assert.match(snapshot.gaps.at(-1)!, /shard 0 has another history/)
    assert.deepEqual([next.run, next.isContested], [null, true])
    await write(8, 1_000, [snapshot])
    assert.ok(next.run !== null && next.run !== base.run && !next.isContested)
    const { chains, forksMs, problems } = await found()
    assert.deepEqual(
      [rangesOf(chains, [base]).map(range => range.throughMs), forksMs, problems],
      [[throughMs], [throughMs], []],
    )
  })

  it('is never written by a clone that has seen the original alive, even with consent', async () => {
    const { logs, archiver, startArchiver, write, found, clock, taken, names } = await setUp()
    const [{ run }, clone] = [archiver, logs.clone()]
    await write(3)
    const second = startArchiver(clone, true)
    assert.deepEqual([archiver.isUndecided, second.isUndecided], [false, true], 'no backup starts meanwhile')
    await write(6, 1_000, [logs, clone])
    assert.match(
      taken[0]!.message,
      /another cluster with the same ID, such as a clone of this one, writes to it/,
    )
    assert.match(clone.reported!.error, /another cluster with the same ID/)
    await archiver.stop()
    const before = names()
    await clock.pass(600_000)
    assert.deepEqual([second.isContested, names()], [true, before])
    assert.deepEqual(
      (await found()).chains.map(({ files }) => files[0]!.header.run),
      [run],
    )
  })

  it('is taken back by an idle original whose clone has continued it', async () => {
    const { logs, archiver, startArchiver, write, found, backUp, clock, taken } = await setUp({
      isRemote: true,
    })
    const base = backUp()
    await write(3)
    await clock.pass(5_000)
    const [clone, clonedMs] = [logs.clone(), clock.wall()]
    const second = startArchiver(clone)
    await write(120, 1_000, [clone])
    await clock.pass(60_000)
    assert.match(logs.gaps.at(-1)!, /another cluster with the same ID/)
    assert.ok(archiver.run !== null && archiver.run !== base.run)
    assert.deepEqual([second.run, second.isContested, taken.length], [null, true, 1])
    const { chains, problems } = await found()
    assert.deepEqual([problems, chains.at(-1)!.files[0]!.header.run], [[], archiver.run])
    assert.ok(rangesOf(chains, [base])[0]!.throughMs <= clonedMs, 'no moment has the data of the clone')
  })

  it('stays with a copy that has replaced an original while that was frozen', async () => {
    const { logs, archiver, startArchiver, write, clock, merge, taken, found } = await setUp()
    await write(2)
    await clock.pass(3_000)
    const [copy, thawed, { read }] = [logs.clone(), deferred<void>(), logs]
    logs.read = request => thawed.promise.then(() => read(request))
    await clock.pass(3_000)
    const second = startArchiver(copy)
    await write(40, 1_000, [copy])
    for (const _ of ['creates', 'deletes']) await merge()
    thawed.resolve()
    await write(3, 1_000, [logs, copy])
    await write(10, 1_000, [logs, copy])
    assert.deepEqual([archiver.run, taken.length, second.isContested], [null, 1, false])
    const { chains, problems, forksMs } = await found()
    assert.deepEqual([chains.length, problems, forksMs], [1, [], []])
  })
})
