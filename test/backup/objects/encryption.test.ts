import assert from 'node:assert/strict'
import { createDecipheriv, createHash, hkdfSync } from 'node:crypto'
import { mkdtemp, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { encryptedBytesOf } from '../../../src/backup/objects/encryption.ts'
import { noKeys, parseKeys } from '../../../src/backup/objects/keys.ts'
import { directoryStorage, Storage } from '../../../src/backup/objects/storage.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { MemoryStore } from './memory-store.ts'

const [first, second] = ['1f'.repeat(32), 'a0'.repeat(32)]
const keysOf = (...lines: string[]) => parseKeys(Buffer.from(lines.join('\n')))
const segment = 65_536
const content = Buffer.from(new Prng(1).bytes(40 * segment))

async function stored(bytes: number, name = 'monday/a') {
  const store = new MemoryStore()
  const storage = new Storage(store, keysOf(first))
  await storage.create(name, content.subarray(0, bytes))
  return { store, storage, object: store.objects.get(name)! }
}

describe('an encrypted object', () => {
  it('returns what was written, however that was divided', async () => {
    const length = fc.oneof(
      fc.constantFrom(0, 1, segment - 1, segment, segment + 1, 17 * segment),
      fc.nat(2 * segment),
    )
    const property = fc.asyncProperty(
      fc.array(length, { maxLength: 4 }),
      fc.boolean(),
      async (lengths, isRemote) => {
        const store = new MemoryStore(isRemote)
        const storage = new Storage(store, keysOf(first))
        const pieces = lengths.map((length, i) => content.subarray(i, i + length))
        await storage.create('a', async write => {
          for (const piece of pieces) await write(piece)
        })
        const whole = Buffer.concat(pieces)
        assert.ok(whole.equals((await storage.readWhole('a'))!))
        assert.equal(store.objects.get('a')!.length, encryptedBytesOf(whole.length))
      },
    )
    await fc.assert(property, { numRuns: 40, seed: 1 })
  })

  it('can be decrypted from the description in the manual', async () => {
    const { object } = await stored(segment + 5)
    const [head, secret] = [object.subarray(0, 48), Buffer.from(first, 'hex')]
    const id = createHash('sha256').update('roundhouse backup key').update(secret).digest().subarray(0, 8)
    assert.deepEqual(head.subarray(0, 16), Buffer.concat([Buffer.from('RHCRYPT\x01'), id]))
    const key = Buffer.from(hkdfSync('sha256', secret, head, 'a', 32))
    const plain = [object.subarray(48, 48 + segment + 16), object.subarray(48 + segment + 16)].map(
      (bytes, i) => {
        const decipher = createDecipheriv('aes-256-gcm', key, Buffer.from([...Array(10).fill(0), i, i]))
        decipher.setAuthTag(bytes.subarray(-16))
        return Buffer.concat([decipher.update(bytes.subarray(0, -16)), decipher.final()])
      },
    )
    assert.ok(Buffer.concat(plain).equals(content.subarray(0, segment + 5)))
    assert.notDeepEqual((await stored(segment + 5)).object.subarray(16, 100), object.subarray(16, 100))
  })

  it('is rejected if it was altered, truncated, extended, reordered or renamed', async () => {
    const { store, storage, object } = await stored(2 * segment)
    const [one, two, three] = [0, 1, 2].map(i => 48 + i * (segment + 16)) as [number, number, number]
    const flipped = (at: number) => Buffer.from(object).fill(object[at]! ^ 1, at, at + 1)
    const parts = (...ranges: number[][]) =>
      Buffer.concat(ranges.map(([from, to]) => object.subarray(from, to)))
    for (const changed of [
      ...[0, 7, 8, 16, 47, one, two - 1, three, object.length - 1].map(flipped),
      ...[0, 5, 47, one, two, two + 20, three, object.length - 1].map(end => object.subarray(0, end)),
      parts([0], [0, 1]),
      parts([0, one], [two, three], [one, two], [three]),
      parts([0, two], [three]),
      (await stored(2 * segment, 'monday/b')).object,
    ]) {
      store.objects.set('monday/a', changed)
      await assert.rejects(
        storage.readWhole('monday/a'),
        /monday\/a.*(altered|truncated|the key file has only)/,
      )
    }
    store.objects.set('renamed/a', object)
    assert.equal((await storage.within('renamed').readWhole('a'))!.length, 2 * segment)
  })

  it('needs its key, which may be an old one', async () => {
    const { store } = await stored(10)
    const read = (keys = noKeys) => new Storage(store, keys).readWhole('monday/a')
    await assert.rejects(read(), {
      code: 'BACKUP',
      message: /encrypted with the key \w{16}; pass --backup-key-file/,
    })
    await assert.rejects(read(keysOf(second)), {
      code: 'BACKUP',
      message: /but the key file has only \w{16}$/,
    })
    assert.equal((await read(keysOf(second, first)))!.length, 10)
  })

  it('cannot be replaced by one without encryption, unless the key file allows that', async () => {
    const store = new MemoryStore()
    await new Storage(store).create('a', content.subarray(0, 100))
    await assert.rejects(new Storage(store, keysOf(first)).readWhole('a'), /add the line "unencrypted"/)
    assert.equal((await new Storage(store, keysOf(first, 'unencrypted')).readWhole('a'))!.length, 100)
  })

  it('takes one request to read its start', async () => {
    const { store, storage } = await stored(content.length)
    let reads = 0
    store.before = () => void reads++
    await storage.read('monday/a', true).next()
    assert.equal(reads, 1)
  })

  it('is linked into a later backup only under the current key', async () => {
    const root = await mkdtemp(join(tmpdir(), 'roundhouse-keys-'))
    try {
      await directoryStorage(join(root, 'old'), keysOf(first)).create('a', content.subarray(0, 9))
      const link = (name: string, ...lines: string[]) =>
        directoryStorage(join(root, name), keysOf(...lines)).link(
          'a',
          directoryStorage(join(root, 'old'), keysOf(...lines)),
        )
      assert.deepEqual(
        [await link('same', first, second), await link('rotated', second, first)],
        [true, false],
      )
      assert.equal((await stat(join(root, 'old/a'))).nlink, 2)
    } finally {
      await rm(root, { recursive: true, force: true })
    }
  })
})

describe('a key file', () => {
  it('is read as editors save it', () => {
    const text = `# December\r\n  ${first.toUpperCase()} # new\r\n\r\n${Buffer.from(second, 'hex').toString('base64')}`
    for (const bytes of [Buffer.from(`\ufeff${text}`), Buffer.from(`\ufeff${text}`, 'utf16le')])
      assert.deepEqual(parseKeys(bytes), keysOf(first, second))
  })

  it('is rejected without a key or with a passphrase, which the error does not quote', () => {
    for (const lines of [[], ['# none'], ['unencrypted']])
      assert.throws(() => keysOf(...lines), /it has no key/)
    for (const line of ['hunter2', first.slice(1), `${first} ${second}`])
      assert.throws(() => keysOf(first, line), {
        message: /^line 2 is not a key of 32 bytes [^0-9]+64; "openssl/,
      })
  })
})
