/** Generates the commands of a key workload. Keys are uniformly distributed numbers under one prefix. */
import { CommandRequest, Read } from '../../base/gen/clusterpb/cluster.ts'
import { assert } from '../../base/lib/assert.ts'
import type { Random } from '../../base/lib/prng.ts'
import type { KeyWorkload } from './ports.ts'
import { ValueBlock } from './value-block.ts'

export const keyPrefix = 'bench:'
/** The fraction of reads in `mixed`. */
const mixedReads = 0.9

export interface Operation {
  readonly request: CommandRequest
  readonly isWrite: boolean
  /** The expected size of the keys and values transferred. */
  readonly bytes: number
}

export interface KeySpace {
  readonly keys: number
  readonly keyBytes: number
  readonly valueBytes: number
}

/** Returns the smallest key size at which `keys` distinct keys have equal length. */
export function keyBytesMin(keys: number): number {
  return keyPrefix.length + String(keys - 1).length
}

export class Workload {
  readonly name: KeyWorkload
  private readonly space: KeySpace
  private readonly batch: number
  private readonly random: Random
  private readonly values: ValueBlock

  /** `batch` is the number of keys per MSET. */
  constructor(name: KeyWorkload, space: KeySpace, batch: number, random: Random) {
    assert(space.keyBytes >= keyBytesMin(space.keys), 'the key size is too small for the number of keys')
    this.name = name
    this.space = space
    this.batch = batch
    this.random = random
    this.values = new ValueBlock(space.valueBytes, random)
  }

  /** Whether the keys must be written first for reads to find them. */
  get needsKeys(): boolean {
    return this.name === 'get' || this.name === 'stale-get' || this.name === 'mixed'
  }

  next(): Operation {
    switch (this.name) {
      case 'set':
        return this.set()
      case 'get':
        return this.get(Read.LINEARIZABLE)
      case 'stale-get':
        return this.get(Read.STALE)
      case 'mixed':
        return this.random.next() < mixedReads ? this.get(Read.LINEARIZABLE) : this.set()
      case 'mset':
        return this.mset(Array.from({ length: this.batch }, () => this.random.below(this.space.keys)))
    }
  }

  /** Returns an operation that writes these keys. */
  fill(numbers: readonly number[]): Operation {
    return this.mset(numbers)
  }

  /** Returns an operation that deletes these keys. */
  clear(numbers: readonly number[]): Operation {
    const [first, ...rest] = numbers.map(number => this.keyName(number))
    const args = rest.map(name => Buffer.from(name))
    return operation('DEL', first!, args, Read.LINEARIZABLE, true, 0)
  }

  keyName(number: number): string {
    return keyPrefix + String(number).padStart(this.space.keyBytes - keyPrefix.length, '0')
  }

  private set(): Operation {
    const { keys, keyBytes, valueBytes } = this.space
    const name = this.keyName(this.random.below(keys))
    return operation('SET', name, [this.values.next()], Read.LINEARIZABLE, true, keyBytes + valueBytes)
  }

  private get(read: Read): Operation {
    const { keys, keyBytes, valueBytes } = this.space
    return operation('GET', this.keyName(this.random.below(keys)), [], read, false, keyBytes + valueBytes)
  }

  private mset(numbers: readonly number[]): Operation {
    const args = numbers.flatMap(number => [Buffer.from(this.keyName(number)), this.values.next()])
    const first = this.keyName(numbers[0]!)
    const bytes = numbers.length * (this.space.keyBytes + this.space.valueBytes)
    return operation('MSET', first, args.slice(1), Read.LINEARIZABLE, true, bytes)
  }
}

function operation(
  command: string,
  key: string,
  args: Buffer[],
  read: Read,
  isWrite: boolean,
  bytes: number,
): Operation {
  // Assign the fields directly, because fromPartial would copy every value.
  const request = CommandRequest.create()
  request.command = command
  request.key = key
  request.args = args
  request.read = read
  return { request, isWrite, bytes }
}
