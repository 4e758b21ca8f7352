import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import type { Bytes } from '../../../src/base/lib/bytes.ts'
import { RecordBlock } from '../../../src/storage/log/record-block.ts'
import { segmentName } from '../../../src/storage/log/segment-context.ts'
import { Store, storeHeaderBytes } from '../../../src/storage/log/store.ts'
import { filesOfLog, reuseRecords } from '../../../src/storage/records/record-reuse.ts'
import { SimDisk } from '../../support/sim-disk.ts'
import { blockOf } from '../log/single-records.ts'

/** Writes the records [from, to) as one file, and returns its path. */
function write(
  disk: SimDisk,
  directory: string,
  records: readonly Bytes[],
  from: number,
  to: number,
): string {
  disk.makeDirectory(directory)
  const path = `${directory}/${segmentName(from)}.store`
  const store = Store.create(disk, path, { salt: directory.length * 1_000 + from, baseOffset: from })
  store.appendBlock(blockOf(records.slice(from, to)))
  store.close()
  return path
}

function contentOf(disk: SimDisk, path: string): Buffer {
  const file = disk.open(path)
  const bytes = Buffer.from(file.read(0, file.size()))
  file.close()
  return bytes
}

/** Rebuilds the sender's file of the records [from, to). Returns it, and the valid part of the result. */
function rebuild(
  disk: SimDisk,
  records: readonly Bytes[],
  from: number,
  to: number,
  directories: readonly string[],
) {
  const sent = contentOf(disk, write(disk, 'sender', records, from, to))
  const staged = disk.open('staged', { create: true })
  staged.write(0, sent.subarray(0, storeHeaderBytes))
  staged.close()
  const sources = directories.map(directory => filesOfLog(disk, directory))
  const length = reuseRecords(disk, 'staged', sent.length, sources)
  return { sent, rebuilt: contentOf(disk, 'staged').subarray(0, length) }
}

const newDisk = () => new SimDisk({ schedule: run => run() })
const sizeOf = (records: readonly Bytes[]) =>
  records.reduce((sum, { length }) => sum + 8 + length, storeHeaderBytes)
const twenty = Array.from({ length: 20 }, (_, i) => new Uint8Array(10 + i).fill(i))

describe('a record file that is rebuilt from local records', () => {
  it('equals the sender’s as far as they reach, whatever their salts and boundaries', () => {
    const offset = fc.nat(40)
    fc.assert(
      fc.property(
        fc.array(fc.uint8Array({ maxLength: 60 }), { minLength: 40, maxLength: 40 }),
        fc.uniqueArray(offset, { minLength: 2, maxLength: 6 }),
        fc.uniqueArray(offset, { minLength: 2, maxLength: 2 }),
        (records, unsorted, wanted) => {
          const disk = newDisk()
          const bounds = unsorted.toSorted((a, b) => a - b)
          const [from, to] = wanted.toSorted((a, b) => a - b) as [number, number]
          for (let i = 1; i < bounds.length; i++) write(disk, 'own', records, bounds[i - 1]!, bounds[i]!)
          const { sent, rebuilt } = rebuild(disk, records, from, to, ['own'])
          const reached = bounds[0]! > from ? from : Math.max(from, Math.min(to, bounds.at(-1)!))
          assert.deepEqual(rebuilt, sent.subarray(0, sizeOf(records.slice(from, reached))))
        },
      ),
    )
  })

  it('keeps the offsets of compressed batches, which span several', () => {
    const disk = newDisk()
    const block = new RecordBlock(1_000)
    for (const [i, data] of twenty.entries())
      block.add(new Uint8Array(0), data, 0, data.length, 0, 0, 1 + (i % 3))
    const [own, sent] = ['own', 'sent'].map((path, salt) => {
      const store = Store.create(disk, path, { salt, baseOffset: 7 })
      store.appendBlock(block)
      store.close()
      return contentOf(disk, path)
    })
    Store.create(disk, 'staged', { salt: 1, baseOffset: 7 }).close()
    assert.equal(reuseRecords(disk, 'staged', sent!.length, [[{ path: 'own', baseOffset: 7 }]]), own!.length)
    assert.deepEqual(contentOf(disk, 'staged'), sent)
  })

  it('continues in the next source where one is damaged', () => {
    const disk = newDisk()
    const damaged = disk.open(write(disk, 'own', twenty, 0, 20))
    damaged.write(sizeOf(twenty.slice(0, 7)) + 9, Uint8Array.of(0xff))
    damaged.close()
    assert.equal(rebuild(disk, twenty, 2, 18, ['own']).rebuilt.length, sizeOf(twenty.slice(2, 7)))
    write(disk, 'earlier', twenty, 5, 20)
    const { sent, rebuilt } = rebuild(disk, twenty, 2, 18, ['own', 'earlier'])
    assert.deepEqual(rebuilt, sent)
  })
})
