import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { after, describe, it } from 'node:test'
import fc from 'fast-check'
import { checkedValue, openEnvironment, openRows } from '../../../src/storage/state/lmdb-env.ts'
import { BlockAppender, BlockReader } from '../../../src/storage/state/row-blocks.ts'
import { keyBytesMax, packedBytes, packRow, RowDigest } from '../../../src/storage/state/row-codec.ts'
import { temporaryDirectory } from '../../lib/cluster-node.ts'

type Row = readonly [key: string, value: Uint8Array | null]

const directory = temporaryDirectory()
const root = openEnvironment(directory, 1_000, false, true)
const salt = 0x8765_4321
const fail = (what: string) => new Error(what)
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

function read(name: string): { readonly packed: Buffer; readonly digest: RowDigest } {
  const [reader, digest] = [new BlockReader(root, name), new RowDigest()]
  const blocks: Buffer[] = []
  root.resetReadTxn()
  const transaction = root.useReadTransaction()
  try {
    reader.read(transaction, salt, digest, fail, block => blocks.push(Buffer.from(block)))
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
          const found = read(name)
          assert.ok(found.packed.equals(pack(rows)) && found.digest.equals(digest))
        },
      ),
    )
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
      assert.throws(() => read(name), /row "bad"/)
    }
  })
})
