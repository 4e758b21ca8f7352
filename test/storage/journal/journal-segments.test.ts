import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { SegmentFiles } from '../../../src/storage/journal/journal-segments.ts'
import { SimDisk } from '../../support/sim-disk.ts'

/** The disk finishes nothing in the background until `drain` is called. */
function setUp() {
  const pending: (() => void)[] = []
  const disk = new SimDisk({ schedule: run => void pending.push(run) })
  disk.makeDirectory('journal')
  const files = new SegmentFiles(disk, 'journal', { firstBytes: 4_096, bytesMax: 4_096 }, 4_096)
  const drain = () => {
    while (pending.length > 0) pending.shift()!()
  }
  return { disk, files, drain }
}

describe('the files of the journal', () => {
  it('are deleted in the background, and closing waits for that', () => {
    const { disk, files, drain } = setUp()
    for (let i = 0; i < 2; i++) files.release(files.create(true))
    let namesAtClose: string[] | null = null
    files.close(() => {
      namesAtClose = disk.list('journal')
    })
    assert.deepEqual([disk.list('journal').length, namesAtClose], [2, null])
    drain()
    assert.deepEqual(namesAtClose, ['segment-000001'])
  })

  it('get a spare without waiting for the disk', () => {
    const { disk, files, drain } = setUp()
    disk.syncDirectory = () => assert.fail('the directory was synced on the main thread')
    files.prepare(assert.fail)
    assert.equal(files.freeCount, 0)
    drain()
    assert.equal(files.take().file.size(), 4_096)
  })

  it('get no spare whose name is not durable', () => {
    const { disk, files, drain } = setUp()
    const errors: Error[] = []
    disk.failOnce('syncDirectory')
    files.prepare(error => errors.push(error))
    drain()
    assert.deepEqual([errors.length, files.freeCount, disk.list('journal')], [1, 0, []])
  })
})
