import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { crc32, rowChecksum } from '../../../src/base/lib/crc.ts'
import { pack } from '../../../src/base/lib/packed.ts'
import type { StateStore } from '../../../src/cluster/shard/ports.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import type { Image } from '../../../src/core/keyspace/rows/image.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { decodeHeader, dueKey, emptyRow, encodeHeader } from '../../../src/core/keyspace/rows/rows.ts'
import { encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { RowDigest } from '../../../src/storage/state/row-codec.ts'
import { packedRows } from '../../backup/rows-part.ts'
import type { RecordHarness } from '../records/record-contract.ts'

const id = 'a'.repeat(32)
const meta = (index: number) => ({ index, term: 1, configuration: emptyBytes })
const header = (value: string) =>
  encodeHeader({ type: 'string', revision: 7, expiresAtMs: null, value: fromUtf8(value) })
const long = 'x'.repeat(10_000)
const rows = packedRows([
  ['d\x02kb', header('other')],
  ['fdeleted', emptyRow],
  ['ka', header('')],
  ['kb', header(long)],
])

/** The tests of images that every state store must pass: their files, their checks and their load. */
export function imageContract(name: string, create: () => RecordHarness): void {
  describe(`${name} with images`, () => {
    let harness: RecordHarness
    let store: StateStore
    beforeEach(() => {
      harness = create()
      store = harness.open()
    })
    afterEach(async () => {
      await store.close()
      await harness.dispose()
    })

    it('keeps the files that it has written across a restart, until they are removed', async () => {
      assert.deepEqual(store.images!.list(), [])
      await store.images!.write(id, 'rows', 0, [fromUtf8('ab'), fromUtf8('c')])
      await store.images!.write(id, 'rows', 3, [fromUtf8('de')])
      await store.images!.seal(id)
      await store.close()
      store = harness.open()
      const images = store.images!
      assert.deepEqual([images.list(), toUtf8(images.read(id, 'rows', 1, 10))], [[id], 'bcde'])
      await images.remove(id)
      await images.remove(id)
      assert.deepEqual(images.list(), [])
      assert.throws(() => images.read(id, 'rows', 0, 1), { code: 'NOT_READY' })
      await assert.rejects(images.write(id, 'rows', 5, [fromUtf8('f')]), { code: 'NOT_READY' })
    })

    async function upload(...chunks: (readonly [part: string, bytes: Bytes])[]): Promise<Image> {
      const files = store.images!.upload(id)
      for (const [part, bytes] of chunks) await files.write(part, bytes, crc32(bytes))
      return await files.finish(7)
    }

    function load(image: Image): Promise<void> {
      const own = new MemoryRows()
      own.put('cown', fromUtf8('own'))
      return store.open(1).load({ image, revision: 2 ** 40 + 1, rows: own }, meta(5))
    }

    it('replaces the rows durably, with new revisions, the patch and the right digest', async () => {
      store.open(1).put('sold', emptyRow)
      await store.open(1).checkpoint(meta(1))
      const patch = packedRows([
        ['gadded', emptyRow],
        ['fdeleted', null],
      ])
      const image = await upload(['rows', rows], ['patch', patch])
      assert.deepEqual(image.keys, [
        [0, 2],
        [2, 1],
      ])
      await load(image)
      await store.close()
      store = harness.open()
      const state = store.open(1)
      const found = [...state.range('\x00', '\xff')]
      assert.deepEqual(
        found.map(([key]) => key),
        ['cown', 'd\x02kb', 'gadded', 'ka', 'kb'],
      )
      for (const key of ['d\x02kb', 'ka', 'kb'])
        assert.equal(decodeHeader(state.get(key)!).revision, 2 ** 40 + 1)
      assert.ok(toUtf8(state.get('kb')!).endsWith(long))
      const digest = new RowDigest()
      for (const [key, value] of found) digest.add(rowChecksum(key, value))
      assert.ok(digest.equals(state.checkpointDigest!))
      assert.equal(state.checkpointed!.index, 5)
    })

    it('changes nothing if its file is damaged, truncated or missing', async () => {
      store.open(1).put('sold', emptyRow)
      const image = await upload(['rows', rows])
      const path = `images/${id}/rows`
      const whole = Uint8Array.from(store.images!.read(id, 'rows', 0, image.parts[0]!.bytes))
      const replace = (bytes: Bytes | null) => {
        if (harness.disk.exists(path)) harness.disk.unlink(path)
        return bytes && store.images!.write(id, 'rows', 0, [bytes])
      }
      const flipped = (at: number) => whole.map((byte, i) => (i === at ? byte ^ 1 : byte))
      for (const bytes of [
        ...[0, 3, 4, 8, 12, 24, 5_000].map(flipped),
        whole.subarray(0, -1),
        emptyBytes,
        null,
      ]) {
        await replace(bytes)
        await assert.rejects(load(image), { code: 'CORRUPT' })
        assert.deepEqual([...store.open(1).range('\x00', '\xff')], [['sold', emptyRow]])
      }
      await replace(whole)
      await load(image)
    })

    it('is rejected on arrival if it has rows that are out of order or belong to a shard', async () => {
      for (const [part, given, reason] of [
        [
          'rows',
          [
            ['kb', header('')],
            ['ka', header('')],
          ],
          /out of order/,
        ],
        [
          'rows',
          [
            ['ka', header('')],
            ['ka', header('')],
          ],
          /out of order/,
        ],
        ['rows', [['ka', null]], /invalid row length/],
        ['rows', [['ka', emptyRow]], /truncated header/],
        ['rows', [['cclock', emptyRow]], /does not belong/],
        ['rows', [['d\x10ka', header('')]], /does not belong/],
        ['rows', [[dueKey(1, 'session', 's'), emptyRow]], /does not belong/],
        ['patch', [['ka', header('')]], /does not belong/],
        ['patch', [['t', emptyRow]], /does not belong/],
        ['../journal', [['ka', header('')]], /unknown part/],
      ] as const)
        await assert.rejects(upload([part, packedRows(given)]), reason)
    })

    it('needs the records of its partitions, and a snapshot during the load has them', async () => {
      const source = store.open(2)
      const keyspace = new Keyspace(source)
      keyspace.startEntry(3, 1_000)
      const record = encodeRecord({ value: fromUtf8('a'), key: null, headers: [], type: 0 })
      keyspace.partitions.append({ stream: 9, partition: 0 }, fromUtf8('s/0'), [pack([record])])
      await source.checkpoint(meta(3))
      const copy = await source.takeSnapshot()
      const { name, bytes } = copy.manifest.parts.at(-1)!
      const patch = ['patch', packedRows([...source.range('p', 'q')])] as const
      for (const files of [[], [[name, copy.read(name, 0, bytes - 1)] as const]]) {
        await assert.rejects(upload(patch, ...files), { code: 'CORRUPT' })
        await store.images!.remove(id)
      }
      const image = await upload(patch, [name, copy.read(name, 0, bytes)])
      assert.deepEqual([image.streams, image.lastRecordMs], [[9], 1_000])
      await store.open(1).checkpoint(meta(1))
      const [, { manifest }] = await Promise.all([load(image), store.open(1).takeSnapshot()])
      assert.deepEqual([manifest.index, manifest.parts.at(-1)!.name], [5, name])
    })
  })
}
