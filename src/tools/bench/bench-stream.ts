/** The stream that a workload uses, and the produce requests that fill its partitions round-robin. */
import { randomBytes } from 'node:crypto'
import { tagOfSlot } from '../../base/api/slot.ts'
import { ProduceRequest, type Record } from '../../base/gen/log/v1/log.ts'
import type { Random } from '../../base/lib/prng.ts'
import type { BenchCluster } from './shared/ports.ts'
import { ValueBlock } from './value-block.ts'

export class BenchStream {
  readonly name: string
  readonly partitions: number
  /** For each partition, a key that hashes to its slot. */
  private readonly keys: readonly string[]

  constructor(name: string, partitions: number, slots: readonly number[]) {
    this.name = name
    this.partitions = partitions
    this.keys = Array.from({ length: partitions }, (_, partition) => {
      const slot = slots[partition]
      return slot === undefined ? `${name}/${partition}` : tagOfSlot(slot)
    })
  }

  static async create(cluster: BenchCluster, partitions: number): Promise<BenchStream> {
    const name = `bench-${randomBytes(4).toString('hex')}`
    return new BenchStream(name, partitions, await cluster.createStream(name, partitions))
  }

  keyOf(partition: number): string {
    return this.keys[partition]!
  }
}

export class Batches {
  private readonly stream: BenchStream
  private readonly values: ValueBlock
  private turn = 0

  constructor(stream: BenchStream, valueBytes: number, random: Random) {
    this.stream = stream
    this.values = new ValueBlock(valueBytes, random)
  }

  /** `type` is set on the last record of the batch. */
  next(records: number, type = 0): ProduceRequest & { readonly partition: number } {
    const all = Array.from({ length: records }, () => recordOf(this.values.next()))
    all[records - 1]!.type = type
    const partition = this.turn
    this.turn = (this.turn + 1) % this.stream.partitions
    // Assign the fields directly, because fromPartial would copy every value.
    const request = ProduceRequest.create()
    request.stream = this.stream.name
    request.records = all
    return Object.assign(request, { partition })
  }
}

function recordOf(value: Buffer): Record {
  return { value, offset: 0n, term: 0n, type: 0, headers: [], timestampMs: 0n }
}
