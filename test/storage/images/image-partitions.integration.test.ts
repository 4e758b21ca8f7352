import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { encodeImageEntry } from '../../../src/core/commands/machine/image-entry.ts'
import { StateMachine } from '../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import type { Image } from '../../../src/core/keyspace/rows/image.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import {
  encodePartition,
  type Partition,
  partitionRow,
} from '../../../src/core/keyspace/streams/partitions.ts'
import { decodeStored, encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { packedRows } from '../../backup/rows-part.ts'

const id = { stream: 1, partition: 0 }
const imageId = 'a'.repeat(32)
const meta = (index: number) => ({ index, term: 1, configuration: emptyBytes })

describe('an image of partitions', () => {
  let directory: string
  let store: LmdbStateStore
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'image-'))
    store = new LmdbStateStore({ directory, replicasMax: 8 })
  })
  afterEach(async () => {
    await store.close()
    rmSync(directory, { recursive: true })
  })

  function replica(number: number, timestampMs: number) {
    const state = store.open(number)
    const machine = new StateMachine(state, commands)
    const { partitions } = new Keyspace(state)
    const run = (index: number, command: string, ...given: (string | Bytes)[]) => {
      const args = given.map(each => (typeof each === 'string' ? fromUtf8(each) : each))
      const operations = [{ command, args }]
      machine.apply(index, encodeEnvelope({ timestampMs, session: null, level: 7, operations }))
    }
    return {
      state,
      partitions,
      run,
      append: (index: number, value: string) =>
        run(
          index,
          'STREAM.APPEND',
          's',
          '1',
          '0',
          encodeRecord({ value: fromUtf8(value), key: null, headers: [], type: 0 }),
        ),
      async add(index: number, image: Image) {
        const entry = encodeImageEntry({ timestampMs, image })
        machine.applyEntry(index, entry, 1)
        await state.load(machine.awaitedLoad!, meta(index))
        machine.noteLoaded()
        machine.apply(index, entry)
      },
      records: () =>
        Array.from({ length: partitions.find(id)!.end }, (_, offset) =>
          partitions.read(id, offset, 1, 0).records.view(0),
        )
          .map(decodeStored)
          .map(each => `${toUtf8(each.value)}@${each.timestampMs}`),
    }
  }

  /** The partition ends after two records, but its file has a third, as in the backup of a busy stream. */
  async function upload(changed: Partial<Partition> = {}): Promise<Image> {
    const source = replica(9, 5_000)
    for (const [i, value] of ['a', 'b', 'late'].entries()) source.append(i + 1, value)
    await source.state.checkpoint(meta(3))
    const snapshot = await source.state.takeSnapshot()
    const { name, bytes } = snapshot.manifest.parts.at(-1)!
    const row = encodePartition({ ...source.partitions.find(id)!, end: 2, ...changed })
    const parts = [
      [name, snapshot.read(name, 0, bytes)],
      ['patch', packedRows([[partitionRow(id), row]])],
    ] as const
    snapshot.release()
    const files = store.images!.upload(imageId)
    for (const [part, chunk] of parts) await files.write(part, chunk, crc32(chunk))
    const image = await files.finish(0, 'partitions')
    assert.equal(statSync(join(directory, 'images', imageId, name)).size, bytes)
    return image
  }

  it('is added once to a shard with data, also on replay, and its timestamps never decrease', async () => {
    const image = await upload()
    for (const isReplay of [false, true]) {
      const target = replica(1, 1_000)
      if (!isReplay) {
        target.run(1, 'MSET', 'own', 'x')
        await target.state.checkpoint(meta(1))
      }
      await target.add(2, image)
      target.append(3, 'c')
      await target.add(4, image)
      assert.deepEqual(target.records(), ['a@5000', 'b@5000', 'c@5000'])
      if (isReplay) await target.state.checkpoint(meta(4))
      await store.close()
      store = new LmdbStateStore({ directory, replicasMax: 8 })
    }
    await store.images!.remove(imageId)
    assert.equal(replica(1, 1_000).records().length, 3)
    assert.notEqual(store.open(1).get('kown'), undefined)
  })

  function assertUnchanged({ parts }: Image): void {
    for (const { name, bytes, crc } of parts)
      assert.equal(
        crc32(readFileSync(join(directory, 'images', imageId, name)).subarray(0, bytes)),
        crc,
        name,
      )
  }

  for (const end of [2, 3])
    it(`keeps its files when a log with ${end} of their 3 records grows, also on replay`, async () => {
      const image = await upload({ end })
      for (const isReplay of [false, true]) {
        const target = replica(1, 1_000)
        await target.add(1, image)
        if (isReplay) {
          target.append(2, 'c')
          await target.state.checkpoint(meta(2))
        }
        await store.close()
        assertUnchanged(image)
        store = new LmdbStateStore({ directory, replicasMax: 8 })
      }
      assert.deepEqual(
        replica(1, 1_000)
          .records()
          .slice(end - 1),
        [end === 2 ? 'b@5000' : 'late@5000', 'c@5000'],
      )
    })

  for (const how of ['added', 'loaded as a whole shard'])
    it(`is ${how} by two replicas on a node, and the new one keeps its records when the old one is destroyed`, async () => {
      const image = await upload({ end: 3 })
      const take = async (number: number) => {
        if (how === 'added') await replica(number, 1_000).add(1, image)
        else await store.open(number).load({ image, revision: 1, rows: new MemoryRows() }, meta(1))
        return replica(number, 1_000)
      }
      await (await take(1)).state.checkpoint(meta(1))
      const next = await take(2)
      next.append(2, 'c')
      await next.state.checkpoint(meta(2))
      await store.close()
      store = new LmdbStateStore({ directory, replicasMax: 8 })
      // Closing the old replica's open log truncates what follows its end.
      assert.equal(replica(1, 1_000).records().length, 3)
      await store.destroy(1)
      assert.deepEqual(replica(2, 1_000).records(), ['a@5000', 'b@5000', 'late@5000', 'c@5000'])
    })

  it('keeps its files when it is loaded as a whole shard', async () => {
    const image = await upload()
    await store.open(1).load({ image, revision: 1, rows: new MemoryRows() }, meta(1))
    const target = replica(1, 1_000)
    target.append(2, 'c')
    await target.state.checkpoint(meta(2))
    assertUnchanged(image)
    assert.deepEqual(target.records(), ['a@5000', 'b@5000', 'c@5000'])
  })

  it('does not bring back a discarded stream', async () => {
    const target = replica(1, 1_000)
    target.run(1, 'STREAM.DROP', '2')
    await target.add(2, await upload())
    assert.equal(target.partitions.find(id), null)
  })

  it('is rejected on arrival if its files lack records', () =>
    assert.rejects(upload({ end: 4 }), /records 3 to 3 are missing/))

  it('is rejected on arrival if a row is invalid', () =>
    assert.rejects(upload({ start: 3 }), /the row of partition 0 of stream 1 is invalid/))
})
