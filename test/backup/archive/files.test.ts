import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { describe, it } from 'node:test'
import type { ArchiveFile } from '../../../src/backup/archive/format.ts'
import { Merger, mergeLimits } from '../../../src/backup/archive/merger.ts'
import { fileName, imageName } from '../../../src/backup/archive/names.ts'
import { prune } from '../../../src/backup/archive/pruning.ts'
import { periodsOf, rangesOf } from '../../../src/backup/archive/ranges.ts'
import { readFiles } from '../../../src/backup/archive/read-files.ts'
import { survey } from '../../../src/backup/archive/survey.ts'
import { StorageError } from '../../../src/backup/objects/ports.ts'
import type { Storage } from '../../../src/backup/objects/storage.ts'
import { injected } from '../objects/memory-store.ts'
import { clusterId, excerptOf, headerOf, positionsAt } from './fake-logs.ts'
import { fileWith, folder, setUp } from './writers.ts'

const merged = [fileName(1, 10), fileName(11, 20), fileName(21, 30)] as const

/** 35 rounds, with a backup in the first ten and one in the third ten. */
async function rounds(isMerged = true) {
  const world = await setUp()
  const first = world.backUp()
  await world.write(24)
  const second = world.backUp()
  while (world.archiver.sequence < 35) await world.write(1)
  await world.archiver.stop()
  if (isMerged) for (const _ of ['creates', 'deletes']) await world.merge()
  const periods = async (isThorough: boolean) =>
    periodsOf(rangesOf((await world.found(isThorough)).chains, [first, second]))
  return { ...world, first, second, periods }
}

async function lastIndexesIn(storage: Storage, files: readonly ArchiveFile[]): Promise<number[]> {
  const read = await Readable.from(readFiles(storage, files, 0)).toArray()
  return [
    ...new Set(
      read.flatMap(({ block }) => block.excerpts.map(({ last }: { last: { index: number } }) => last.index)),
    ),
  ]
}

describe('the files of an archive', () => {
  it('restore nothing from a missing, truncated, damaged or foreign file up to the next backup', async () => {
    const { store, storage, found, periods, first, second } = await rounds()
    const name = folder + merged[1]
    const bytes = store.objects.get(name)!
    const [whole] = await periods(true)
    const flipped = Buffer.from(bytes)
    flipped[bytes.length - 40]! ^= 1
    for (const [changed, message, isSeenAtOnce] of [
      [null, /000000011\.entries.*missing/, true],
      [bytes.subarray(0, bytes.length - 30), /truncated/, false],
      [bytes.subarray(0, -16), /truncated/, false],
      [store.objects.get(folder + merged[0])!, /a copy of file 1/, true],
      [flipped, /000000011-000000020\.entries/, false],
    ] as const) {
      if (changed === null) store.objects.delete(name)
      else store.objects.set(name, changed)
      assert.match((await found(true, [first, second])).problems.join(), message)
      const [before, after] = await periods(!isSeenAtOnce)
      assert.deepEqual(
        [before!.fromMs, after],
        [first.latestMs, { fromMs: second.latestMs, throughMs: whole!.throughMs }],
      )
      assert.ok(before!.throughMs < second.latestMs)
    }
    assert.match((await survey(storage, 'other')).problems[0]!, /belongs to another cluster, c1/)
  })

  it('have no end if the newest one is damaged', async () => {
    const { store, found } = await rounds()
    const name = folder + fileName(35)
    store.objects.set(name, store.objects.get(name)!.subarray(0, -1))
    assert.equal((await found(false)).hasEnd, false)
  })

  it('are intact if a replaced writer creates one that has been merged or pruned', async () => {
    const { store, storage, found, second, merge, names } = await rounds()
    await prune(storage, clusterId, [second], second.run)
    const intact = rangesOf((await found()).chains, [second])
    for (const sequence of [5, 22])
      store.objects.set(
        folder + fileName(sequence),
        await fileWith({ ...headerOf(sequence), writer: 1 }, { throughMs: 1, excerpts: [] }),
      )
    const { chains, problems } = await found(true, [second])
    assert.deepEqual([rangesOf(chains, [second]), problems], [intact, []])
    await merge()
    await prune(storage, clusterId, [second], second.run)
    assert.deepEqual(names().slice(0, 2), [merged[2], fileName(31)])
  })

  it('are deleted with the last backup that needs them', async () => {
    const { store, storage, first, second, periods, names } = await rounds()
    const images = [imageName(first, 0, 3), imageName(first, 0, 30), imageName({ run: '0f' }, 0, 99)]
    const unfinished = [`${fileName(7)}.0a.new`, `${images[0]}.0a.part`]
    for (const name of [...images, ...unfinished]) store.objects.set(folder + name, Buffer.alloc(0))
    const [{ throughMs }] = (await periods(false)) as [{ fromMs: number; throughMs: number }]
    await prune(storage, clusterId, [first, second], first.run)
    assert.equal(names().length, 12)
    await prune(storage, clusterId, [second], first.run)
    assert.deepEqual(
      names(),
      [merged[2], ...[31, 32, 33, 34, 35].map(each => fileName(each)), images[1]].sort(),
    )
    assert.deepEqual(await periods(true), [{ fromMs: second.latestMs, throughMs }])
    await prune(storage, clusterId, [], null)
    assert.deepEqual(names(), [])
  })

  it('restore the times after a later backup if the disk has lost one, which stops the pruning', async () => {
    const { store, storage, first, second, found } = await rounds()
    store.before = (operation, name) => {
      if (operation === 'read' && name.endsWith(merged[0]))
        throw new StorageError(storage.pathOf(merged[0]), 'EIO', 'EIO')
    }
    const { chains, problems } = await found(false, [first, second])
    assert.deepEqual(
      [rangesOf(chains, [first, second]).map(({ base }) => base), problems.length],
      [[second], 1],
    )
    await assert.rejects(prune(storage, clusterId, [second], first.run), { reason: 'EIO' })
  })

  it('are all kept if a header cannot be read, and from a damaged one on', async () => {
    const { store, storage, first, second, names } = await rounds()
    const before = names()
    store.before = (operation, name) => {
      if (operation === 'read' && name.endsWith(merged[0])) throw injected('EIO')
    }
    await assert.rejects(prune(storage, clusterId, [first, second], first.run), { reason: 'EIO' })
    store.before = () => {}
    store.objects.set(folder + merged[0], Buffer.from('damaged'))
    await prune(storage, clusterId, [first, second], first.run)
    assert.deepEqual(names(), before)
  })
})

