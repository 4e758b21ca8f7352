/** Fuzzes Kafka's record batches and their compression. */

import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import { pageOf } from '../../src/backup/import/kafka/page.ts'
import { Malformed } from '../../src/base/lib/byte-reader.ts'
import { compress, decompress, inspect } from '../../src/base/lib/compression/codecs.ts'
import { unpack } from '../../src/base/lib/packed.ts'
import { runToEnd } from '../../src/base/lib/pausable.ts'
import { Slices } from '../../src/base/lib/slices.ts'
import { expandRun } from '../../src/core/keyspace/streams/expand.ts'
import { keepRecord, recordStamp, validateRecord } from '../../src/core/keyspace/streams/record.ts'
import { KafkaError } from '../../src/wire/kafka/errors.ts'
import { batchAt } from '../../src/wire/kafka/records/batch-format.ts'
import { compressionOf, decodeBatch } from '../../src/wire/kafka/records/decode-batch.ts'
import { encodeBatches } from '../../src/wire/kafka/records/encode-batch.ts'
import { batchAtOffset, compacted, inTransaction, marker } from '../backup/import/kafka/logs.ts'
import { compressedTexts } from '../base/lib/compressed-texts.ts'
import { batchOf, sealed } from '../wire/kafka/records/batches.ts'
import { decodes, type Family, type Outcome } from './family.ts'
import { Mutator } from './mutate.ts'

const snappy = (bytes: Buffer) => Buffer.from(compress('snappy', bytes))
const outputBytesMax = 256 * 1024

function attempt(work: () => void, rejection: typeof KafkaError | typeof Malformed = KafkaError): Outcome {
  try {
    work()
    return 'taken'
  } catch (error) {
    if (error instanceof rejection) return 'rejected'
    throw error
  }
}

/** A batch that is accepted must become valid records, which a fetch returns unchanged. Kept compressed, it has the same ones. */
const batches: Family = {
  name: 'kafka-batch',
  rejects: 'KafkaError',
  share: 1,
  open: async () => {
    const records = [
      'a',
      {
        key: '',
        headers: [
          ['h', null],
          ['', 'v'],
        ] as const,
        timestampMs: 2 ** 41,
      },
      'x'.repeat(200),
    ]
    const mutator = new Mutator([
      batchOf(['']),
      batchOf(records),
      batchOf(records, { producer: 7, sequence: 3 }),
      batchOf(records, { attributes: 1, compress: gzipSync }),
      batchOf(records, { attributes: 2, compress: snappy }),
    ])
    const stamp = recordStamp(1, 1)
    const storedOf = (packed: Uint8Array) => Slices.of(unpack(packed).map(each => keepRecord(each, stamp)))
    const fetched = (packed: Uint8Array) =>
      runToEnd(encodeBatches({ stored: storedOf(packed), offsets: null }, 0, {}, 0)).batches[0]!
    return {
      run: async random => {
        await setImmediate()
        return attempt(() => {
          let input = Buffer.from(mutator.next(random))
          // Mutations of compressed bytes rarely reach the records.
          if (input.length > batchAt.records && compressionOf(input) === 0 && random.below(2) === 0) {
            input = Buffer.concat([
              input.subarray(0, batchAt.records),
              snappy(input.subarray(batchAt.records)),
            ])
            input[batchAt.attributes + 1]! |= 2
          }
          // Otherwise nearly every input would fail at the checksum.
          if (input.length >= batchAt.records && random.below(16) > 0) sealed(input)
          const { bytes, count } = runToEnd(decodeBatch(input)).records
          assert.equal(unpack(bytes).length, count)
          unpack(bytes).forEach(each => void validateRecord(each))
          const first = fetched(bytes)
          assert.doesNotThrow(() =>
            assert.deepEqual(fetched(runToEnd(decodeBatch(first)).records.bytes), first),
          )
          assert.doesNotThrow(() => {
            const kept = runToEnd(decodeBatch(input, { keepsCompression: true })).records.bytes
            const expanded = expandRun({ from: 0, to: count, items: storedOf(kept) }, 0, count, 1 << 24)
            assert.deepEqual(expanded.views(), storedOf(bytes).views())
            assert.equal(runToEnd(decodeBatch(fetched(kept))).records.count, count)
          })
        })
      },
    }
  },
}

const compression: Family = {
  name: 'kafka-compression',
  rejects: 'Malformed',
  share: 0.2,
  open: async () => {
    const mutators = compressedTexts.map(([, codec, bytes]) => [codec, new Mutator([bytes])] as const)
    return {
      run: async random => {
        // Node.js releases a zlib stream only in a later turn.
        await setImmediate()
        const [codec, mutator] = mutators[random.below(mutators.length)]!
        const input = Buffer.from(mutator.next(random))
        return attempt(() => {
          const stored = decompress(codec, input, outputBytesMax)
          assert.ok((stored?.length ?? 0) <= outputBytesMax)
          assert.deepEqual(runToEnd(inspect(codec, input, outputBytesMax))?.output ?? null, stored)
        }, Malformed)
      },
    }
  },
}

/** What an import fetches. The records of a page ascend within its offsets. */
const pages: Family = {
  name: 'kafka-page',
  rejects: 'MIRROR',
  share: 0.2,
  open: async () => {
    // The memory of the zstd library grows once, by the limit of a batch.
    const zstd = pageOf(batchAtOffset(0, ['a'], { attributes: 4 }), [], {
      stream: 't',
      partition: 0,
      offset: 0,
    })
    assert.throws(() => [...zstd.records()], { code: 'MIRROR' })
    const mutator = new Mutator([
      batchAtOffset(1, ['a', { key: 'k', headers: [['h', null]] }]),
      compacted(batchAtOffset(4, ['a', 'b'], { attributes: 2, compress: snappy }), 2),
      inTransaction(2, 1, 'a'),
      marker(2, 1, 'abort'),
    ])
    return {
      run: random =>
        decodes(['MIRROR'], () => {
          const inputs = Array.from({ length: 1 + random.below(2) }, () => Buffer.from(mutator.next(random)))
          for (const input of inputs)
            if (input.length >= batchAt.records && random.below(16) > 0) sealed(input)
          const aborted = [{ producerId: 1, firstOffset: random.below(4) }]
          const page = pageOf(Buffer.concat(inputs), aborted, { stream: 't', partition: 0, offset: 2 })
          let due = 2n
          for (const { offset } of page.records()) {
            assert.ok(offset >= due && offset < page.next)
            due = offset + 1n
          }
        }),
    }
  },
}

export const kafkaBatchFamilies: readonly Family[] = [batches, compression, pages]
