/** The simulator runs long scripts on a replica's own rows. These properties show that a read view is the same. */
import assert from 'node:assert/strict'
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import fc from 'fast-check'
import { emptyBytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import type { RowStore } from '../../../../src/core/keyspace/rows/row-store.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { ViewReader } from '../../../../src/storage/state/lmdb/read-view.ts'
import { readMarks } from '../../../../src/storage/state/upkeep/read-marks.ts'
import { transfer } from '../state-contract.ts'

const directory = mkdtempSync(join(tmpdir(), 'read-view-'))
const store = new LmdbStateStore({ directory, replicasMax: 16, isTemporary: true })
const reader = new ViewReader(store.environment, 0)
after(async () => {
  await store.close()
  rmSync(directory, { recursive: true })
})

let lastNumber = 0
const meta = () => ({ index: ++lastNumber, term: 1, configuration: emptyBytes })
const listed = (rows: RowStore, from = '', to = '\xff\xff\xff\xff\xff\xff') =>
  [...rows.range(from, to)].map(([name, bytes]) => [name, toLatin1(bytes)])

/** `d` starts the rows of another database, and `k` is a header row. */
const key = fc
  .tuple(
    fc.constantFrom('', '', 'd\x01'),
    fc.array(fc.constantFrom('\x00', 'a', 'k', '\x80', '\xff'), { minLength: 1, maxLength: 3 }),
  )
  .map(([prefix, chars]) => prefix + chars.join(''))
const value = fc.oneof(fc.string({ maxLength: 8 }), fc.constantFrom('x'.repeat(100), 'y'.repeat(70_000)))
const writes = fc.array(fc.tuple(key, fc.option(value, { freq: 3 })), { maxLength: 60, size: 'max' })

describe('a read view', () => {
  it('has the rows of the replica, whichever layers they are in and whatever is checkpointed meanwhile', async () => {
    const layer = fc.option(writes, { freq: 4 })
    const ranges = fc.array(fc.tuple(key, key), { minLength: 5 })
    const property = fc.asyncProperty(layer, layer, writes, ranges, async (base, frozen, fresh, bounds) => {
      const replica = ++lastNumber
      const state = store.open(replica)
      const model = new Map<string, string | null>()
      const write = (rows: readonly (readonly [string, string | null])[]) => {
        for (const [name, text] of rows) {
          model.set(name, text)
          if (text === null) state.delete(name)
          else state.put(name, fromLatin1(text))
        }
      }
      const checkpoint = async (rows: typeof base) => {
        if (rows === null) return
        write(rows)
        await state.checkpoint(meta())
      }
      await checkpoint(base)
      const committing = checkpoint(frozen)
      write(fresh)
      await store.withView(replica, async source => {
        const view = reader.open(source)
        const compare = () => {
          reader.refresh()
          const found = [...model.keys()].map(name => view.get(name))
          assert.deepEqual(
            found.map(bytes => (bytes === undefined ? null : toLatin1(bytes))),
            [...model.values()],
          )
          for (const [from, to] of bounds) assert.deepEqual(listed(view, from, to), listed(state, from, to))
          assert.deepEqual(listed(view), listed(state))
        }
        compare()
        await committing
        compare()
        await checkpoint([])
        compare()
      })
      await store.destroy(replica)
    })
    await fc.assert(property, { seed: 47, numRuns: 60 })
  })

  it('continues a range while a checkpoint commits', async () => {
    const replica = ++lastNumber
    const state = store.open(replica)
    const nameOf = (i: number) => `a${1_000 + i}`
    for (let i = 0; i < 2_000; i += 2) state.put(nameOf(i), fromLatin1('old'))
    await state.checkpoint(meta())
    for (let i = 0; i < 2_000; i += 3) state.put(nameOf(i), fromLatin1('new'))
    for (let i = 0; i < 2_000; i += 5) state.delete(nameOf(i))
    await store.withView(replica, async source => {
      const seen: string[][] = []
      for (const [name, bytes] of reader.open(source).range('a', 'b')) {
        if (seen.push([name, toLatin1(bytes)]) !== 100) continue
        await state.checkpoint(meta())
        reader.refresh()
      }
      assert.deepEqual(seen, listed(state))
    })
  })

  it('stays readable until it ends, although its replica installs a snapshot and is destroyed', async () => {
    const [replica, other] = [++lastNumber, ++lastNumber]
    for (const id of [replica, other]) {
      store.open(id).put('a', fromLatin1(String(id)))
      await store.open(id).checkpoint(meta())
    }
    let destroying: Promise<void> | undefined
    await store.withView(replica, async source => {
      const view = reader.open(source)
      const snapshot = await store.open(other).takeSnapshot()
      const staged = store.open(replica).stage(snapshot.manifest)
      transfer(snapshot, staged)
      await staged.verify()
      await staged.install()
      destroying = store.destroy(replica)
      // Both workers handle these requests after any that would drop the view's database.
      await store.open(other).checkpoint(meta())
      for (const each of [snapshot, await store.open(other).takeSnapshot()]) each.release()
      reader.refresh()
      assert.deepEqual(listed(view), [['a', String(replica)]])
    })
    await destroying
    assert.ok(!store.replicas().includes(replica))
  })

  it('reports a damaged page as corruption, and marks the replica in case it crashes the process', async () => {
    const replica = ++lastNumber
    const value = 'a row in a page that will be damaged'
    store.open(replica).put('a', fromLatin1(value))
    await store.open(replica).checkpoint(meta())
    const { path } = store.environment
    const bytes = readFileSync(join(path, 'data.mdb'))
    const file = openSync(join(path, 'data.mdb'), 'r+')
    const [pageBytes, flagsAt] = [4_096, 18]
    const at = bytes.indexOf(value)
    await store.withView(replica, async source => {
      const view = reader.open(source)
      writeSync(file, Buffer.alloc(2), 0, 2, at - (at % pageBytes) + flagsAt)
      assert.throws(() => view.get('a'), { code: 'CORRUPT' })
      assert.throws(() => listed(view), { code: 'CORRUPT' })
      assert.deepEqual(readMarks(path).replicas, [replica])
      reader.close()
      assert.deepEqual(readMarks(path).replicas, [])
    })
    closeSync(file)
    store.declareLost(replica)
  })
})
