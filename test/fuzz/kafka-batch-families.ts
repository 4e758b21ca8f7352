/** Fuzzes Kafka's record batches and their compression. */

import assert from 'node:assert/strict'
import { setImmediate } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import { keepRecord, recordStamp, validateRecord } from '../../src/keyspace/streams/record.ts'
import { unpack } from '../../src/lib/packed.ts'
import { Slices } from '../../src/lib/slices.ts'
import { KafkaError } from '../../src/wire/kafka/errors.ts'
import { batchAt } from '../../src/wire/kafka/records/batch-format.ts'
import { decompress, loadCodec } from '../../src/wire/kafka/records/compression.ts'
import { decodeBatch } from '../../src/wire/kafka/records/decode-batch.ts'
import { encodeBatch } from '../../src/wire/kafka/records/encode-batch.ts'
import { batchOf, sealed } from '../wire/kafka/records/batches.ts'
import { compressedTexts, snappyFramed } from '../wire/kafka/records/compressed.ts'
import type { Family, Outcome } from './family.ts'
import { Mutator } from './mutate.ts'

const zstd = 4
const outputBytesMax = 256 * 1024

function attempt(work: () => void): Outcome {
  try {
    work()
    return 'taken'
  } catch (error) {
    if (error instanceof KafkaError) return 'rejected'
    throw error
  }
}

/** A batch that is accepted must become valid records, which a fetch returns unchanged. */
const batches: Family = {
  name: 'kafka-batch',
  rejects: 'KafkaError',
  share: 1,
  open: async () => {
    await loadCodec(zstd)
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
      batchOf(records, { attributes: 2, compress: snappyFramed }),
    ])
    const stamp = recordStamp(1, 1)
    const fetched = (packed: Uint8Array) =>
      encodeBatch(
        { stored: Slices.of(unpack(packed).map(each => keepRecord(each, stamp))), offsets: null },
        0,
        false,
      ).bytes
    return {
      run: async random => {
        await setImmediate()
        return attempt(() => {
          const input = Buffer.from(mutator.next(random))
          // Otherwise nearly every input would fail at the checksum.
          if (input.length >= batchAt.records && random.below(16) > 0) sealed(input)
          const { bytes, count } = decodeBatch(input).records
          assert.equal(unpack(bytes).length, count)
          unpack(bytes).forEach(validateRecord)
          const first = fetched(bytes)
          assert.doesNotThrow(() => assert.deepEqual(fetched(decodeBatch(first).records.bytes), first))
        })
      },
    }
  },
}

const compression: Family = {
  name: 'kafka-compression',
  rejects: 'KafkaError',
  share: 0.2,
  open: async () => {
    await loadCodec(zstd)
    const mutators = compressedTexts.map(([, codec, bytes]) => [codec, new Mutator([bytes])] as const)
    return {
      run: async random => {
        // Node.js releases a zlib stream only in a later turn.
        await setImmediate()
        const [codec, mutator] = mutators[random.below(mutators.length)]!
        const input = Buffer.from(mutator.next(random))
        return attempt(() => assert.ok(decompress(codec, input, outputBytesMax).length <= outputBytesMax))
      },
    }
  },
}

export const kafkaBatchFamilies: readonly Family[] = [batches, compression]
