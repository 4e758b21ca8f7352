import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { DirectoryStore } from '../../../src/backup/objects/directory.ts'
import { type FileCalls, OwnThread, sharedThreads } from '../../../src/backup/objects/file-calls.ts'
import { bucketAt } from '../../../src/backup/objects/location.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { get, objectStoreContract, put } from './contract.ts'
import { MemoryStore } from './memory-store.ts'

const root = mkdtempSync(join(tmpdir(), 'roundhouse-objects-'))
const thread = new OwnThread()
let count = 0
const open = (files: FileCalls = sharedThreads) => new DirectoryStore(join(root, `${count++}/new`), { files })
after(() => {
  thread.close()
  rmSync(root, { recursive: true, force: true })
})

/** Fails every call of this name with `code`, after or instead of running it. */
const failing = (name: string, code: string, isRun = false): FileCalls => ({
  read: sharedThreads.read,
  async call<Result>(...args: Parameters<FileCalls['call']>) {
    if (args[0] !== name) return await sharedThreads.call<Result>(...args)
    if (isRun) await sharedThreads.call(...args)
    throw Object.assign(new Error(`${code}: injected`), { code })
  },
})

describe('the store in memory', () => objectStoreContract(async () => new MemoryStore()))
describe('a directory on a thread of its own', () => objectStoreContract(async () => open(thread)))

describe('a directory', () => {
  objectStoreContract(async () => open())

  it('has files and folders that only their owner can read', async () => {
    const store = open()
    await put(store, 'f/a', 'x')
    assert.deepEqual(
      ['f', 'f/a'].map(name => statSync(join(store.path, name)).mode & 0o777),
      [0o700, 0o600],
    )
  })

  it('never takes an error for an absent object or an empty folder', async () => {
    const { path } = open()
    await put(new DirectoryStore(path), 'a', 'x')
    for (const code of ['EIO', 'EACCES', 'ESTALE']) {
      const storeOf = (name: string) => new DirectoryStore(path, { files: failing(name, code) })
      await assert.rejects(storeOf('open').read('a', 0, 1), { reason: code })
      await assert.rejects(storeOf('readdir').list(''), { reason: code })
      await assert.rejects(storeOf('stat').list(''), { reason: code })
      await assert.rejects(storeOf('unlink').remove(['a']), { reason: code })
      await assert.rejects(put(storeOf('fsync'), 'b', 'x'), { reason: code })
    }
    assert.deepEqual(await new Storage(new DirectoryStore(path)).names(), ['a'])
    writeFileSync(join(root, 'file'), '')
    await assert.rejects(new DirectoryStore(join(root, 'file')).list(''), { reason: 'ENOTDIR' })
  })

  it('works without hard links, and when NFS repeats a link', async () => {
    for (const files of [failing('link', 'EPERM'), failing('link', 'EEXIST', true)]) {
      const store = open(files)
      assert.deepEqual([await put(store, 'a', '1'), await put(store, 'a', '2')], [true, false])
      assert.deepEqual([await get(store, 'a'), await new Storage(store).names()], ['1', ['a']])
    }
  })

  it('creates nothing while too little space is free', async () => {
    const store = new DirectoryStore(open().path, { freeBytesMin: 2 ** 60 })
    await assert.rejects(put(store, 'a', 'x'), { reason: 'ENOSPC', message: /has less than .* free/ })
  })
})

describe('a store that replaces objects', () => {
  it('is rejected by the probe, which leaves nothing behind', async () => {
    const store = new MemoryStore()
    await new Storage(store).probe()
    store.before = (operation, name) => void (operation === 'create' && store.objects.delete(name))
    await assert.rejects(new Storage(store).probe(), /ignores "If-None-Match: \*"/)
    assert.deepEqual(store.names, [])
  })
})

describe('the location of backups', () => {
  it('is a path or a bucket with a prefix', () => {
    for (const path of ['backups', '/mnt/s3:/x', './s3://x', 'host:dir']) assert.equal(bucketAt(path), null)
    assert.deepEqual(bucketAt('S3://acme/'), { bucket: 'acme', prefix: '' })
    assert.deepEqual(bucketAt('s3://acme.eu/a b/%41//'), { bucket: 'acme.eu', prefix: 'a b/%41/' })
  })

  it('never becomes a local directory by mistake, and no error repeats a secret', () => {
    const wrong = [
      's3:/acme',
      's3:acme',
      's3://',
      'gs://acme/x',
      'https://acme.example/x',
      's3://host:9000/acme',
    ]
    for (const location of [...wrong, 's3://acme//x', 's3://acme/../x', 's3://acme/x?region=eu'])
      assert.throws(() => bucketAt(location), { code: 'BACKUP' }, location)
    assert.throws(
      () => bucketAt('s3://id:secret@acme/x'),
      ({ message }: Error) => !message.includes('secret'),
    )
  })
})
