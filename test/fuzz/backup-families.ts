/** The files of a physical backup: frames, the blocks of rows inside them, and the images that a restore uploads. */

import assert from 'node:assert/strict'
import { FactRows } from '../../src/backup/dump/shard-facts.ts'
import { decodeFrame, FrameEncoder } from '../../src/backup/format/frames.ts'
import { type Bytes, emptyBytes, fromLatin1, fromUtf8 } from '../../src/base/lib/bytes.ts'
import { crc32 } from '../../src/base/lib/crc.ts'
import { pack } from '../../src/base/lib/packed.ts'
import type { ImageStore } from '../../src/cluster/shard/ports.ts'
import { numberKey } from '../../src/core/keyspace/rows/rows.ts'
import { encodePartition, partitionRow } from '../../src/core/keyspace/streams/partitions.ts'
import { encodeRecord, keepRecord, recordStamp } from '../../src/core/keyspace/streams/record.ts'
import { describePartitions } from '../../src/storage/images/image-partitions.ts'
import { CheckedUpload } from '../../src/storage/images/image-upload.ts'
import { packedRows, rowsPartOf } from '../backup/rows-part.ts'
import { Shard } from '../core/commands/shard.ts'
import { decodes, type Family, settles } from './family.ts'
import { Mutator } from './mutate.ts'

const frames: Family = {
  name: 'backup-frame',
  rejects: 'CORRUPT',
  share: 0.1,
  open: async random => {
    const originals = [random.bytes(300), Buffer.from('a row, '.repeat(200)), new Uint8Array(500_000)]
    const encoded = await Promise.all(originals.map(bytes => new FrameEncoder().encode(bytes, crc32(bytes))))
    const mutator = new Mutator(encoded.map(chunks => Buffer.concat(chunks)))
    return {
      run: random => {
        const file = Buffer.from(mutator.next(random))
        const decoded = decodeFrame(async (at, length) => file.subarray(at, at + length), 0, 0, 'a file')
        return settles(
          ['CORRUPT'],
          decoded.then(({ bytes }) => assert.ok(originals.some(original => bytes.equals(original)))),
        )
      },
    }
  },
}

const blocks: Family = {
  name: 'backup-blocks',
  rejects: 'CORRUPT',
  share: 0.5,
  open: async random => {
    const rows = ['cclock', 'd\x01ckeys', 'ka', 'kb', 'kc', 'qbikes'].map(
      row => [row, random.bytes(8)] as const,
    )
    const mutator = new Mutator([rowsPartOf(rows, 2), rowsPartOf(rows, 6)])
    return {
      run: random => {
        const part = mutator.next(random)
        const split = random.below(part.length + 1)
        return decodes(['CORRUPT'], () => {
          const facts = new FactRows('a copy')
          facts.add(part.subarray(0, split))
          facts.add(part.subarray(split))
          facts.endPart()
          facts.end()
        })
      },
    }
  },
}

const images: Family = {
  name: 'image-chunks',
  rejects: 'CORRUPT',
  share: 0.3,
  open: async random => {
    const keys = ['d\x01ka', 'fa', 'ga', 'ka', 'kb']
    const rows = keys.map(row => [row, random.bytes(20)] as const)
    const mutator = new Mutator([packedRows(rows), packedRows([...rows.slice(1, 3), ['fb', null]])])
    const store = { write: async () => {} } as unknown as ImageStore
    return {
      run: random => {
        const chunk = mutator.next(random)
        const upload = new CheckedUpload('a', store, async () => {})
        return settles(
          ['CORRUPT'],
          upload.write(random.below(2) === 0 ? 'rows' : 'patch', chunk, crc32(chunk)),
        )
      },
    }
  },
}

const partitions: Family = {
  name: 'restored-partitions',
  rejects: 'CORRUPT, INVALID_ARGUMENT',
  share: 0.2,
  open: async () => {
    const key = fromUtf8('s/0')
    const dense = {
      start: 1,
      end: 9,
      timestampMs: 5,
      chain: 0,
      birth: 3,
      compacted: null,
      transactions: null,
      key,
    }
    const compacted = { generation: 'g'.repeat(12), to: 4, records: 1, bytes: 0 }
    const rows = new Mutator([dense, { ...dense, compacted }].map(encodePartition))
    const record = keepRecord(encodeRecord({ value: key, key, headers: [], type: 0 }), recordStamp(5, 1))
    const itemsOf = (value: Bytes) =>
      pack([1, 3].map(at => Buffer.concat([fromLatin1(numberKey(at)), value]))).bytes
    const items = new Mutator([
      itemsOf(record),
      itemsOf(new Uint8Array(16)),
      itemsOf(fromLatin1(numberKey(4))),
    ])
    const row = partitionRow({ stream: 1, partition: 0 })
    return {
      run: random => {
        if (random.below(2) === 0)
          return decodes(['CORRUPT'], () => describePartitions([[row, rows.next(random)]], []))
        const lists = [emptyBytes, emptyBytes, emptyBytes].with(random.below(3), items.next(random))
        return decodes(['INVALID_ARGUMENT'], () => new Shard().call('STREAM.LOAD', key, '1', '0', ...lists))
      },
    }
  },
}

export const backupFamilies: readonly Family[] = [frames, blocks, images, partitions]
