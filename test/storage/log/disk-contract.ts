import assert from 'node:assert/strict'
import { it } from 'node:test'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import type { Disk, File } from '../../../src/storage/log/ports.ts'

export function commit(file: File, position: number, chunks: readonly Uint8Array[]): Promise<void> {
  const { promise, resolve, reject } = deferred<void>()
  file.commit(position, chunks, error => (error === null ? resolve() : reject(error)))
  return promise
}

/** The tests that every Disk must pass. Call it inside `describe`. `createDisk` returns an empty disk. */
export function diskContract(createDisk: () => Disk): void {
  const text = (file: File, position = 0, length = 1000) => toUtf8(file.read(position, length))

  it('reads back what was written, and fewer bytes only at the end', () => {
    const file = createDisk().open('a', { create: true })
    file.write(0, fromUtf8('hello world'))
    assert.equal(text(file), 'hello world')
    assert.equal(text(file, 6, 3), 'wor')
    assert.equal(text(file, 11), '')
    assert.equal(text(file, 99), '')
    file.write(6, fromUtf8('there'))
    assert.equal(text(file), 'hello there')
    assert.equal(file.size(), 11)
    file.close()
  })

  it('reads a gap as zeroes', () => {
    const file = createDisk().open('a', { create: true })
    file.write(10_000, fromUtf8('x'))
    assert.equal(file.size(), 10_001)
    assert.ok(file.read(0, 10_000).every(byte => byte === 0))
    file.close()
  })

  it('returns separate bytes for each read', () => {
    const file = createDisk().open('a', { create: true })
    file.write(0, fromUtf8('abc'))
    const first = file.read(0, 3)
    file.write(0, fromUtf8('xyz'))
    assert.equal(toUtf8(first), 'abc')
    file.close()
  })

  it('shows one file through two handles', () => {
    const disk = createDisk()
    const writer = disk.open('a', { create: true })
    const reader = disk.open('a')
    writer.write(0, fromUtf8('abc'))
    assert.equal(text(reader), 'abc')
    writer.close()
    reader.close()
  })

  it('shrinks and grows with truncate, and fills new space with zeros', () => {
    const file = createDisk().open('a', { create: true })
    file.write(0, fromUtf8('hello world'))
    file.truncate(5)
    assert.equal(text(file), 'hello')
    file.truncate(8)
    assert.equal(text(file), 'hello\0\0\0')
    file.close()
  })

  it('commits many chunks in order at a position', async () => {
    const file = createDisk().open('a', { create: true })
    const chunks = Array.from({ length: 3000 }, (_, i) => fromUtf8(i % 7 === 0 ? '' : `${i},`))
    await commit(file, 3, chunks)
    assert.equal(text(file, 3, 100_000), chunks.map(toUtf8).join(''))
    file.close()
  })

  it('keeps megabytes that are appended in small writes, or committed at once', async () => {
    const file = createDisk().open('a', { create: true })
    const chunks = Array.from({ length: 8 }, (_, i) => Buffer.alloc(300_000, i + 1))
    const all = Buffer.concat(chunks)
    for (const [i, chunk] of chunks.entries()) file.write(i * chunk.length, chunk)
    await commit(file, all.length, chunks)
    assert.ok(Buffer.concat([all, all]).equals(file.read(0, 3 * all.length)))
    file.close()
  })

  it('accepts an empty commit', async () => {
    const file = createDisk().open('a', { create: true })
    await commit(file, 0, [])
    assert.equal(file.size(), 0)
    file.close()
  })

  it('completes a commit asynchronously', async () => {
    const file = createDisk().open('a', { create: true })
    let returned = false
    const { promise, resolve } = deferred<boolean>()
    file.commit(0, [fromUtf8('x')], () => resolve(returned))
    returned = true
    assert.equal(await promise, true)
    file.close()
  })

  it('allows one commit at a time, and no close during it', async () => {
    const file = createDisk().open('a', { create: true })
    const first = commit(file, 0, [fromUtf8('x')])
    assert.throws(() => file.commit(0, [fromUtf8('y')], () => {}), /in progress/)
    assert.throws(() => file.close(), /in progress/)
    await first
    file.close()
    assert.throws(() => file.read(0, 1), /after close/)
  })

  it('throws ENOENT for a missing file', () => {
    const disk = createDisk()
    assert.throws(() => disk.open('a'), { code: 'ENOENT' })
    assert.throws(() => disk.open('none/a', { create: true }), { code: 'ENOENT' })
    assert.throws(() => disk.unlink('a'), { code: 'ENOENT' })
    assert.throws(() => disk.rename('a', 'b'), { code: 'ENOENT' })
    assert.throws(() => disk.syncDirectory('none'), { code: 'ENOENT' })
  })

  it('lists names in order, and a missing directory as empty', () => {
    const disk = createDisk()
    disk.makeDirectory('x/y')
    for (const name of ['c', 'a', 'b']) disk.open(`x/${name}`, { create: true }).close()
    assert.deepEqual(disk.list('x'), ['a', 'b', 'c', 'y'])
    assert.deepEqual(disk.list('x/y'), [])
    assert.deepEqual(disk.list('none'), [])
    assert.deepEqual([disk.exists('x/a'), disk.exists('x'), disk.exists('x/z')], [true, true, false])
  })

  it('renames over an existing file and unlinks', () => {
    const disk = createDisk()
    for (const name of ['a', 'b']) {
      const file = disk.open(name, { create: true })
      file.write(0, fromUtf8(name))
      file.close()
    }
    disk.rename('a', 'b')
    assert.deepEqual(disk.list(''), ['b'])
    const file = disk.open('b')
    assert.equal(text(file), 'a')
    disk.unlink('b')
    assert.equal(text(file), 'a', 'an open file outlives its name')
    file.close()
    assert.equal(disk.exists('b'), false)
  })

  it('removes a tree, even a missing one', () => {
    const disk = createDisk()
    disk.makeDirectory('x/y')
    disk.open('x/y/a', { create: true }).close()
    disk.removeTree('x')
    disk.removeTree('x')
    assert.deepEqual(disk.list(''), [])
  })

  it('removes only a directory that is empty', () => {
    const disk = createDisk()
    disk.makeDirectory('x/y')
    disk.open('a', { create: true }).close()
    for (const path of ['a', 'missing', 'x', 'x/y']) disk.removeIfEmpty(path)
    assert.deepEqual([disk.list(''), disk.list('x')], [['a', 'x'], []])
  })

  it('syncs files and directories and reports its free space', () => {
    const disk = createDisk()
    const file = disk.open('a', { create: true })
    file.write(0, fromUtf8('x'))
    file.sync()
    disk.syncDirectory('')
    assert.ok(disk.freeBytes() > 0)
    file.close()
  })
}