describe('merging', () => {
  it('keeps every entry, and deletes the single files in a later pass', async () => {
    const { storage, found, merge, names, periods } = await rounds(false)
    const state = async () => [
      await lastIndexesIn(storage, (await found()).chains[0]!.files),
      await periods(true),
    ]
    const before = await state()
    await merge()
    assert.deepEqual([names().length, await state()], [38, before])
    await merge()
    assert.deepEqual([names().slice(0, 4), await state()], [[...merged, fileName(31)], before])
  })

  it('skips files that were pruned after its listing', async () => {
    for (const step of ['reads headers', 'creates', 'deletes']) {
      const world = await rounds(false)
      const { storage, second } = world
      const limits = { ...mergeLimits, countMax: 4 }
      const merger =
        step === 'reads headers'
          ? new Merger({ storage, clusterId, compresses: false, limits })
          : world.merger
      if (step === 'deletes') await world.merge()
      const listing = await storage.list()
      await prune(storage, clusterId, [second], second.run)
      const before = await world.periods(true)
      await merger.merge(listing, () => true)
      assert.deepEqual([merger.damaged.size, await world.periods(true)], [0, before], step)
    }
  })

  it('does not disturb a reader that has listed the single files', async () => {
    const { store, storage, found, merge } = await rounds(false)
    const { chains } = await found()
    const [expected, singles] = [await lastIndexesIn(storage, chains[0]!.files), store.copy()]
    for (const _ of ['creates', 'deletes']) await merge()
    assert.deepEqual(await lastIndexesIn(storage, chains[0]!.files), expected)
    const later = store.copy()
    const become = ({ objects }: typeof store) => {
      store.objects.clear()
      for (const [name, bytes] of objects) store.objects.set(name, bytes)
    }
    for (const readsBefore of [3, 40]) {
      become(singles)
      let reads = 0
      store.before = operation => void (operation === 'read' && ++reads === readsBefore && become(later))
      const again = await found()
      assert.deepEqual(
        [again.problems, again.chains.map(({ throughMs }) => throughMs)],
        [[], [chains[0]!.throughMs]],
      )
    }
  })

  it('repeats a merge whose result is damaged, and merges around a damaged single file', async () => {
    const { store, merge, merger, names, found } = await rounds(false)
    const cut = (name: string) =>
      store.objects.set(folder + name, store.objects.get(folder + name)!.subarray(0, -1))
    cut(fileName(25))
    await merge()
    cut(merged[0])
    await merge()
    assert.deepEqual(
      [merged[0], fileName(2)].map(name => names().includes(name)),
      [false, true],
    )
    for (const _ of ['creates', 'deletes']) await merge()
    assert.deepEqual([...merger.damaged.keys()], [fileName(25)])
    assert.deepEqual(names().slice(0, 4), [merged[0], merged[1], fileName(21, 24), fileName(25)])
    assert.equal((await found()).problems.length, 1)
  })

  it('keeps a damaged merged file, and the single ones, once some of those are gone', async () => {
    const { store, merge, merger, names } = await rounds(false)
    await merge()
    store.objects.set(folder + merged[0], store.objects.get(folder + merged[0])!.subarray(0, -1))
    store.objects.delete(folder + fileName(1))
    await merge()
    assert.deepEqual(
      [[...merger.damaged.keys()], names().slice(0, 2)],
      [[merged[0]], [merged[0], fileName(2)]],
    )
  })

  for (const isNoticed of [true, false])
    it(`leaves out a late file under a pruned number, ${isNoticed ? 'after' : 'without'} a pass in between`, async () => {
      const { store, storage, merge, merger, names, write, backUp, found } = await setUp()
      await write(7)
      const base = backUp()
      const { files } = (await found()).chains[0]!
      const { name, header } = files[3]!
      await storage.remove(files.slice(0, 4).map(each => each.name))
      if (isNoticed) await merge()
      store.objects.set(folder + name, await fileWith(header, { throughMs: header.through_ms, excerpts: [] }))
      await write(12)
      for (const _ of ['notices', 'creates', 'deletes']) await merge()
      assert.deepEqual((await found(true, [base])).problems, [])
      assert.deepEqual([names().slice(0, 2), merger.damaged.size], [[name, fileName(5, 14)], 0])
    })

  it('continues past a file that cannot be deleted', async () => {
    const { store, merge, names, write } = await setUp()
    await write(25)
    store.before = (operation, name) => {
      if (operation === 'remove' && name.endsWith(fileName(1))) throw injected('EPERM')
    }
    await merge()
    await write(10)
    for (const _ of ['creates', 'deletes']) await assert.rejects(merge(), { reason: 'EPERM' })
    assert.deepEqual(
      [fileName(21, 30), fileName(21), fileName(11)].map(name => names().includes(name)),
      [true, false, false],
    )
  })
})

