import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import {
  closeSync,
  cpSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { openEnvironment, openRows, rowsName } from '../../../../src/storage/state/lmdb/lmdb-env.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { LmdbPages, pageUse } from '../../../../src/storage/state/pages/lmdb-pages.ts'
import { scrubState } from '../../../../src/storage/state/upkeep/state-scrub.ts'
import { allocatedBytes } from '../../../../src/storage/state/upkeep/state-space.ts'
import { programArguments } from '../../../support/program.ts'
import { SmallDisk } from '../../../support/small-disk.ts'
import { addedRow, keyOf, meta, reclaim, valueAt } from './reclaim-child.ts'

const root = mkdtempSync(join(tmpdir(), 'state-space-'))
after(() => rmSync(root, { recursive: true }))

const allRows = Array.from({ length: 200 }, (_, row) => row)
const retainedRows = allRows.filter(row => row % 100 < 10)
const fileOf = (directory: string) => join(directory, 'state', 'data.mdb')
const bytesOf = (directory: string) => allocatedBytes(statSync(fileOf(directory)))

async function filled(directory: string): Promise<LmdbStateStore> {
  const store = new LmdbStateStore({ directory })
  for (const row of allRows) store.open(1).put(keyOf(row), valueAt(row))
  await store.open(1).checkpoint(meta(1))
  return store
}

async function deleteMost(store: LmdbStateStore): Promise<void> {
  for (const row of allRows) if (!retainedRows.includes(row)) store.open(1).delete(keyOf(row))
  await store.open(1).checkpoint(meta(2))
}

function assertRows(store: LmdbStateStore, rows: readonly number[]): void {
  const seen = [...store.open(1).range('', '\xff')]
  assert.deepEqual(
    seen.map(([key]) => key),
    rows.map(keyOf),
  )
  for (const [i, row] of rows.entries()) assert.ok(valueAt(row).equals(seen[i]![1]), `row ${row}`)
}

/** Gives replica 2 one small row per page, where three would fit. Returns a check of its rows. */
async function sparse(store: LmdbStateStore, count: number): Promise<(store: LmdbStateStore) => void> {
  const state = store.open(2)
  for (let row = 0; row < 3 * count; row++) state.put(keyOf(row), valueAt(row, 1_100))
  await state.checkpoint(meta(1))
  for (let row = 0; row < 3 * count; row++) if (row % 3 !== 0) state.delete(keyOf(row))
  await state.checkpoint(meta(2))
  const expected = Array.from({ length: count }, (_, i) => `${keyOf(3 * i)}=${valueAt(3 * i, 1_100)}`)
  return opened => {
    const rows = [...opened.open(2).range('', '\xff')]
    assert.deepEqual(
      rows.map(([key, value]) => `${key}=${Buffer.from(value)}`),
      expected,
    )
  }
}

function withPages<T>(directory: string, use: (pages: LmdbPages) => T): T {
  const file = openSync(fileOf(directory), 'r')
  try {
    return use(new LmdbPages(file))
  } finally {
    closeSync(file)
  }
}

/**
 * Kills the process after its n-th step on the state file, and names each step on stderr. Of consecutive calls of one kind
 * on one descriptor, only the first is a step. LMDB writes meta pages through a descriptor of their own.
 */
const killer = `
  #define _GNU_SOURCE
  #include <signal.h>
  #include <stdio.h>
  #include <stdlib.h>
  #include <string.h>
  #include <sys/syscall.h>
  #include <unistd.h>
  static int calls, last;
  static long step(const char *name, int fd, long result) {
    char link[64], path[4096] = {0};
    sprintf(link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, "data.mdb")) return result;
    if (last == fd * 256 + name[0]) return result;
    last = fd * 256 + name[0];
    dprintf(2, "%s ", name);
    if (++calls == atoi(getenv("KILL_AFTER"))) { kill(getpid(), SIGKILL); pause(); }
    return result;
  }
  int fallocate(int fd, int mode, off_t at, off_t n) { return step("hole", fd, syscall(SYS_fallocate, fd, mode, at, n)); }
  ssize_t pwrite(int fd, const void *b, size_t n, off_t at) { return step("write", fd, syscall(SYS_pwrite64, fd, b, n, at)); }
  ssize_t pwrite64(int fd, const void *b, size_t n, off64_t at) { return pwrite(fd, b, n, at); }
  ssize_t writev(int fd, const void *v, int n) { return step("write", fd, syscall(SYS_writev, fd, v, n)); }
  int fdatasync(int fd) { return step("sync", fd, syscall(SYS_fdatasync, fd)); }`

describe('returning free pages to the file system', { skip: process.platform !== 'linux' }, () => {
  it('shrinks the file to its data, without another checkpoint', async t => {
    // The store's own read transaction then stays open, as it does if the pass is faster than lmdb's timer.
    t.mock.timers.enable({ apis: ['setTimeout'] })
    const directory = join(root, 'shrinks')
    const store = await filled(directory)
    const fullBytes = bytesOf(directory)
    await deleteMost(store)
    assert.ok((await store.upkeep.measure()).reusableBytes > 0.85 * fullBytes)
    await reclaim(store)
    assert.ok(bytesOf(directory) < 0.15 * fullBytes)
    assert.ok((await store.upkeep.measure()).reusableBytes < 0.05 * fullBytes)
    assertRows(store, retainedRows)
    assert.deepEqual(store.replicas(), [1])
    await store.close()
  })

  it('repacks mostly empty pages once, and waits for a reader that is far behind', async () => {
    const directory = join(root, 'sparse')
    const store = new LmdbStateStore({ directory })
    const assertSparseRows = await sparse(store, 1_500)
    const { usedBytes } = await store.upkeep.measure()
    const reader = openEnvironment(join(directory, 'state'), 4096)
    const transaction = reader.useReadTransaction()
    for (let index = 1; index < 10; index++) await store.open(1).checkpoint(meta(index))
    assert.equal(await store.upkeep.repack(), false)
    transaction.done()
    await reader.close()
    let steps = 0
    for (; await store.upkeep.repack(); steps++) assertSparseRows(store)
    assert.equal(steps, 4)
    assert.ok((await store.upkeep.measure()).usedBytes < 0.6 * usedBytes)
    assert.equal(await store.upkeep.repack(), false)
    // Copying a snapshot verifies the digest.
    ;(await store.open(2).takeSnapshot()).release()
    await store.close()
  })

  it('stops repacking a replica that is destroyed or has a corrupt row', async () => {
    const directory = join(root, 'stops')
    const before = new LmdbStateStore({ directory })
    await sparse(before, 600)
    assert.equal(await before.upkeep.repack(), true)
    await before.destroy(2)
    while (await before.upkeep.repack());
    assert.deepEqual(before.replicas(), [])
    await sparse(before, 100)
    await before.close()
    const text = readFileSync(fileOf(directory), 'latin1')
    writeFileSync(fileOf(directory), text.replaceAll('33 33 33 ', '33 34 33 '), 'latin1')
    const store = new LmdbStateStore({ directory })
    await assert.rejects(store.upkeep.repack(), { code: 'CORRUPT' })
    assert.deepEqual([await store.upkeep.repack(), store.failure], [false, null])
    await store.close()
  })

  it('repacks later if the disk is full', async t => {
    const disk = SmallDisk.create(8 * 2 ** 20)
    if (disk === null) return t.skip('this process may not mount a small file system')
    t.after(() => disk.remove())
    const store = new LmdbStateStore({ directory: disk.path })
    const assertSparseRows = await sparse(store, 400)
    await reclaim(store)
    disk.fill(64 * 1024)
    await assert.rejects(store.upkeep.repack(), { code: 'NO_SPACE' })
    assertSparseRows(store)
    disk.empty()
    assert.equal(await store.upkeep.repack(), true)
    assertSparseRows(store)
    await store.close()
  })

  it('keeps the pages of a snapshot until its reader is done', async () => {
    const directory = join(root, 'reader')
    const store = await filled(directory)
    const fullBytes = bytesOf(directory)
    const reader = openEnvironment(join(directory, 'state'), 4096)
    const rows = openRows(reader, rowsName(1, 1))
    const transaction = reader.useReadTransaction()
    await deleteMost(store)
    await reclaim(store)
    await reclaim(store)
    assert.ok(bytesOf(directory) > 0.95 * fullBytes)
    for (const row of allRows)
      assert.ok(valueAt(row).equals(rows.get(keyOf(row), { transaction })!.subarray(4)))
    transaction.done()
    await reader.close()
    await reclaim(store)
    assert.ok(bytesOf(directory) < 0.15 * fullBytes)
    await store.close()
  })

  it('keeps the previous commit intact, in case a power loss takes the last meta page', async () => {
    const directory = join(root, 'previous')
    const before = await filled(directory)
    await deleteMost(before)
    // Starting after page 0 skips the commit that would make the deleted pages reusable.
    await reclaim(before, 1)
    await before.close()
    const metaAt = withPages(directory, pages => (pages.transaction % 2) * pages.pageBytes)
    const bytes = readFileSync(fileOf(directory))
    bytes.writeBigUInt64LE(bytes.readBigUInt64LE(metaAt + 152) - 2n, metaAt + 152)
    writeFileSync(fileOf(directory), bytes)
    const store = new LmdbStateStore({ directory })
    assertRows(store, allRows)
    await store.close()
  })

  it('accounts for every page under random writes, beside snapshots and the scrub process', async () => {
    const directory = join(root, 'random')
    const store = await filled(directory)
    const random = new Prng(1)
    const state = store.open(1)
    let isScrubbed = false
    const scrubbing = scrubState({ directory, replicas: Array(20).fill(1) }).finally(() => {
      isScrubbed = true
    })
    for (let index = 2; index < 15 || !isScrubbed; index++) {
      for (let count = random.below(200); count > 0; count--) {
        const row = random.below(400)
        if (random.below(10) < (index % 10 < 5 ? 2 : 9)) state.delete(keyOf(row))
        else state.put(keyOf(row), valueAt(row, [100, 1_500, 20_000][random.below(3)]))
      }
      // Copying a snapshot verifies every row and the digest.
      const copying = state.takeSnapshot()
      await state.checkpoint(meta(index))
      await reclaim(store)
      ;(await copying).release()
      withPages(directory, pages =>
        assert.equal(pages.classify(0).filter(use => use === pageUse.used).length, pages.usedPages()),
      )
    }
    assert.deepEqual(
      (await scrubbing).filter(({ failure }) => failure !== null),
      [],
    )
    await store.close()
  })

  it('punches nothing if the free list names more pages than can be free', async () => {
    const directory = join(root, 'corrupt')
    const before = await filled(directory)
    await deleteMost(before)
    await before.close()
    const metaAt = withPages(directory, pages => (pages.transaction % 2) * pages.pageBytes)
    const bytes = readFileSync(fileOf(directory))
    // The main tree claims one more leaf page, so one page is both used and free.
    bytes.writeUInt32LE(bytes.readUInt32LE(metaAt + 112) + 1, metaAt + 112)
    writeFileSync(fileOf(directory), bytes)
    const store = new LmdbStateStore({ directory })
    await assert.rejects(reclaim(store), /exceed the total/)
    assert.ok(bytesOf(directory) >= bytes.length)
    assert.equal(store.failure, null)
    assertRows(store, retainedRows)
    await store.close()
  })

  it('works on a full disk, and loses nothing when the holes cannot be filled again', async t => {
    const disk = SmallDisk.create(8 * 2 ** 20)
    if (disk === null) return t.skip('this process may not mount a small file system')
    t.after(() => disk.remove())
    const store = await filled(disk.path)
    await deleteMost(store)
    await store.open(1).checkpoint(meta(2))
    disk.fill()
    await reclaim(store)
    assert.ok(disk.freeBytes > 3 * 2 ** 20)
    disk.fill(64 * 1024)
    for (const row of allRows) store.open(1).put(keyOf(row), valueAt(row))
    await assert.rejects(store.open(1).checkpoint(meta(3)), { code: 'NO_SPACE' })
    await reclaim(store)
    assert.deepEqual(await scrubState({ directory: disk.path, replicas: [1] }), [
      { replica: 1, failure: null },
    ])
    disk.empty()
    await store.open(1).checkpoint(meta(3))
    await reclaim(store)
    assertRows(store, allRows)
    await store.close()
  })

  it('loses nothing when the process is killed at any step of repacking, punching or refilling', async t => {
    const library = join(root, 'killer.so')
    const compiled = spawnSync('gcc', ['-shared', '-fPIC', '-o', library, '-xc', '-'], { input: killer })
    if (compiled.error !== undefined) return t.skip('no C compiler')
    assert.equal(compiled.status, 0, String(compiled.stderr))
    const template = join(root, 'template')
    const first = await filled(template)
    const assertSparseRows = await sparse(first, 70)
    await deleteMost(first)
    await first.close()
    const program = programArguments(join(import.meta.dirname, 'reclaim-child.ts'))
    for (let step = 1; ; step++) {
      const directory = join(root, `killed-${step}`)
      cpSync(template, directory, { recursive: true })
      const child = spawnSync(process.execPath, [...program, 'reclaim', directory], {
        env: { ...process.env, LD_PRELOAD: library, KILL_AFTER: String(step) },
        encoding: 'utf8',
        timeout: 60_000,
      })
      const store = new LmdbStateStore({ directory })
      const isAdded = child.stdout === 'acknowledged' || store.open(1).checkpointed?.index === 3
      await reclaim(store)
      assertRows(store, isAdded ? [...retainedRows, addedRow] : retainedRows)
      assertSparseRows(store)
      assert.ok(bytesOf(directory) < 0.3 * bytesOf(template))
      await store.close()
      if (child.signal === 'SIGKILL') continue
      assert.equal(child.status, 0, child.stderr)
      assert.match(child.stderr, /^(write sync write ){2}(hole )+write sync write $/)
      return
    }
  })
})
