import assert from 'node:assert/strict'
import { closeSync, openSync, readFileSync, rmSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import fc from 'fast-check'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { checkedValue, openEnvironment, openRows } from '../../../../src/storage/state/lmdb/lmdb-env.ts'
import { BlockAppender, BlockBuilder, RowCursor } from '../../../../src/storage/state/lmdb/row-blocks.ts'
import { copyPages } from '../../../../src/storage/state/pages/page-rows.ts'
import { keyBytesMax, packedBytes, packRow, RowDigest } from '../../../../src/storage/state/row-codec.ts'
import { temporaryDirectory } from '../../../support/cluster-node.ts'

type Row = readonly [key: string, value: Uint8Array | null]

const directory = temporaryDirectory()
const root = openEnvironment(directory, 1_000, false, true)
const salt = 0x8765_4321
const fail = (what: string) => Object.assign(new Error(what), { isReported: true })
let databases = 0

function pack(rows: readonly Row[]): Buffer {
  const block = Buffer.alloc(rows.reduce((sum, [key, value]) => sum + packedBytes(key, value), 0))
  rows.reduce((position, [key, value]) => packRow(block, position, key, value), 0)
  return block
}

function load(block: Buffer): { readonly name: string; readonly digest: RowDigest } {
  const [name, digest] = [`rows${databases++}`, new RowDigest()]
  root.transactionSync(() => new BlockAppender(root, name).append(block, salt, digest, fail))
  return { name, digest }
}

const sources = ['pages', 'cursor'] as const

function read(
  name: string,
  source: (typeof sources)[number],
  meanwhile = () => {},
): { readonly packed: Buffer; readonly digest: RowDigest } {
  const [cursor, digest] = [new RowCursor(root, name), new RowDigest()]
  const blocks: Buffer[] = []
  root.resetReadTxn()
  const transaction = root.useReadTransaction()
  try {
    meanwhile()
    const visit = (block: Uint8Array) => blocks.push(Buffer.from(block))
    const builder = new BlockBuilder(root, name, { salt, digest, fail, visit })
    if (source === 'cursor') cursor.copy(transaction, builder)
    else assert.ok(copyPages(root, name, transaction, builder))
    builder.flush()
  } finally {
    transaction.done()
  }
  return { packed: Buffer.concat(blocks), digest }
}

describe('blocks of rows', () => {
  after(async () => {
    await root.close()
    rmSync(directory, { recursive: true, force: true })
  })

  it('load as ordinary rows and read back unchanged, at any size of key and value', () => {
    const byte = fc.constantFrom('\x00', '\x01', 'a', '\xff')
    const key = fc
      .tuple(fc.constantFrom(0, 0, 0, keyBytesMax - 6), fc.string({ unit: byte, minLength: 1, maxLength: 6 }))
      .map(([padding, end]) => 'k'.repeat(padding) + end)
    const size = fc.oneof(fc.nat(200), fc.nat(5_000), fc.constantFrom(0, 65_536, 300_000))
    fc.assert(
      fc.property(
        fc.uniqueArray(fc.tuple(key, size), { maxLength: 12, selector: ([each]) => each }),
        sized => {
          const rows = sized
            .map(([each, bytes], i) => [each, Buffer.alloc(bytes, `value ${i}`)] as const)
            .sort(([a], [b]) => (a < b ? -1 : 1))
          const { name, digest } = load(pack(rows))
          for (const [each, value] of rows)
            assert.ok(value.equals(checkedValue(openRows(root, name).get(each)!, each, 1, salt)))
          for (const found of sources.map(source => read(name, source)))
            assert.ok(found.packed.equals(pack(rows)) && found.digest.equals(digest))
        },
      ),
    )
  })

  it('leave space in most pages, so that the first new rows split few of them', () => {
    const [count, added, random] = [3_000, 60, new Prng(1)]
    const keyOf = (i: number) => `key${String(i).padStart(8, '0')}`
    const rows = Array.from({ length: count }, (_, i): Row => [keyOf(i), Buffer.alloc(138, i)])
    const { name } = load(pack(rows))
    assert.ok(read(name, 'pages').packed.equals(pack(rows)))
    const stored = openRows(root, name)
    const leaves = () => {
      root.resetReadTxn()
      return (stored.getStats() as { treeLeafPageCount: number }).treeLeafPageCount
    }
    const before = leaves()
    root.transactionSync(() => {
      for (let i = 0; i < added; i++) stored.putSync(`${keyOf(random.below(count))}+${i}`, Buffer.alloc(142))
    })
    assert.ok(leaves() - before < added / 6, `${leaves() - before} of ${before} pages were split`)
  })

  it('are rejected if they are out of order, hold a tombstone, or are truncated or damaged anywhere', () => {
    const [a, b] = [['a', Buffer.from('1')] as const, ['b', Buffer.from('22')] as const]
    assert.throws(() => load(pack([b, a])), /out of order/)
    assert.throws(() => load(pack([a, a])), /out of order/)
    assert.throws(() => load(pack([['a', null], b])), /invalid row length/)
    const block = pack([a])
    for (let at = 0; at < block.length; at++) {
      if (at > 0) assert.throws(() => load(Buffer.from(block.subarray(0, at))), /truncated|invalid/)
      assert.throws(
        () => load(Buffer.from(block.map((each, i) => (i === at ? each ^ 1 : each)))),
        /invalid|mismatch/,
      )
    }
  })

  it('are not read past a damaged row', () => {
    for (const stored of [Buffer.alloc(2), Buffer.alloc(9)]) {
      const { name } = load(pack([['a', Buffer.from('1')]]))
      openRows(root, name).putSync('bad', stored)
      for (const source of sources) assert.throws(() => read(name, source), /row "bad"/)
    }
  })

  /** A tree of three levels, with some values on pages of their own. */
  const manyRows = (marker: string) =>
    Array.from({ length: 600 }, (_, i): Row => {
      const key = `${marker.repeat(40)}${String(i).padStart(4, '0')}`
      return [key, Buffer.alloc(i % 100 === 0 ? 9_000 : i % 50, i)]
    })

  it('come from the pages of their transaction, whatever is written meanwhile', () => {
    const rows = manyRows('retained')
    const { name } = load(pack(rows))
    const stored = openRows(root, name)
    const overwrite = () => {
      for (let round = 0; round < 4; round++)
        root.transactionSync(() => {
          for (const [key] of rows) stored.putSync(key, Buffer.alloc(100))
        })
    }
    assert.ok(read(name, 'pages', overwrite).packed.equals(pack(rows)))
  })

  it('are never misread from a damaged page', () => {
    const rows = manyRows('damaged!')
    const [packed, { name, digest }] = [pack(rows), load(pack(rows))]
    const path = join(directory, 'data.mdb')
    const [clean, file, random] = [readFileSync(path), openSync(path, 'r+'), new Prng(1)]
    const pageBytes = clean.readUInt32LE(48)
    const keys: number[] = []
    const prefix = rows[0]![0].slice(0, -4)
    for (let at = clean.indexOf(prefix); at >= 0; at = clean.indexOf(prefix, at + prefix.length))
      keys.push(at)
    let noticed = 0
    for (let round = 0; round < 400; round++) {
      // The head of a node, or that of its page.
      const key = keys[random.below(keys.length)]!
      const at = round % 2 === 0 ? key - 1 - random.below(8) : key - (key % pageBytes) + random.below(40)
      writeSync(file, Uint8Array.of(clean[at]! ^ (1 << random.below(8))), 0, 1, at)
      try {
        const found = read(name, 'pages')
        if (found.digest.equals(digest)) assert.ok(found.packed.equals(packed))
        else noticed++
      } catch (error) {
        assert.ok('isReported' in (error as Error), error as Error)
        noticed++
      }
      writeSync(file, clean, at, 1, at)
    }
    closeSync(file)
    assert.ok(noticed > 200, `${noticed}`)
  })
})
