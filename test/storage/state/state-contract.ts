import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { isError } from '../../../src/base/errors.ts'
import { BrokenInvariant } from '../../../src/base/lib/assert.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { ReplicaState, Snapshot, StagedSnapshot, StateStore } from '../../../src/cluster/shard/ports.ts'
import { databasePrefix } from '../../../src/core/keyspace/rows/database-rows.ts'
import { LongRow } from '../../../src/core/keyspace/rows/long-row.ts'
import { sampledKeys } from '../../../src/core/keyspace/rows/lots.ts'
import { Overlay } from '../../../src/core/keyspace/rows/overlay.ts'
import {
  getPaged,
  headerPrefixBytes,
  putRow,
  type RowStore,
} from '../../../src/core/keyspace/rows/row-store.ts'
import {
  encodeHeader,
  endOf,
  generationOf,
  isPlainString,
  prefixes,
} from '../../../src/core/keyspace/rows/rows.ts'
import { longRowLimits, truncatedBytesMin } from '../../../src/storage/state/caches/long-rows.ts'
import { scale } from '../../support/scale.ts'

/** A state store on a medium that outlives it. */
export interface StateHarness {
  open(): StateStore
  /** Frees the harness's resources after the store is closed. */
  dispose(): Promise<void>
}

/** Parts are small, so that a snapshot of a few thousand rows has several. */
export const contractPartBytes = 100_000

const meta = (index: number, term = 1) => ({ index, term, configuration: fromUtf8(`voters of ${index}`) })
const text = (bytes: Bytes | undefined) => (bytes === undefined ? undefined : toUtf8(bytes))
const rowsOf = (state: ReplicaState, from = '', to = '\xff\xff') =>
  [...state.range(from, to)].map(([key, value]) => `${key}=${toUtf8(value)}`)
const plain = (state: ReplicaState) => {
  const { index, term, configuration } = state.checkpointed!
  return { index, term, configuration: toUtf8(configuration) }
}

/** Fetches chunks from `snapshot` as a receiver does, at most `chunksMax` of them. */
export function transfer(snapshot: Snapshot, staged: StagedSnapshot, chunksMax = Infinity): void {
  for (let i = 0; i < chunksMax; i++) {
    const wanted = staged.next()
    if (wanted === null) return
    staged.write(wanted.part, wanted.position, snapshot.read(wanted.part, wanted.position, wanted.length))
  }
}

function fill(state: ReplicaState, from: number, to: number, note: string): void {
  for (let i = from; i < to; i++)
    state.put(`row-${String(i).padStart(6, '0')}`, fromUtf8(`${note} ${i} ${'x'.repeat(60)}`))
}

