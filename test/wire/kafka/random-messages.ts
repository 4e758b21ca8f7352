/** Generates a message of any schema, by decoding it from a reader that invents its input. */
import { Malformed } from '../../../src/base/lib/byte-reader.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { KafkaReader } from '../../../src/wire/kafka/codec/reader.ts'
import type { AnyField, Format } from '../../../src/wire/kafka/codec/schema.ts'

const words = [
  '',
  'a',
  'b',
  'default',
  'consumer',
  'range',
  'PLAIN',
  'retention.ms',
  '-1',
  'é€',
  '{a}b',
  '\0',
  'x'.repeat(300),
]
const longs = [-2, -1, 0, 1, 1_700_000_000_000, 2 ** 53, 2 ** 63, -(2 ** 63)]

class RandomReader extends KafkaReader {
  private readonly random: Prng

  constructor(random: Prng) {
    super(Buffer.alloc(0))
    this.random = random
  }

  override int8(): number {
    return this.random.below(6) - 1
  }

  /** Lengths are read with this method too, so `count` and `raw` limit them. */
  override int16(): number {
    return this.random.below(8) === 0 ? [-1, -2, 10_000, 0x7fff][this.random.below(4)]! : this.random.below(3)
  }

  override int32(): number {
    return this.random.below(32) === 0 ? 0x7fffffff : this.int16()
  }

  override int64(): number {
    return longs[this.random.below(longs.length)]!
  }

  override bigint64(): bigint {
    return BigInt.asIntN(64, BigInt(this.int64()))
  }

  override unsignedVarint(): number {
    return Math.max(0, this.int16() + 1)
  }

  override raw(length: number): Buffer {
    return Buffer.from(this.random.bytes(Math.min(length, 100)))
  }

  override utf8(): string {
    return words[this.random.below(words.length)]!
  }

  override count(count: number): number {
    return Math.min(count, 3)
  }

  override skip(): number {
    return 0
  }
}

export function randomMessage(field: AnyField, format: Format, random: Prng): unknown {
  for (;;) {
    try {
      return field.codec.read(new RandomReader(random), format)
    } catch (error) {
      // A required field was null.
      if (!(error instanceof Malformed)) throw error
    }
  }
}
