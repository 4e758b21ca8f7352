import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { describe, it } from 'node:test'
import { Archiver } from '../../src/archive/archiver.ts'
import { fileName, imageName } from '../../src/archive/format.ts'
import { readItems } from '../../src/archive/items.ts'
import { type Base, periodsOf, prune, rangeAt, rangesOf, survey } from '../../src/archive/ranges.ts'
import { deferred } from '../../src/lib/deferred.ts'
import { silentLogger } from '../../src/lib/logger.ts'
import { Prng } from '../../src/lib/prng.ts'
import { ManualClock } from '../lib/manual-clock.ts'
import { clusterId, FakeLogs, positionsAt } from './fake-logs.ts'
import { MemoryStorage } from './memory-storage.ts'

const minute = 60_000

async function setUp() {
  const [clock, storage, random] = [new ManualClock(), new MemoryStorage(), new Prng(1)]
  await clock.pass(1_000)
  const logs = new FakeLogs(clock)
  const taken: Error[] = []
  const startArchiver = () => {
    const options = { id: 'a', location: 'here', storage, source: logs, clock, random, log: silentLogger }
    const archiver: Archiver = new Archiver({
      ...options,
      isResponsible: () => true,
      onRun: () => {},
      onTaken: error => {
        taken.push(error)
        void archiver.stop()
      },
    })
    archiver.start()
    return archiver
  }
  const archiver = startArchiver()
  /** Writes one entry to shard 0 per step. */
  const write = async (steps: number, stepMs = 1_000) => {
    for (let step = 0; step < steps; step++) {
      logs.last[0]!++
      await clock.pass(stepMs)
    }
  }
  const backUp = (of = archiver): Base => ({
    run: of.run!,
    positions: positionsAt(...logs.last),
    latestMs: clock.wall(),
  })
  const found = (isThorough = true) => survey(storage, clusterId, isThorough)
  await clock.pass(100)
  return { clock, storage, logs, archiver, startArchiver, taken, write, backUp, found }
}

const names = ({ files }: MemoryStorage) => [...files.keys()].sort()