/** Tests the StateStore contract of shard/ports.ts against any implementation. */
export function stateContract(name: string, create: () => StateHarness): void {
  describe(`${name} as a state store`, () => {
    let harness: StateHarness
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

    it('gives each row one lot, and finds it by its rank, through writes, checkpoints and write buffers', async () => {
      // The rows grow for one phase and shrink for another. Each phase has rounds before and after its checkpoint.
      const phase = scale(3, 6)
      const random = new Prng(1)
      const state = store.open(1)
      for (const prefix of [prefixes.header, `${databasePrefix(3)}f${generationOf(1, 0)}`]) {
        const change = (rows: RowStore, count: number, deletedShare: number) => {
          for (let i = 0; i < count; i++) {
            const key = prefix + random.below(2_000)
            if (random.next() < deletedShare) rows.delete(key)
            else
              rows.put(
                key,
                encodeHeader({ type: 'string', revision: 1, expiresAtMs: null, value: fromUtf8('v') }),
              )
          }
        }
        const check = (rows: RowStore) => {
          const keys = rows.range(prefix, endOf(prefix)).map(row => row.key)
          for (const count of [1, 21, 1_001]) {
            const announced = rows.range(prefix, endOf(prefix))
            announced.willRead(count)
            assert.deepEqual(
              announced.map(row => row.key),
              keys,
            )
          }
          const backward: string[] = []
          for (let key = rows.lastIn!(prefix, endOf(prefix)); key !== null; key = rows.lastIn!(prefix, key))
            if (rows.get(key) !== undefined) backward.push(key)
          assert.deepEqual(backward.reverse(), keys)
          const lots = rows.lots!(prefix, endOf(prefix))!
          const drawn = Array.from({ length: lots.count }, (_, lot) => lots.keyAt(lot))
          assert.deepEqual(drawn.filter(key => key !== null && rows.get(key) !== undefined).sort(), keys)
          for (const rank of [keys.length, ...Array.from({ length: 8 }, () => random.below(keys.length))])
            assert.equal(new Overlay(rows).rowAt(prefix, keys.length, rank)?.[0], keys[rank])
        }
        for (let round = 0; round < 2 * phase; round++) {
          change(state, 1_800 / phase, round < phase ? 0.2 : 0.95)
          const written =
            round % phase === Math.floor(phase / 3)
              ? state.checkpoint(meta((state.checkpointed?.index ?? 0) + 1))
              : null
          check(state)
          const buffer = new Overlay(state)
          change(buffer, 40, 0.5)
          check(buffer)
          const savepoint = buffer.savepoint()
          change(buffer, 40, 0.5)
          check(buffer)
          buffer.rollBack(savepoint)
          check(buffer)
          if (round % 2 === 0) buffer.commit()
          await written
          check(state)
        }
      }
    })

    it('samples rows evenly, however many of them share a page', async () => {
      const state = store.open(1)
      const prefix = prefixes.field + generationOf(2, 0)
      // Long names make a deep tree with narrow branches, in which the short rows take a few pages.
      const groups = [
        ['a', 1_500, 900, 0],
        ['b', 1_500, 0, 0],
        ['c', 1_500, 0, 1_200],
        ['d', 150, 0, 9_000],
      ] as const
      for (const [group, count, nameBytes, valueBytes] of groups)
        for (let i = 0; i < count; i++)
          state.put(prefix + `${group}${i}`.padEnd(nameBytes), new Uint8Array(valueBytes))
      for (const revision of [1, 3]) state.put(prefixes.field + generationOf(revision, 0), fromUtf8('other'))
      await state.checkpoint(meta(1))
      for (let i = 0; i < 1_500; i++) state.put(`${prefix}e${i}`, fromUtf8(''))
      const drawn: string[] = []
      for (const key of sampledKeys(() => state.lots!(prefix, endOf(prefix)), new Prng(1)))
        if (drawn.push(key) === 615) break
      assert.ok(drawn.every(key => key.startsWith(prefix)))
      for (const [group, count] of [...groups, ['e', 1_500] as const]) {
        const share = drawn.filter(key => key[prefix.length] === group).length / (count / 10)
        assert.ok(share > 0.5 && share < 2, `${group}: ${share}`)
      }
    })

    it('stores an edited long string as any other, and does not change a version that was read', async () => {
      const key = `${prefixes.header}long`
      const headerOf = (value: Bytes) => ({ type: 'string', revision: 1, expiresAtMs: null, value }) as const
      const value = new Uint8Array(40_000)
      const state = store.open(1)
      state.put(key, encodeHeader(headerOf(value)))
      for (let index = 1; index <= 6; index++) {
        const old = LongRow.of(getPaged(state, key)!)!
        const bytes = old.value.bytes.with(5_000 * index, Uint8Array.of(index))
        putRow(state, key, new LongRow(old.head, { bytes, origin: null }))
        assert.deepEqual(new Uint8Array(old.value.bytes.slice()), value)
        value[5_000 * index] = index
        if (index % 2 === 0) await state.checkpoint(meta(index))
        for (const row of [state.get(key)!, state.range(key, endOf(key)).next()!.value])
          assert.deepEqual(new Uint8Array(row), encodeHeader(headerOf(value)))
      }
      state.delete(key)
      assert.equal(state.get(key), undefined)
      await reopen()
      assert.deepEqual(new Uint8Array(store.open(1).get(key)!), encodeHeader(headerOf(value)))
    })

    it('shows the latest put of a key at once', () => {
      const state = store.open(1)
      assert.equal(state.get('a'), undefined)
      state.put('a', fromUtf8('1'))
      state.put('a', fromUtf8('2'))
      assert.equal(text(state.get('a')), '2')
      state.delete('a')
      assert.equal(state.get('a'), undefined)
      assert.equal(state.checkpointed, null)
    })

    it('returns the same value for a glance, which affects neither earlier nor later reads', async () => {
      const state = store.open(1)
      const values = [0, 10, 100, 100_000].map(length => `${length}`.padEnd(length, 'x'))
      for (const [i, value] of values.entries()) state.put(`row ${i}`, fromUtf8(value))
      await state.checkpoint(meta(1))
      const retained = values.map((value, i) => {
        assert.equal(text(state.get(`row ${i}`, true)), value)
        return state.get(`row ${i}`)
      })
      assert.equal(state.get('row', true), undefined)
      assert.equal(text(state.get('row 2', true)), values[2])
      assert.deepEqual(retained.map(text), values)
    })

    it('knows which row a write replaces, before and after its key index is rebuilt', async () => {
      const headerOf = (expiresAtMs: number | null) =>
        encodeHeader({ type: 'string', revision: 9, expiresAtMs, value: fromUtf8('v') })
      const keys = Array.from({ length: 600 }, (_, i) => `${prefixes.header}${i}`)
      const shapeOf = (row: Bytes | undefined) => row && isPlainString(row)
      let state = store.open(1)
      const write = (turn: number) => {
        for (const [i, key] of keys.entries())
          if ((i + turn) % 4 === 0) state.delete(key)
          else if ((i + turn) % 4 < 3) state.put(key, headerOf((i + turn) % 4 === 1 ? null : 5))
      }
      const check = () => {
        for (const key of keys) assert.equal(shapeOf(state.getReplaced!(key)), shapeOf(state.get(key)), key)
      }
      write(0)
      await state.checkpoint(meta(1))
      check()
      await reopen()
      state = store.open(1)
      write(2)
      // Each pass looks up missing keys, which advances the scan.
      for (let pass = 0; pass < 3; pass++) check()
    })

    it('returns the current prefix of a long string for a glance, whatever replaced it', async () => {
      const key = `${prefixes.header}long`
      const long = (head: string) => fromUtf8(head.padEnd(truncatedBytesMin, '.'))
      const state = store.open(1)
      const readHeader = () => text(state.get(key, true))?.slice(0, 5)
      let index = 0
      const write = async (value: Bytes | null) => {
        if (value === null) state.delete(key)
        else state.put(key, value)
        await state.checkpoint(meta(++index))
      }
      for (const value of [
        long('first'),
        long('again'),
        fromUtf8('short'),
        long('third'),
        null,
        long('last'),
      ]) {
        await write(value)
        assert.equal(readHeader(), text(value ?? undefined)?.slice(0, 5))
        assert.equal(state.get(key)?.length, value?.length)
      }
      assert.equal(state.get(key, true)?.length, headerPrefixBytes, 'the row is not read')

      const source = store.open(2)
      source.put(key, long('other'))
      await source.checkpoint(meta(50))
      const snapshot = await source.takeSnapshot()
      const staged = state.stage(snapshot.manifest)
      transfer(snapshot, staged)
      await staged.verify()
      await staged.install()
      snapshot.release()
      assert.equal(readHeader(), 'other')
    })

    it('evicts the cached prefixes of the oldest long strings, and rereads them', async () => {
      const state = store.open(1)
      const { rowsMax } = longRowLimits
      for (let i = 0; i <= rowsMax; i++)
        state.put(`${prefixes.header}${i}`, new Uint8Array(truncatedBytesMin))
      await state.checkpoint(meta(1))
      const lengths = [0, 1].map(i => state.get(`${prefixes.header}${i}`, true)?.length)
      assert.deepEqual(lengths, [truncatedBytesMin, headerPrefixBytes])
    })

    it('leaves no trace of a session’s reply, whether it is deleted before, during or after a checkpoint', async () => {
      const state = store.open(1)
      const [before, during, after] = ['1', '2', '3'].map(last => last.padStart(25, 's')) as [
        string,
        string,
        string,
      ]
      state.put(before, fromUtf8('OK'))
      assert.equal(rowsOf(state).length, 1)
      state.delete(before)
      assert.equal(state.memtableBytes, 0)
      for (const row of [during, after]) state.put(row, fromUtf8('OK'))
      const checkpoint = state.checkpoint(meta(1))
      state.delete(during)
      await checkpoint
      state.delete(after)
      assert.deepEqual(rowsOf(state), [])
      await state.checkpoint(meta(2))
      assert.equal(state.rowCount, 0)
    })

    it('needs no tombstone for a row after the last checkpointed one of its namespace', async () => {
      const state = store.open(1)
      for (const row of ['f1', 'f3', 'g1']) state.put(row, fromUtf8('old'))
      await state.checkpoint(meta(1))
      const bytesLeftBy = (row: string) => {
        const before = state.memtableBytes
        state.put(row, fromUtf8('new'))
        state.delete(row)
        return state.memtableBytes - before
      }
      assert.deepEqual(['f4', 'e1', 'd\x01f1'].map(bytesLeftBy), [0, 0, 0])
      assert.ok(bytesLeftBy('f3') > 0)
      state.put('f5', fromUtf8('frozen'))
      const checkpoint = state.checkpoint(meta(2))
      assert.ok(bytesLeftBy('f5') > 0)
      await checkpoint
      assert.deepEqual(rowsOf(state), ['f1=old', 'g1=old'])
    })

    it('finds the keys of every database while it rebuilds its key index', async () => {
      const header = encodeHeader({ type: 'string', revision: 1, expiresAtMs: 5, value: fromUtf8('v') })
      const rows = ['d\x01k', 'd\x03k', 'd\x0fk', 'k'].flatMap(prefix =>
        Array.from({ length: 100 }, (_, i) => prefix + i),
      )
      for (const row of rows) store.open(1).put(row, header)
      await store.open(1).checkpoint(meta(1))
      await reopen()
      const state = store.open(1)
      for (let i = 0; i < 200; i++) {
        assert.equal(state.getReplaced!(`k-missing${i}`), undefined)
        if (i % 10 === 0) assert.ok(rows.every(row => state.get(row) !== undefined))
      }
    })

    it('keeps exactly the checkpointed data across a restart', async () => {
      const state = store.open(1)
      state.put('kept', fromUtf8('1'))
      await state.checkpoint(meta(7, 3))
      state.put('lost', fromUtf8('2'))
      state.delete('kept')
      await reopen()
      const again = store.open(1)
      assert.deepEqual(rowsOf(again), ['kept=1'])
      assert.deepEqual(plain(again), { index: 7, term: 3, configuration: 'voters of 7' })
      assert.equal(again.memtableBytes, 0)
    })

    it('accepts any key of 1 to 1,900 bytes and any value', async () => {
      const state = store.open(1)
      const rows = new Map<string, Bytes>([
        ['\x00', fromUtf8('zero')],
        ['\x00\x00', new Uint8Array(0)],
        ['a', new Uint8Array(0)],
        ['a\x00', fromUtf8('a, zero')],
        ['aa', fromUtf8('prefix')],
        ['\x7f', fromUtf8('last of ascii')],
        ['\x80', fromUtf8('first above')],
        ['\xff', fromUtf8('ff')],
        ['\xff\xff', fromUtf8('ffff')],
        ['k'.repeat(1_900), fromUtf8('longest key')],
        ['big', new Uint8Array(1_500_000).fill(7)],
        ['page', new Uint8Array(40_000).fill(9)],
      ])
      for (const [key, value] of rows) state.put(key, value)
      await state.checkpoint(meta(1))
      await reopen()
      const again = store.open(1)
      const sorted = [...rows.keys()].sort((a, b) => (a < b ? -1 : 1))
      assert.deepEqual(
        [...again.range('', '\xff\xff\xff')].map(([key]) => key),
        sorted,
      )
      for (const [key, value] of rows) assert.deepEqual(Buffer.from(again.get(key)!), Buffer.from(value))
      assert.equal(again.rowCount, rows.size)
      assert.throws(() => again.put('', fromUtf8('')), BrokenInvariant)
      assert.throws(() => again.put('k'.repeat(1_901), fromUtf8('')), BrokenInvariant)
      assert.equal(again.get('k'.repeat(1_901)), undefined)
      assert.deepEqual(
        [...again.range('k'.repeat(2_500), 'k'.repeat(3_000))].map(([key]) => key),
        [],
      )
      assert.deepEqual(
        [...again.range('k', 'k'.repeat(3_000))].map(([key]) => key.length),
        [1_900],
      )
    })

    it('merges the memtable and the checkpoint in a half-open range', async () => {
      const state = store.open(1)
      for (const key of ['a', 'b', 'c', 'd', 'e']) state.put(key, fromUtf8(`old ${key}`))
      await state.checkpoint(meta(1))
      state.put('b', fromUtf8('new b'))
      state.put('bb', fromUtf8('new bb'))
      state.delete('c')
      state.delete('never there')
      assert.deepEqual(rowsOf(state), ['a=old a', 'b=new b', 'bb=new bb', 'd=old d', 'e=old e'])
      assert.deepEqual(rowsOf(state, 'b', 'd'), ['b=new b', 'bb=new bb'])
      assert.deepEqual(rowsOf(state, 'd', 'd'), [])
      assert.deepEqual(rowsOf(state, 'e', 'a'), [])
      assert.deepEqual(rowsOf(state, 'd', 'zz'), ['d=old d', 'e=old e'])
    })

    it('ranges lazily over many rows, and leaks nothing when the iteration is abandoned', async () => {
      const state = store.open(1)
      fill(state, 0, 3_000, 'old')
      await state.checkpoint(meta(1))
      fill(state, 1_000, 1_010, 'new')
      for (let round = 0; round < 300; round++) {
        const seen: string[] = []
        for (const [key] of state.range('row-000990', 'row-9')) {
          seen.push(key)
          if (seen.length === 30) break
        }
        assert.equal(seen.at(-1), 'row-001019')
      }
      assert.equal(rowsOf(state).length, 3_000)
    })

    it('counts rows as of the checkpoint, however often they were put', async () => {
      const state = store.open(1)
      fill(state, 0, 100, 'first')
      await state.checkpoint(meta(1))
      assert.equal(state.rowCount, 100)
      fill(state, 50, 150, 'second')
      for (let i = 0; i < 10; i++) state.delete(`row-00000${i}`)
      state.delete('never there')
      await state.checkpoint(meta(2))
      assert.equal(state.rowCount, 140)
      assert.equal(rowsOf(state).length, 140)
    })

    it('reads correctly during a checkpoint, and leaves later puts to the next one', async () => {
      const state = store.open(1)
      state.put('a', fromUtf8('base'))
      state.put('b', fromUtf8('base'))
      state.put('c', fromUtf8('base'))
      await state.checkpoint(meta(1))
      state.put('b', fromUtf8('frozen'))
      state.delete('c')
      const done = state.checkpoint(meta(2))
      state.put('d', fromUtf8('after'))
      state.delete('a')
      assert.deepEqual(rowsOf(state), ['b=frozen', 'd=after'])
      assert.equal(state.get('a'), undefined)
      assert.equal(state.get('c'), undefined)
      assert.equal(text(state.get('b')), 'frozen')
      await done
      assert.deepEqual(rowsOf(state), ['b=frozen', 'd=after'])
      await reopen()
      assert.deepEqual(rowsOf(store.open(1)), ['a=base', 'b=frozen'])
    })

    it('checkpoints one at a time and never backward', async () => {
      const state = store.open(1)
      const done = state.checkpoint(meta(5))
      assert.throws(() => state.checkpoint(meta(6)), BrokenInvariant)
      await done
      assert.throws(() => state.checkpoint(meta(4)), BrokenInvariant)
      await state.checkpoint(meta(5, 2))
      assert.deepEqual(plain(state), { index: 5, term: 2, configuration: 'voters of 5' })
    })

    it('isolates replicas, and destroys one without affecting the others', async () => {
      for (const replica of [3, 1, 2 ** 40]) {
        const state = store.open(replica)
        state.put('who', fromUtf8(String(replica)))
        await state.checkpoint(meta(1))
      }
      assert.deepEqual(store.replicas(), [1, 3, 2 ** 40])
      await store.destroy(3)
      assert.deepEqual(store.replicas(), [1, 2 ** 40])
      await reopen()
      assert.deepEqual(store.replicas(), [1, 2 ** 40])
      assert.equal(text(store.open(1).get('who')), '1')
      assert.equal(text(store.open(2 ** 40).get('who')), String(2 ** 40))
      const fresh = store.open(3)
      assert.equal(fresh.checkpointed, null)
      assert.deepEqual(rowsOf(fresh), [])
    })

    it('checkpoints many replicas concurrently', async () => {
      const states = Array.from({ length: 20 }, (_, i) => store.open(i + 1))
      await Promise.all(
        states.map(async (state, i) => {
          fill(state, 0, 20, `of ${i}`)
          await state.checkpoint(meta(1))
          fill(state, 10, 30, `again of ${i}`)
          await state.checkpoint(meta(2))
        }),
      )
      await reopen()
      for (let i = 0; i < 20; i++) {
        assert.equal(store.open(i + 1).rowCount, 30)
        assert.match(text(store.open(i + 1).get('row-000015'))!, new RegExp(`^again of ${i} 15 `))
      }
    })

    it('copies the last checkpoint into parts, whatever is put meanwhile', async () => {
      const state = store.open(1)
      fill(state, 0, 4_000, 'old')
      await state.checkpoint(meta(9, 2))
      const expected = rowsOf(state)
      fill(state, 0, 10, 'not in the copy')
      const copying = state.takeSnapshot()
      fill(state, 10, 20, 'nor this')
      const snapshot = await copying
      assert.match(snapshot.manifest.id, /^[0-9a-f]{32}$/)
      assert.deepEqual([snapshot.manifest.index, snapshot.manifest.term], [9, 2])
      assert.equal(toUtf8(snapshot.manifest.configuration), 'voters of 9')
      assert.ok(snapshot.manifest.parts.length > 2)
      const target = store.open(2)
      const staged = target.stage(snapshot.manifest)
      transfer(snapshot, staged)
      await staged.verify()
      await staged.install()
      assert.deepEqual(rowsOf(target), expected)
      assert.equal(target.rowCount, 4_000)
      snapshot.release()
    })

    it('copies an empty checkpoint', async () => {
      const state = store.open(1)
      await state.checkpoint(meta(1))
      const snapshot = await state.takeSnapshot()
      const target = store.open(2)
      const staged = target.stage(snapshot.manifest)
      transfer(snapshot, staged)
      await staged.verify()
      await staged.install()
      assert.deepEqual(rowsOf(target), [])
      assert.equal(target.checkpointed?.index, 1)
    })

    it('replaces its rows, memtable and checkpoint when it installs a snapshot', async () => {
      const source = store.open(1)
      fill(source, 0, 200, 'source')
      await source.checkpoint(meta(50, 4))
      const snapshot = await source.takeSnapshot()
      const target = store.open(2)
      fill(target, 100, 300, 'target')
      await target.checkpoint(meta(20, 3))
      target.put('in the memtable', fromUtf8('gone'))
      const staged = target.stage(snapshot.manifest)
      transfer(snapshot, staged)
      await staged.verify()
      assert.equal(rowsOf(target).length, 201)
      await staged.install()
      assert.deepEqual(rowsOf(target), rowsOf(source))
      assert.deepEqual(plain(target), { index: 50, term: 4, configuration: 'voters of 50' })
      assert.equal(target.memtableBytes, 0)
      target.put('next', fromUtf8('put'))
      await target.checkpoint(meta(51, 4))
      await reopen()
      assert.equal(store.open(2).rowCount, 201)
      assert.equal(text(store.open(2).get('next')), 'put')
      assert.match(text(store.open(2).get('row-000150'))!, /^source 150 /)
    })

    it('resumes the same snapshot where it stopped, and starts a different one from the beginning', async () => {
      const source = store.open(1)
      fill(source, 0, 4_000, 'source')
      await source.checkpoint(meta(5))
      const snapshot = await source.takeSnapshot()
      const first = store.open(2).stage(snapshot.manifest)
      transfer(snapshot, first, 2)
      const bytes = first.bytesStaged
      assert.ok(bytes > 0)
      const second = store.open(2).stage(snapshot.manifest)
      assert.equal(second.bytesStaged, bytes)
      transfer(snapshot, second)
      await second.verify()
      const other = await source.takeSnapshot()
      assert.notEqual(other.manifest.id, snapshot.manifest.id)
      const third = store.open(2).stage(other.manifest)
      assert.equal(third.bytesStaged, 0)
      transfer(other, third)
      await third.verify()
      await third.install()
      assert.deepEqual(rowsOf(store.open(2)), rowsOf(source))
    })

    it('rejects parts that do not match the manifest, and can fetch them again', async () => {
      const source = store.open(1)
      fill(source, 0, 3_000, 'source')
      await source.checkpoint(meta(5))
      const snapshot = await source.takeSnapshot()
      const target = store.open(2)
      const staged = target.stage(snapshot.manifest)
      let flipped = false
      for (let wanted = staged.next(); wanted !== null; wanted = staged.next()) {
        const bytes = snapshot.read(wanted.part, wanted.position, wanted.length).slice()
        if (!flipped) bytes[Math.floor(bytes.byteLength / 2)]! ^= 4
        flipped = true
        staged.write(wanted.part, wanted.position, bytes)
      }
      await assert.rejects(staged.verify(), error => isError(error, 'CORRUPT'))
      const intact = snapshot.manifest.parts.slice(1).reduce((sum, { bytes }) => sum + bytes, 0)
      assert.equal(staged.bytesStaged, intact)
      assert.equal(target.checkpointed, null)
      transfer(snapshot, staged)
      await staged.verify()
      await staged.install()
      assert.deepEqual(rowsOf(target), rowsOf(source))
    })

    it('rejects a chunk that is out of order', async () => {
      const source = store.open(1)
      fill(source, 0, 100, 'source')
      await source.checkpoint(meta(5))
      const snapshot = await source.takeSnapshot()
      const staged = store.open(2).stage(snapshot.manifest)
      assert.throws(() => staged.write('rows.0', 5, new Uint8Array(3)), BrokenInvariant)
      assert.throws(() => staged.write('rows.9', 0, new Uint8Array(3)), BrokenInvariant)
      await assert.rejects(staged.install(), BrokenInvariant)
      staged.discard()
    })
  })
}
