import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { deflateSync } from 'node:zlib'
import { Intervals } from '../../src/base/lib/intervals.ts'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { DiskSpace } from '../../src/storage/disk-space.ts'
import { ProcessClock, World } from '../sim/world.ts'
import { SimDisk } from '../support/sim-disk.ts'

const mebibyte = 2 ** 20
const reserveBytes = 8 * mebibyte

/** A disk that has `freeBytes` free before the reserve is filled. */
function create(
  freeBytes: number,
  dataBytes?: () => number,
  reusableBytes = () => 0,
  pendingBytes = () => 0,
) {
  const world = new World(1)
  const clock = new ProcessClock(world)
  const disk = new SimDisk({ schedule: run => clock.soon(0.2, run), capacityBytes: freeBytes })
  const size = dataBytes === undefined ? { reserveBytes } : { reserveBytes: 4 * reserveBytes, dataBytes }
  const open = () => new DiskSpace({ disk, clock, log: silentLogger, reusableBytes, pendingBytes, ...size })
  const run = (ms: number, isDone?: () => boolean) => world.run(world.nowMs + ms, isDone)
  return { clock, disk, open, run }
}

describe('disk space', () => {
  it('offers a copy no space that another file has taken since the last check', () => {
    const { disk, open } = create(30 * mebibyte)
    const space = open()
    assert.equal(space.spareBytes, 14 * mebibyte)
    disk.open('other', { create: true }).write(0, new Uint8Array(10 * mebibyte))
    assert.equal(space.spareBytes, 4 * mebibyte)
    space.close()
  })

  it('has a reserve that is filled after startup and counts as free', async () => {
    const { disk, open, run } = create(30 * mebibyte)
    const space = open()
    assert.equal(space.state, 'ok')
    assert.equal(space.reservedBytes, 0)
    assert.ok(await run(60_000, () => space.reservedBytes === reserveBytes))
    await run(1_000)
    assert.equal(disk.open('reserve').size(), reserveBytes)
    assert.equal(space.state, 'ok')
    assert.equal(space.freeBytes, 22 * mebibyte)
    space.close()
    assert.equal(open().reservedBytes, reserveBytes, 'the next start has it already')
  })

  it('is nearly full, but not full, if the rows in memory will take the rest', () => {
    const stateWith = (pending: number) =>
      create(30 * mebibyte, undefined, undefined, () => pending * mebibyte).open().state
    assert.deepEqual([13, 15, 100].map(stateWith), ['ok', 'nearly_full', 'nearly_full'])
  })

  it('is still checked after it has moved to a shared timer', async () => {
    const { clock, open, run } = create(30 * mebibyte)
    const space = open()
    space.checkWith(new Intervals(clock))
    assert.ok(await run(60_000, () => space.freeBytes === 22 * mebibyte))
  })

  it('has a reserve of incompressible bytes that grows with the data', async () => {
    let dataBytes = 0
    const { disk, open, run } = create(200 * mebibyte, () => dataBytes)
    const space = open()
    const held: number[] = []
    for (const mebibytes of [1, 20, 100]) {
      dataBytes = mebibytes * mebibyte
      await run(30_000)
      held.push(space.reservedBytes / mebibyte)
    }
    assert.deepEqual(held, [8, 20, 32])
    const some = disk.open('reserve').read(0, mebibyte)
    assert.ok(deflateSync(some).byteLength > mebibyte)
  })

  it('goes from ok to nearly full to full, which releases the reserve, and recovers automatically', async () => {
    const { disk, open, run } = create(40 * mebibyte)
    const space = open()
    await run(60_000)
    const seen: string[] = []
    for (const leftMebibytes of [9, 7, 3, 1]) {
      disk.fill(leftMebibytes * mebibyte)
      await run(1_000)
      seen.push(`${space.state} ${disk.exists('reserve')}`)
    }
    assert.deepEqual(seen, ['ok true', 'nearly_full true', 'nearly_full true', 'full false'])
    assert.ok(disk.freeBytes() >= reserveBytes, 'what was held is there for those who need it')
    const back: string[] = []
    for (const leftMebibytes of [11, 12, 17, 18]) {
      disk.fill(leftMebibytes * mebibyte)
      await run(1_000)
      back.push(space.state)
    }
    assert.deepEqual(back, ['full', 'nearly_full', 'nearly_full', 'ok'])
    disk.capacityBytes = 100 * mebibyte
    assert.ok(await run(120_000, () => space.reservedBytes === reserveBytes), 'the reserve is made again')
  })

  it('is full while writes fail for lack of space, whatever the file system reports', async () => {
    const { open, run } = create(60 * mebibyte)
    const space = open()
    await run(60_000)
    space.noteNoSpace('EDQUOT')
    assert.equal(space.failure, 'has reached a quota or a file size limit: EDQUOT')
    assert.equal(space.state, 'full')
    assert.equal(space.reservedBytes, 0)
    await run(1_000)
    assert.equal(space.state, 'full')
    assert.ok(await run(5_000, () => space.state === 'ok'))
  })

  it('is full, and offers no space, for as long as a checkpoint is missing', async () => {
    const { open, run } = create(60 * mebibyte)
    const space = open()
    space.noteCheckpoint('EFBIG at page 7')
    await run(60_000)
    space.noteCheckpoint('EFBIG at page 8')
    assert.deepEqual([space.state, space.freeBytes], ['full', 0])
    assert.match(space.failure!, /file size limit: EFBIG at page 7$/)
    space.noteCheckpoint(null)
    assert.deepEqual([space.state, space.freeBytes, space.failure], ['ok', 60 * mebibyte, null])
  })

  it('blames no quota if the file system has too little space', () => {
    const space = create(12 * mebibyte).open()
    space.noteCheckpoint('ENOSPC')
    assert.deepEqual([space.state, space.freeBytes, space.failure], ['full', 12 * mebibyte, null])
  })

  it('is full at the first check if the node starts on a full disk', () => {
    const { open } = create(1 * mebibyte)
    assert.equal(open().state, 'full')
  })

  it('works without a reserve if none can be created', async () => {
    const { disk, open, run } = create(60 * mebibyte)
    disk.fault = (operation, path) =>
      operation === 'open' && path === 'reserve' ? Object.assign(new Error('no'), { code: 'EDQUOT' }) : null
    const space = open()
    await run(30_000)
    assert.equal(space.state, 'ok')
    assert.equal(space.reservedBytes, 0)
  })

  it('counts reusable pages as free, as long as the journal has some real space', async () => {
    let reusableBytes = 0
    const { disk, open, run } = create(40 * mebibyte, undefined, () => reusableBytes)
    const space = open()
    await run(60_000)
    disk.fill(1 * mebibyte)
    await run(1_000)
    assert.equal(space.state, 'full')
    reusableBytes = 100 * mebibyte
    await run(60_000)
    assert.deepEqual([space.state, space.isShort, space.reservedBytes], ['ok', true, 0])
    disk.fill(3 * mebibyte)
    await run(1_000)
    assert.equal(space.state, 'full')
  })
})