describe('an archive of release 0.7.0', () => {
  const blocks = [2, 3].map(index => ({ throughMs: 400 + index, excerpts: [excerptOf(0, index, index)] }))

  it('is continued without a gap, in front of an interrupted write, and its files are not merged', async () => {
    const { archiver, logs, write, found, merge, names } = await setUp({
      async prepare({ objects }, logs) {
        logs.last[0] = 3
        objects.set(`${folder}000000001.open`, (await fileWith(headerOf(1), ...blocks)).subarray(0, -3))
        objects.set(`${folder}000000002.open`, Buffer.alloc(5))
      },
    })
    await write(12)
    for (const _ of ['creates', 'deletes']) await merge()
    assert.deepEqual(
      [archiver.run, logs.gaps, names().slice(0, 2)],
      ['ab', [], ['000000001.open', fileName(2, 11)]],
    )
    const { chains, problems } = await found()
    assert.deepEqual([chains.length, problems], [1, []])
  })

  it('has no end if its open file is missing, and ignores an earlier copy of a complete one', async () => {
    const { store, archiver, found } = await setUp()
    await archiver.stop()
    const first = await fileWith(headerOf(1), ...blocks)
    const next = {
      ...headerOf(2),
      previous_bytes: first.length,
      through_ms: 403,
      positions: positionsAt(3, 1, 1),
    }
    store.objects.clear()
    store.objects.set(`${folder}000000001.open`, first.subarray(0, 300))
    store.objects.set(folder + fileName(1), first)
    store.objects.set(`${folder}000000002.open`, await fileWith(next))
    const { problems, hasEnd, chains } = await found()
    assert.deepEqual([problems, hasEnd, chains.map(({ throughMs }) => throughMs)], [[], true, [403]])
    store.objects.delete(`${folder}000000002.open`)
    assert.equal((await found(false)).hasEnd, false)
  })
})
