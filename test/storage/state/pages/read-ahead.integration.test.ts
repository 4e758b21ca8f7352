import assert from 'node:assert/strict'
import { closeSync, openSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it, type TestContext } from 'node:test'
import { threadReads } from '../../../../src/base/system/page-cache.ts'
import { openEnvironment, openRows } from '../../../../src/storage/state/lmdb/lmdb-env.ts'
import { TreeWalker } from '../../../../src/storage/state/pages/lmdb-tree.ts'
import { ReadAhead } from '../../../../src/storage/state/pages/read-ahead.ts'
import { temporaryDirectory } from '../../../support/cluster-node.ts'
import { evict } from '../../../support/page-cache.ts'

const directory = temporaryDirectory()
const path = join(directory, 'data.mdb')
const root = openEnvironment(directory, 16, false, true)
after(async () => {
  await root.close()
  rmSync(directory, { recursive: true, force: true })
})

const keyOf = (i: number) => `k${(Math.imul(i, 2654435761) >>> 0).toString(16)}`
const databases = {
  small: { rows: openRows(root, 'small'), count: 40_000, valueBytes: 200 },
  large: { rows: openRows(root, 'large'), count: 1_000, valueBytes: 20_000 },
}
// The pages of both databases are mixed in the file.
for (let part = 0; part < 10; part++)
  root.transactionSync(() => {
    for (const { rows, count, valueBytes } of Object.values(databases))
      for (let i = part; i < count; i += 10) void rows.put(keyOf(i), Buffer.alloc(valueBytes))
  })

function bytesReadBy(work: () => void): number {
  const before = threadReads().sectors
  work()
  return 512 * (threadReads().sectors - before)
}

/** Runs `work` on an evicted file. Returns null if the file cannot be evicted. */
function coldBytes(context: TestContext, work: () => void): number | null {
  root.resetReadTxn()
  if (evict(path)) return bytesReadBy(work)
  context.skip('the temporary directory is not on a disk')
  return null
}

describe('the state file with a cold page cache', () => {
  it('is read one page at a time by random reads', context => {
    const bytes = coldBytes(context, () => {
      for (let i = 0; i < 100; i++) assert.ok(databases.small.rows.get(keyOf(i)))
    })
    if (bytes !== null) assert.ok(bytes < 100 * 3 * 4_096, `${bytes} bytes`)
  })

  it('is loaded in whole blocks by a scan, if the cache can hold all of it', context => {
    const [inPages, inBlocks] = [0, Number.POSITIVE_INFINITY].map(cacheBytes =>
      coldBytes(context, () => {
        const ahead = new ReadAhead(root, 'small', () => cacheBytes)
        for (const { key } of databases.small.rows.getRange({ start: '\x00' })) ahead.scan(key)
      }),
    )
    if (inPages != null) assert.ok(inBlocks! > inPages)
  })

  for (const [name, { rows, count, valueBytes }] of Object.entries(databases)) {
    it(`is loaded ahead of a scan of ${name} values, without the pages of other databases`, context => {
      let requested = 0
      const bytes = coldBytes(context, () => {
        const ahead = new ReadAhead(root, name, () => 0)
        requested += bytesReadBy(() => ahead.scan(''))
        for (const { key } of rows.getRange({ start: '\x00' }))
          requested += bytesReadBy(() => ahead.scan(key))
      })
      if (bytes === null) return
      assert.ok(requested > 0.95 * bytes && bytes < 2 * count * valueBytes, `${requested} of ${bytes} bytes`)
    })

    it(`is loaded ahead of an update of ${name} values`, context => {
      const updated = Array.from({ length: 1_000 }, (_, i) => ({ key: keyOf(i) }))
      updated.sort((a, b) => (a.key < b.key ? -1 : 1))
      let requested = 0
      const bytes = coldBytes(context, () => {
        const ahead = new ReadAhead(root, name)
        for (const [i, { key }] of updated.entries()) {
          requested += bytesReadBy(() =>
            ahead.update({ length: updated.length, keyAt: at => updated[at]!.key }, i),
          )
          assert.ok(rows.get(key))
        }
      })
      if (bytes !== null) assert.ok(requested > 0.95 * bytes, `${requested} of ${bytes} bytes`)
    })
  }
})

describe('a tree walker', () => {
  it('finds every row in the one leaf that it names for its key, and no missing row', () => {
    const file = openSync(path, 'r')
    const walker = new TreeWalker(file)
    const tree = walker.find('small')!
    assert.equal(tree.entries, databases.small.count)
    for (let i = 0; i < 2 * tree.entries; i += 7) {
      const key = keyOf(i)
      let [leaves, found] = [0, 0]
      walker.walk(tree, key, key, leaf => {
        walker.visitRows(tree, leaf, key, key, () => ++found > 0)
        return ++leaves > 0
      })
      assert.deepEqual([leaves, found], [1, i < tree.entries ? 1 : 0])
    }
    assert.equal(walker.find('smal'), null)
    closeSync(file)
  })
})