describe('the archiver', () => {
  it('completes a file every five minutes while there are writes, and never changes it again', async () => {
    const { storage, clock, write, found } = await setUp()
    await write(11, minute / 2)
    assert.deepEqual(names(storage), ['000000001.entries', '000000002.open'])
    const complete = storage.files.get('000000001.entries')
    await clock.pass(30 * minute)
    assert.equal(names(storage).length, 3, 'an idle cluster adds no files')
    assert.equal(storage.files.get('000000001.entries'), complete)
    const { spans, problems } = await found()
    assert.deepEqual([spans.length, problems], [1, []])
    assert.ok(clock.wall() - spans[0]!.throughMs <= 2_000)
  })

  it('is complete only through the time at which every shard was confirmed', async () => {
    const { logs, clock, write, found } = await setUp()
    await write(2)
    logs.leaderless.add(1)
    const lostMs = clock.wall()
    await write(10)
    assert.equal(logs.reported!.positions[0]!.index >= logs.last[0]! - 1, true, 'the others continue')
    assert.ok((await found()).spans[0]!.throughMs <= lostMs)
    logs.leaderless.clear()
    await write(2)
    assert.ok((await found()).spans[0]!.throughMs > lostMs + 10_000)
  })

  it('continues the run of a writer that it replaces, whose last write was interrupted', async () => {
    const { storage, archiver, startArchiver, taken, write, backUp, found, clock } = await setUp()
    const base = backUp()
    await write(5)
    storage.files.set('000000001.open', storage.files.get('000000001.open')!.subarray(0, -3))
    storage.files.set('000000002.open', Buffer.alloc(5))
    const next = startArchiver()
    await write(5)
    assert.deepEqual([taken.length, archiver.run, next.run], [1, null, base.run])
    assert.deepEqual(names(storage), ['000000001.entries', '000000002.open'])
    const { spans, problems } = await found()
    assert.deepEqual(problems, [])
    assert.ok(rangeAt(rangesOf(spans, [base]), clock.wall() - 2_000))
  })

  it('reports only durable positions while the storage is full, and catches up without a gap', async () => {
    const { storage, logs, write, backUp, found } = await setUp()
    const base = backUp()
    await write(3)
    logs.gaps.length = 0
    const stored = logs.last[0]!
    storage.before = operation => {
      if (operation === 'write') throw new Error('ENOSPC: no space left on device')
    }
    await write(30)
    assert.match(logs.reported!.error, /ENOSPC/)
    assert.ok(logs.reported!.positions[0]!.index <= stored)
    storage.before = () => {}
    await write(10)
    const { spans, problems } = await found()
    assert.deepEqual(
      [logs.reported!.error, logs.gaps, problems, periodsOf(rangesOf(spans, [base])).length],
      ['', [], [], 1],
    )
    assert.ok(logs.reported!.positions[0]!.index > stored + 30)
  })

  it('records a gap while the storage hangs, and no backup from before it is rolled past it', async () => {
    const { storage, logs, archiver, clock, write, backUp, found } = await setUp()
    const before = backUp()
    await write(3)
    const hung = deferred<void>()
    storage.before = () => hung.promise
    const hungMs = clock.wall()
    await write(12)
    assert.match(logs.reported!.error, /has not responded for \d+ s/)
    logs.gaps.length = 0
    logs.freed[0] = logs.last[0]!
    await write(6)
    assert.match(logs.gaps[0]!, /no node has the next entries of shard 0/)
    await archiver.covered(before.run)
    assert.ok(!logs.gaps.includes(undefined), 'an earlier backup does not close it')

    hung.resolve()
    await write(3)
    const after = backUp()
    assert.notEqual(after.run, before.run)
    await write(3)
    const { spans, problems } = await found()
    const [first, second] = rangesOf(spans, [before, after])
    assert.deepEqual([problems, first!.base, second!.fromMs], [[], before, after.latestMs])
    assert.ok(first!.throughMs <= hungMs + 1_000)
    await archiver.covered(after.run)
    assert.equal(logs.gaps.at(-1), undefined)
  })

  it('reports a drain only once every shard is confirmed and stored', async () => {
    const { logs, storage, archiver, clock, found } = await setUp()
    logs.leaderless.add(1)
    logs.last[0]!++
    let isDrained: boolean | null = null
    const stoppedMs = clock.wall()
    void archiver.stop(true).then(result => (isDrained = result))
    await clock.pass(2_000)
    storage.before = () => Promise.reject(new Error('EIO'))
    logs.leaderless.clear()
    await clock.pass(2_000)
    assert.equal(isDrained, null)
    storage.before = () => {}
    await clock.pass(2_000)
    assert.equal(isDrained, true)
    assert.ok((await found()).spans[0]!.throughMs >= stoppedMs)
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

  it('records a gap and starts over if its directory was deleted', async () => {
    const { storage, logs, archiver, write } = await setUp()
    const { run } = archiver
    logs.gaps.length = 0
    storage.files.clear()
    await write(5)
    assert.deepEqual(
      [logs.gaps, archiver.run !== run && archiver.run !== null],
      [['its last file is missing or damaged'], true],
    )
  })
})

describe('the files of an archive', () => {
  /** Four files, with a backup in the first and one in the third. */
  async function fourFiles() {
    const world = await setUp()
    const first = world.backUp()
    await world.write(11, minute)
    const second = world.backUp()
    await world.write(6, minute)
    await world.archiver.stop()
    assert.equal(world.storage.files.size, 4)
    const periods = async (isThorough: boolean) =>
      periodsOf(rangesOf((await world.found(isThorough)).spans, [first, second]))
    return { ...world, first, second, periods }
  }

  it('restore nothing from a missing, truncated, damaged or foreign file up to the next backup', async () => {
    const { storage, found, periods, first, second } = await fourFiles()
    const name = '000000002.entries'
    const bytes = storage.files.get(name)!
    const [whole] = await periods(true)
    const flipped = Buffer.from(bytes)
    flipped[bytes.length >> 1]! ^= 1
    for (const [changed, message, isSeenAtOnce] of [
      [null, /000000002\.entries.*missing/, true],
      [bytes.subarray(0, bytes.length >> 1), /truncated/, true],
      [storage.files.get('000000001.entries')!, /a copy of file 1/, true],
      [flipped, /000000002\.entries/, false],
    ] as const) {
      if (changed === null) storage.files.delete(name)
      else storage.files.set(name, changed)
      assert.match((await found()).problems.join(), message)
      const [before, after] = await periods(!isSeenAtOnce)
      assert.deepEqual(
        [before!.fromMs, after],
        [first.latestMs, { fromMs: second.latestMs, throughMs: whole!.throughMs }],
      )
      assert.ok(before!.throughMs < 8 * minute)
    }
    assert.match((await survey(storage, 'other', false)).problems[0]!, /belongs to another cluster, c1/)
  })

  it('have no end if the newest one is missing, and ignore an earlier copy of a complete one', async () => {
    const { storage, found } = await fourFiles()
    storage.files.set('000000003.open', storage.files.get('000000003.entries')!.subarray(0, 300))
    assert.deepEqual([(await found()).problems, (await found()).hasEnd], [[], true])
    storage.files.delete('000000004.open')
    assert.equal((await found(false)).hasEnd, false)
  })

  it('are intact if a replaced writer creates one that has been pruned', async () => {
    const { storage, found, first, second } = await fourFiles()
    const earlier = new Map(storage.files)
    await prune(storage, clusterId, [second], first.run)
    const intact = await found()
    for (const sequence of [1, 2]) {
      const bytes = earlier.get(fileName(sequence, false))!
      const name = fileName(sequence, true)
      storage.files.set(name, bytes)
      const [header, block] = await Readable.from(readItems(storage, name, null)).toArray()
      storage.files.set(name, bytes.subarray(0, header.end))
      for (const isThorough of [false, true]) assert.deepEqual(await found(isThorough), intact)
      // With a block, it is an incomplete copy of a file that was part of the archive.
      storage.files.set(name, bytes.subarray(0, block.end))
      assert.match((await found()).problems.join(), /missing|truncated/)
      storage.files.delete(name)
    }
    // The writer can complete such a file while it is being read.
    storage.files.set(fileName(2, true), earlier.get(fileName(2, false))!.subarray(0, -1))
    storage.before = (operation, name) => {
      const bytes = operation === 'size' && name === fileName(2, true) ? storage.files.get(name) : undefined
      if (bytes !== undefined && storage.files.delete(name)) storage.files.set(fileName(2, false), bytes)
    }
    assert.match((await found()).problems.join(), /truncated/)
  })

  it('can be read while the writer completes one', async () => {
    const { storage, found } = await fourFiles()
    const expected = (await found()).spans.map(({ throughMs }) => throughMs)
    const bytes = storage.files.get('000000004.open')!
    for (const renamedAt of ['size', 'read']) {
      storage.files.delete('000000004.entries')
      storage.files.set('000000004.open', bytes)
      storage.before = (operation, name) => {
        if (operation === renamedAt && name === '000000004.open' && storage.files.delete(name))
          storage.files.set('000000004.entries', bytes)
      }
      const { spans, problems } = await found()
      assert.deepEqual([spans.map(({ throughMs }) => throughMs), problems], [expected, []])
    }
  })

  it('are deleted with the last backup that needs them', async () => {
    const { storage, first, second, periods } = await fourFiles()
    const images = [imageName(first.run, 0, 3), imageName(first.run, 0, 15), imageName('0f', 0, 99)]
    for (const name of images) storage.files.set(name, Buffer.alloc(0))
    const [{ throughMs }] = (await periods(false)) as [{ fromMs: number; throughMs: number }]
    await prune(storage, clusterId, [first, second], first.run)
    assert.equal(storage.files.size, 6)
    await prune(storage, clusterId, [second], first.run)
    assert.deepEqual(names(storage), ['000000003.entries', '000000004.open', images[1]].sort())
    assert.deepEqual(await periods(true), [{ fromMs: second.latestMs, throughMs }])
    await prune(storage, clusterId, [], null)
    assert.deepEqual(names(storage), [])
  })
})
