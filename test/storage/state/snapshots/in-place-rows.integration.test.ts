import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it, type TestContext } from 'node:test'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { ReplicaState, Snapshot } from '../../../../src/cluster/shard/ports.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { SmallDisk } from '../../../support/small-disk.ts'

const mebibyte = 2 ** 20
let index = 0
const checkpoint = (state: ReplicaState) =>
  state.checkpoint({ index: ++index, term: 1, configuration: fromUtf8('') })

function open(context: TestContext, snapshotPartBytes = 3 * mebibyte, disk?: SmallDisk) {
  const directory = mkdtempSync(join(disk?.path ?? tmpdir(), 'in-place-'))
  const options = { directory, replicasMax: 4, snapshotPartBytes, spareBytes: (): number => node.spareBytes }
  const node = {
    directory,
    spareBytes: 0,
    store: new LmdbStateStore(options),
    usedBytes: async () => (await node.store.upkeep.measure()).usedBytes,
    async restart() {
      await node.store.close()
      node.store = new LmdbStateStore(options)
    },
  }
  context.after(async () => {
    await node.store.close()
    rmSync(directory, { recursive: true })
    disk?.remove()
  })
  return node
}

async function read(snapshot: Snapshot, part = 'rows.0', position = 0, length = 1_000): Promise<Buffer> {
  await snapshot.load?.(part, position, length)
  return Buffer.from(snapshot.read(part, position, length))
}

/** Writes that many MiB of rows. */
async function fill(state: ReplicaState, size: number): Promise<ReplicaState> {
  for (let i = 0; i < 16 * size; i++) state.put(`k${i}`, new Uint8Array(65_000).fill(index))
  await checkpoint(state)
  return state
}

describe('a snapshot without space for a copy', () => {
  for (const [partBytes, rows] of [
    [1.5 * mebibyte, 3_000],
    [100_000, 500],
    [100_000, 0],
  ] as const)
    it(`has the bytes of a copy while its ${rows} rows keep changing`, async context => {
      const node = open(context, partBytes)
      const state = node.store.open(1)
      const random = new Prng(rows)
      const change = (count: number) => {
        for (let i = 0; i < count; i++) {
          const key = `k${String.fromCharCode(random.below(256))}${random.below(10)}`
          const bytes = random.below(100) === 0 ? 150_000 : random.below(3) * random.below(900)
          if (random.below(4) === 0) state.delete(key)
          else state.put(key, new Uint8Array(bytes).fill(i))
        }
        return checkpoint(state)
      }
      const pairs: [Snapshot, Snapshot][] = []
      await change(rows)
      while (pairs.length < 2) {
        node.spareBytes = Number.POSITIVE_INFINITY
        const copy = await state.takeSnapshot()
        node.spareBytes = 0
        const taking = state.takeSnapshot()
        await new Promise(setImmediate)
        await change(300)
        pairs.push([copy, await taking])
      }
      assert.equal(readdirSync(join(node.directory, 'snapshots')).length, pairs.length)
      for (const [copy, inPlace] of pairs) {
        assert.deepEqual(inPlace.manifest, { ...copy.manifest, id: inPlace.manifest.id })
        const compare = async (name: string, at: number, length: number) =>
          assert.ok((await read(inPlace, name, at, length)).equals(await read(copy, name, at, length)))
        for (const { name, bytes } of copy.manifest.parts)
          for (let at = 0; at < bytes; at += 400_000)
            await Promise.all([
              change(100),
              compare(name, at, 400_000),
              compare(name, random.below(bytes), 9),
            ])
        for (const each of [copy, inPlace]) each.release()
      }
    })

  it('takes space once for each changed row, until it is released or the node restarts', async context => {
    const node = open(context)
    const state = await fill(node.store.open(1), 4)
    for (const end of [(snapshot: Snapshot) => snapshot.release(), () => node.restart()]) {
      const snapshot = await state.takeSnapshot()
      for (let round = 0; round < 8; round++) await fill(state, 1)
      const { usedBytes, reusableBytes } = await node.store.upkeep.measure()
      assert.equal(Math.round(usedBytes / mebibyte), 5)
      assert.ok(reusableBytes < 6 * mebibyte, 'freed pages are reused')
      await end(snapshot)
      assert.equal(Math.round((await node.usedBytes()) / mebibyte), 4)
    }
  })

  it('can be installed, and ends when its replica is replaced or destroyed', async context => {
    const { store } = open(context)
    const [target, source] = [await fill(store.open(1), 1), await fill(store.open(2), 4)]
    const [replaced, sent] = [await target.takeSnapshot(), await source.takeSnapshot()]
    const staged = target.stage(sent.manifest)
    for (let next = staged.next(); next !== null; next = staged.next())
      staged.write(next.part, next.position, await read(sent, next.part, next.position, next.length))
    await staged.verify()
    await staged.install()
    assert.deepEqual(target.checkpointDigest, source.checkpointDigest)
    await store.destroy(2)
    for (const snapshot of [replaced, sent])
      await assert.rejects(read(snapshot), { code: 'NO_SUCH_TRANSFER' })
  })

  it('gives way to a deletion whose rows it has no space to retain', async context => {
    const disk = SmallDisk.create(32 * mebibyte)
    if (disk === null) return context.skip('this process may not mount a small file system')
    const node = open(context, mebibyte, disk)
    const state = await fill(node.store.open(1), 8)
    disk.fill(2 * mebibyte)
    const snapshot = await state.takeSnapshot()
    for (let i = 16; i < 128; i++) state.delete(`k${i}`)
    await checkpoint(state)
    await assert.rejects(read(snapshot), { code: 'NO_SUCH_TRANSFER' })
    assert.equal(Math.round((await node.usedBytes()) / mebibyte), 1)
    assert.equal((await read(await state.takeSnapshot())).length, 1_000)
  })
})
