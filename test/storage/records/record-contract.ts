import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { isError } from '../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { pack } from '../../../src/base/lib/packed.ts'
import { runToEnd } from '../../../src/base/lib/pausable.ts'
import type { ReplicaState, Snapshot, StagedSnapshot, StateStore } from '../../../src/cluster/shard/ports.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import type { PartitionId } from '../../../src/core/keyspace/streams/partitions.ts'
import { decodeStored, encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import type { Disk } from '../../../src/storage/log/ports.ts'
import { type StateHarness, transfer } from '../state/state-contract.ts'

/** A state harness that also exposes the disk that holds the records. */
export interface RecordHarness extends StateHarness {
  readonly disk: Disk
}

/** Small enough for a handful of records to fill several files. */
export const contractSegmentBytes = 400

const one: PartitionId = { stream: 3, partition: 0 }
const other: PartitionId = { stream: 3, partition: 1 }
const key = fromUtf8('orders/0')
const meta = (index: number) => ({ index, term: 1, configuration: fromUtf8('') })
const record = (value: string) => encodeRecord({ value: fromUtf8(value), key: null, headers: [], type: 0 })
const some = (from: number, to: number, note = '') =>
  Array.from({ length: to - from }, (_, i) => record(`record ${from + i}${note}`))

/** The partitions in a replica's state, as the entry at `index` sees them. */
function at(state: ReplicaState, index: number) {
  const keyspace = new Keyspace(state)
  keyspace.startEntry(index, 1_000 * index, 1)
  return keyspace.partitions
}

function valuesOf(state: ReplicaState, id = one): string[] {
  const partitions = at(state, 1_000)
  const { start, end } = partitions.find(id) ?? { start: 0, end: 0 }
  const values: string[] = []
  while (start + values.length < end) {
    const { records } = partitions.read(id, start + values.length, 100, 1_000)
    assert.ok(records.length > 0)
    values.push(...records.views().map(retained => toUtf8(decodeStored(retained).value)))
  }
  return values
}

const named = (from: number, to: number, note = '') =>
  Array.from({ length: to - from }, (_, i) => `record ${from + i}${note}`)

const filesOf = (disk: Disk, directory = 'streams'): string[] =>
  disk
    .list(directory)
    .flatMap(name => (name.includes('.') ? [`${directory}/${name}`] : filesOf(disk, `${directory}/${name}`)))

/** Waits for a condition, because files are deleted asynchronously. */
async function until(condition: () => boolean): Promise<void> {
  const deadline = performance.now() + 5_000
  while (!condition()) {
    assert.ok(performance.now() < deadline, 'not within 5 s')
    await new Promise(resolve => setImmediate(resolve))
  }
}

async function moved(from: ReplicaState, to: ReplicaState): Promise<void> {
  const snapshot = await from.takeSnapshot()
  const staged = to.stage(snapshot.manifest)
  transfer(snapshot, staged)
  await staged.verify()
  await staged.install()
  snapshot.release()
}

/** Stages a snapshot as a replica does, and returns the bytes that were reused. */
async function download(snapshot: Snapshot, staged: StagedSnapshot): Promise<number> {
  let reusedBytes = 0
  for (;;) {
    reusedBytes += await staged.reuse()
    const next = staged.next()
    if (next === null) return reusedBytes
    staged.write(next.part, next.position, snapshot.read(next.part, next.position, next.length))
  }
}

/** The space that the first records take in files. */
function bytesOfRecords(state: ReplicaState, count: number): number {
  const { records } = at(state, 1_000).read(one, 0, count, Number.MAX_SAFE_INTEGER)
  return records.bytes + 8 * count
}

/** Checks that rows and record files agree across checkpoints, restarts and snapshots. */
export function recordContract(name: string, create: () => RecordHarness): void {
  describe(`${name} with streams`, () => {
    let harness: RecordHarness
    let store: StateStore
    const reopen = async () => {
      await store.close()
      store = harness.open()
    }
    beforeEach(() => {
      harness = create()
      store = harness.open()
    })
    afterEach(async () => {
      await store.close()
      await harness.dispose()
    })

    it('serves records at once, whether or not they are in its files yet', async () => {
      const state = store.open(1)
      assert.equal(at(state, 5).append(one, key, [pack(some(0, 10))]), 0)
      assert.equal(at(state, 6).append(one, key, [pack(some(10, 12))]), 10)
      assert.deepEqual(valuesOf(state), named(0, 12))
      await state.checkpoint(meta(6))
      assert.equal(at(state, 7).append(one, key, [pack(some(12, 15))]), 12)
      assert.deepEqual(valuesOf(state), named(0, 15))
      assert.throws(
        () => at(state, 8).read(one, 16, 1, 1),
        error => isError(error, 'OFFSET_OUT_OF_RANGE') && error.facts.start === 0 && error.facts.end === 15,
      )
    })

    it('returns to its last checkpoint at startup, so that the journal’s records are appended again', async () => {
      at(store.open(1), 5).append(one, key, [pack(some(0, 20))])
      await store.open(1).checkpoint(meta(5))
      at(store.open(1), 6).append(one, key, [pack(some(20, 30, ' lost'))])
      at(store.open(1), 6).append(other, key, [pack(some(0, 3))])
      await reopen()
      const state = store.open(1)
      assert.deepEqual([valuesOf(state), valuesOf(state, other)], [named(0, 20), []])
      assert.equal(at(state, 6).append(one, key, [pack(some(20, 22))]), 20)
      await state.checkpoint(meta(6))
      await reopen()
      assert.deepEqual(valuesOf(store.open(1)), named(0, 22))
    })

    /** The child has a checkpoint of the parent's rows, but no records yet. */
    async function startChild(replica: number): Promise<ReplicaState> {
      const child = store.open(replica)
      for (const [row, value] of store.open(1).range('p', 'q')) child.put(row, value)
      await child.checkpoint(meta(0))
      return child
    }

    it('shares the records of a parent with its child, which alone appends to them', async () => {
      const parent = store.open(1)
      for (let i = 0; i < 30; i++) at(parent, 5).append(one, key, [pack(some(i, i + 1))])
      at(parent, 5).trim(one, 12)
      at(parent, 5).append(other, key, [pack(some(0, 3))])
      at(parent, 5).trim(other, 3)
      const child = await startChild(2)
      await assert.rejects(child.inheritRecords(parent), /before its last entry is in a checkpoint/)
      await parent.checkpoint(meta(5))
      await child.inheritRecords(parent)
      await child.checkpoint(meta(5))
      for (const id of [one, other]) at(child, 6).append(id, key, [pack(some(30, 32))])
      await child.checkpoint(meta(6))
      // The parent finds the child's records after the end of its last file, and must leave them there when it closes.
      for (let starts = 0; starts < 2; starts++) {
        await reopen()
        assert.deepEqual([valuesOf(store.open(1)), valuesOf(store.open(1), other)], [named(12, 30), []])
      }
      await store.destroy(1)
      await reopen()
      const again = store.open(2)
      assert.deepEqual([valuesOf(again), valuesOf(again, other)], [named(12, 32), named(30, 32)])
    })

    it('links the records of a child ahead, and drops those that the parent has dropped since', async () => {
      const parent = store.open(1)
      for (let i = 0; i < 30; i++)
        for (const id of [one, other]) at(parent, 5).append(id, key, [pack(some(i, i + 1))])
      await parent.checkpoint(meta(5))
      const child = await startChild(2)
      runToEnd(child.linkRecords(parent))
      await child.checkpoint(meta(0))
      for (let i = 30; i < 60; i++) {
        at(parent, 6).append(one, key, [pack(some(i, i + 1))])
        if (i % 10 === 0) await parent.checkpoint(meta(6))
      }
      at(parent, 6).trim(one, 45)
      at(parent, 6).trim(other, 30)
      await parent.checkpoint(meta(6))
      await startChild(2)
      await child.inheritRecords(parent)
      await child.checkpoint(meta(6))
      assert.deepEqual(valuesOf(child), named(45, 60))
      const storesOf = (replica: number) =>
        filesOf(harness.disk, `streams/${replica}/1/3/0-5`).filter(path => path.endsWith('.store')).length
      await until(() => storesOf(2) === storesOf(1) && harness.disk.list('streams/2/1/3').length === 1)
      await reopen()
      assert.deepEqual([valuesOf(store.open(2)), valuesOf(store.open(2), other)], [named(45, 60), []])
    })

    it('splits a parent again whose child was left unfinished', async () => {
      at(store.open(1), 5).append(one, key, [pack(some(0, 20))])
      await store.open(1).checkpoint(meta(5))
      await (await startChild(2)).inheritRecords(store.open(1))
      await reopen()
      store.open(2).openRecords()
      await store.destroy(2)
      const child = await startChild(2)
      await child.inheritRecords(store.open(1))
      await child.checkpoint(meta(5))
      await reopen()
      assert.deepEqual([valuesOf(store.open(1)), valuesOf(store.open(2))], [named(0, 20), named(0, 20)])
    })

    it('tells an observer of every write, and of a snapshot that replaces its rows', async () => {
      const [source, state] = [store.open(1), store.open(2)]
      const seen: (string | null)[] = []
      state.observe(row => seen.push(row))
      for (const row of ['ka', 'fa']) {
        state.put(row, key)
        state.delete(row)
      }
      await source.checkpoint(meta(5))
      await moved(source, state)
      state.observe(null)
      state.put('kb', key)
      assert.deepEqual(seen, ['ka', 'ka', 'fa', 'fa', null])
    })

    it('finds timestamps in its files and after them, across a restart and a trim', async () => {
      const state = store.open(1)
      for (let index = 1; index <= 30; index++)
        at(state, index).append(one, key, [pack(some(index, index + 2))])
      await state.checkpoint(meta(30))
      const partitions = at(state, 31)
      assert.equal(partitions.seek(one, 0), 0)
      assert.equal(partitions.seek(one, 7_000), 12)
      assert.equal(partitions.seek(one, 7_001), 14)
      assert.equal(partitions.seek(one, 30_001), 60)
      await reopen()
      const again = store.open(1)
      for (let index = 31; index <= 33; index++)
        at(again, index).append(one, key, [pack(some(2 * index, 2 * index + 2))])
      at(again, 34).trim(one, 5)
      const found = [0, 3_000, 3_001, 30_000, 30_001, 32_000, 33_000, 33_001]
      assert.deepEqual(
        found.map(timeMs => at(again, 34).seek(one, timeMs)),
        [5, 5, 6, 58, 60, 62, 64, 66],
      )
      assert.equal(at(again, 34).seek(other, 0), 0)
    })

    it('frees trimmed space only after a checkpoint records the trim', async () => {
      const state = store.open(1)
      for (let index = 1; index <= 5; index++) {
        at(state, index).append(one, key, [pack(some(8 * (index - 1), 8 * index))])
        await state.checkpoint(meta(index))
      }
      const before = filesOf(harness.disk).length
      assert.equal(at(state, 6).trim(one, 35), 35)
      assert.equal(at(state, 6).trim(one, 10), 35)
      assert.equal(filesOf(harness.disk).length, before)
      assert.throws(() => at(state, 7).trim(one, 41), { code: 'OFFSET_OUT_OF_RANGE' })
      await reopen()
      assert.deepEqual(valuesOf(store.open(1)), named(0, 40))
      at(store.open(1), 6).trim(one, 35)
      await store.open(1).checkpoint(meta(6))
      await until(() => filesOf(harness.disk).length < before)
      await reopen()
      assert.deepEqual(valuesOf(store.open(1)), named(35, 40))
      at(store.open(1), 7).trim(one, 40)
      await store.open(1).checkpoint(meta(7))
      await reopen()
      assert.equal(at(store.open(1), 8).append(one, key, [pack(some(40, 41))]), 40)
      assert.deepEqual(valuesOf(store.open(1)), named(40, 41))
    })

    it('deletes the files of a deleted stream only after a checkpoint records the deletion', async () => {
      const state = store.open(1)
      at(state, 5).append(one, key, [pack(some(0, 20))])
      await state.checkpoint(meta(5))
      assert.equal(at(state, 6).drop(4, []), 1)
      assert.throws(() => at(state, 7).append(one, key, [pack(some(0, 2))]), { code: 'NO_SUCH_STREAM' })
      await reopen()
      assert.deepEqual(valuesOf(store.open(1)), named(0, 20))
      at(store.open(1), 6).drop(4, [])
      await store.open(1).checkpoint(meta(6))
      await until(() => filesOf(harness.disk).length === 0)
      await reopen()
      assert.throws(() => at(store.open(1), 7).append(one, key, [pack(some(0, 2))]), {
        code: 'NO_SUCH_STREAM',
      })
    })

    it('has the same size in memory, in files, and after a snapshot', async () => {
      const [source, target] = [store.open(1), store.open(2)]
      at(source, 5).append(one, key, [pack(some(0, 10, 'x'.repeat(10_000)))])
      const sizes = [source.storedBytes]
      await source.checkpoint(meta(5))
      await moved(source, target)
      sizes.push(source.storedBytes, target.storedBytes)
      for (const bytes of sizes) assert.ok(bytes > 100_000 && bytes < 105_000, sizes.join())
    })

    it('downloads only the records of a snapshot that it lacks', async () => {
      const [source, target] = [store.open(1), store.open(2)]
      for (let i = 0; i < 100; i += 4) {
        at(source, 5).append(one, key, [pack(some(i, i + 4))])
        await source.checkpoint(meta(5))
      }
      at(target, 5).append(one, key, [pack(some(0, 70))])
      await target.checkpoint(meta(5))
      const snapshot = await source.takeSnapshot()
      const staged = target.stage(snapshot.manifest)
      assert.equal(await download(snapshot, staged), bytesOfRecords(target, 70))
      await staged.verify()
      await staged.install()
      assert.deepEqual(valuesOf(target), named(0, 100))
    })

    it('downloads a file of a snapshot whole if its own records differ', async () => {
      const [source, target] = [store.open(1), store.open(2)]
      at(source, 5).append(one, key, [pack(some(0, 5, ' a'))])
      at(target, 5).append(one, key, [pack(some(0, 5, ' b'))])
      await Promise.all([source.checkpoint(meta(5)), target.checkpoint(meta(5))])
      const snapshot = await source.takeSnapshot()
      const staged = target.stage(snapshot.manifest)
      assert.ok((await download(snapshot, staged)) > 0)
      await assert.rejects(staged.verify(), { code: 'CORRUPT' })
      assert.equal(staged.next()?.part.startsWith('log.'), true)
      assert.equal(await download(snapshot, staged), 0)
      await staged.verify()
      await staged.install()
      assert.deepEqual(valuesOf(target), named(0, 5, ' a'))
    })

    it('installs a snapshot of a partition that had a file and was then emptied', async () => {
      const state = store.open(1)
      at(state, 5).append(one, key, [pack(some(0, 3))])
      await state.checkpoint(meta(5))
      at(state, 6).trim(one, 3)
      await state.checkpoint(meta(6))
      await moved(state, store.open(2))
      assert.equal(at(store.open(2), 7).append(one, key, [pack(some(3, 4))]), 3)
      assert.deepEqual(valuesOf(store.open(2)), named(3, 4))
    })

    it('starts at the start offset of a copy, across checkpoints, restarts and snapshots', async () => {
      const copied = (state: ReplicaState, index: number, from: number, to: number) =>
        at(state, index).copy(
          one,
          key,
          from,
          Array(to - from).fill(index),
          some(from, to).map(each => pack([each])),
        )
      copied(store.open(1), 5, 500, 520)
      await store.open(1).checkpoint(meta(5))
      copied(store.open(1), 6, 520, 525)
      await reopen()
      assert.deepEqual(valuesOf(store.open(1)), named(500, 520))
      copied(store.open(1), 6, 520, 530)
      // The partition is now empty and starts over, so its old files are deleted.
      at(store.open(1), 7).trim(one, 530)
      copied(store.open(1), 8, 900, 910)
      await store.open(1).checkpoint(meta(8))
      await reopen()
      assert.deepEqual(valuesOf(store.open(1)), named(900, 910))
      await moved(store.open(1), store.open(2))
      copied(store.open(2), 9, 910, 915)
      await store.open(2).checkpoint(meta(9))
      await reopen()
      assert.deepEqual(valuesOf(store.open(2)), named(900, 915))
      await until(() => filesOf(harness.disk, 'streams/1').every(path => path.includes('-8/')))
    })

    it('keeps compacted records in rows and the rest in files, across checkpoints, restarts and snapshots', async () => {
      const keyed = (from: number, to: number) =>
        Array.from({ length: to - from }, (_, i) =>
          encodeRecord({ value: fromUtf8(`v${from + i}`), key: fromUtf8(`k${i % 3}`), headers: [], type: 0 }),
        )
      const offsetsOf = (state: ReplicaState) => {
        const found: number[] = []
        for (let next = 0; ; next = found.at(-1)! + 1) {
          const { records, offsets } = at(state, 1_000).read(one, next, 100, 1_000)
          if (records.length === 0) return found
          found.push(...records.views().map((_, i) => offsets?.[i] ?? next + i))
        }
      }
      const compact = (index: number) => {
        const partitions = at(store.open(1), index)
        const cutoffs = { supersededMs: Number.MAX_SAFE_INTEGER, tombstoneMs: 0 }
        partitions.compact(one, partitions.nextStep(one, cutoffs), cutoffs)
      }
      at(store.open(1), 5).append(one, key, [pack(keyed(0, 30))])
      await store.open(1).checkpoint(meta(5))
      compact(6)
      assert.deepEqual(offsetsOf(store.open(1)), [27, 28, 29])
      // Without a later checkpoint, the compaction is lost.
      await reopen()
      assert.equal(offsetsOf(store.open(1)).length, 30)
      compact(6)
      await store.open(1).checkpoint(meta(6))
      await reopen()
      assert.equal(at(store.open(1), 7).append(one, key, [pack(keyed(30, 34))]), 30)
      const all = [27, 28, 29, 30, 31, 32, 33]
      assert.deepEqual(offsetsOf(store.open(1)), all)
      await store.open(1).checkpoint(meta(7))
      await moved(store.open(1), store.open(2))
      assert.deepEqual(offsetsOf(store.open(2)), all)
      compact(8)
      assert.deepEqual(offsetsOf(store.open(1)), [31, 32, 33])
    })

    it('includes the records of its checkpoint in a snapshot, whatever has happened since', async () => {
      const source = store.open(1)
      at(source, 5).append(one, key, [pack(some(0, 40))])
      at(source, 5).append(other, key, [pack(some(0, 3))])
      await source.checkpoint(meta(5))
      at(source, 6).trim(one, 30)
      at(source, 6).append(one, key, [pack(some(40, 50))])
      at(source, 6).drop(4, [])
      const target = store.open(2)
      at(target, 3).append(one, key, [pack(some(0, 7, ' of another history'))])
      await moved(source, target)
      assert.deepEqual([valuesOf(target), valuesOf(target, other)], [named(0, 40), named(0, 3)])
      assert.equal(at(target, 6).append(one, key, [pack(some(40, 42))]), 40)
      await target.checkpoint(meta(6))
      await reopen()
      assert.deepEqual(valuesOf(store.open(2)), named(0, 42))
      // Installing again over existing data deletes the files of the previous edition.
      at(store.open(1), 7).append(one, key, [pack(some(40, 60))])
      await store.open(1).checkpoint(meta(7))
      await moved(store.open(1), store.open(2))
      assert.deepEqual(valuesOf(store.open(2)), named(0, 60))
      await until(() => harness.disk.list('streams/2').length === 1)
      await store.destroy(2)
      assert.deepEqual(filesOf(harness.disk, 'streams/2'), [])
    })

    it('keeps the records that a checkpoint in flight references, even if their stream is deleted', async () => {
      const state = store.open(1)
      at(state, 5).append(one, key, [pack(some(0, 20))])
      const durable = state.checkpoint(meta(5))
      at(state, 6).drop(4, [])
      await durable
      await reopen()
      assert.deepEqual(valuesOf(store.open(1)), named(0, 20))
    })

    it('reports missing records that a checkpoint references', async () => {
      at(store.open(1), 5).append(one, key, [pack(some(0, 40))])
      await store.open(1).checkpoint(meta(5))
      await store.close()
      const last = filesOf(harness.disk)
        .filter(path => path.endsWith('.store'))
        .at(-1)!
      harness.disk.unlink(last)
      store = harness.open()
      assert.throws(
        () => store.open(1).openRecords(),
        error => isError(error, 'CORRUPT') && /are missing/.test(error.message),
      )
    })
  })
}
