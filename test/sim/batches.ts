/**
 * A partition of compressed batches with many small records, so that reads and trims start and end inside them. Each record
 * names its batch and its position there. A read must return exactly the records from its offset on, within its limit. A fetch
 * may start with earlier records of a batch, but never with trimmed ones.
 */

import { emptyBytes, fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { pack } from '../../src/base/lib/packed.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { decodeStored, encodeRecord } from '../../src/core/keyspace/streams/record.ts'
import { expanded, wrongReadOf } from './batch-reads.ts'
import type { Client, Outcome } from './client.ts'
import { compressed, storesBatches } from './compression.ts'
import type { SimCluster } from './sim-cluster.ts'

const partitionArgs = ['batches/0', '1', '97'] as const
const partitionId = { stream: 1, partition: 97 }
const recordsMax = 16
const readBytesMax = 900

export class Batches {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  /** The first offset of each batch, and the batch at each offset. */
  private readonly offsets = new Map<number, number>()
  private readonly batches = new Map<number, number>()
  private count = 0
  /** The acknowledged end, and the highest start that a trim may have set. */
  private end = 0
  private trimmedTo = 0

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
  }

  async act(client: Client): Promise<void> {
    const { random } = client
    if (!storesBatches(this.cluster)) return
    const draw = random.next()
    const from = this.trimmedTo + (random.next() < 0.3 ? 0 : random.below(this.end - this.trimmedTo + 1))
    if (draw < 0.3) await this.append(client)
    else if (draw < 0.9) await this.read(client, from, random.below(readBytesMax), draw < 0.5)
    else {
      this.trimmedTo = Math.min(this.end, this.trimmedTo + random.below(recordsMax))
      this.checkRejection(await client.write('STREAM.TRIM', [...partitionArgs, String(this.trimmedTo)]))
    }
  }

  /** After healing, reads all records through this client's node. */
  async finish(client: Client): Promise<void> {
    for (let next: number | null = this.trimmedTo; next < this.end; ) {
      next = await this.read(client, next, 10 * readBytesMax, false)
      if (next === null) return this.violated(`the batches cannot be read at the end: ${client.lastFailure}`)
    }
  }

  /** Call it when the run is over, because it fills the replicas' caches. */
  checkReplicas(): void {
    const random = new Prng(this.end)
    for (const machine of this.end === 0 ? [] : this.cluster.machines)
      for (const { state, halted, isInstalling, isPartial } of machine.node?.host.all() ?? []) {
        if (halted !== null || isInstalling || isPartial || machine.isDamaged) continue
        const wrong = machine.inspect(() => wrongReadOf(state, partitionId, random))
        if (wrong !== null) this.violated(`${machine.nodeId}: ${wrong}`)
      }
  }

  /** The smallest batches are not worth compressing, and stay single records. */
  private async append(client: Client): Promise<void> {
    const { random } = client
    const batch = ++this.count
    const records = Array.from({ length: 1 + random.below(recordsMax) }, (_, i) => {
      const value = fromUtf8(`${batch} ${i} ${'.'.repeat(20 + random.below(60))}`)
      return encodeRecord({ value, key: null, headers: [], type: 0 })
    })
    const outcome = await client.write('STREAM.COMPRESSED', [
      ...partitionArgs,
      compressed(pack(records)).bytes,
    ])
    if (outcome.kind !== 'done') return this.checkRejection(outcome)
    const first = Number(outcome.text)
    for (const i of records.keys()) this.note(first + i, batch, i)
    this.end = Math.max(this.end, first + records.length)
  }

  /** Returns the offset after the last record, or null without records. */
  private async read(
    client: Client,
    from: number,
    bytesMax: number,
    isFetch: boolean,
  ): Promise<number | null> {
    const { end } = this
    const args = [...partitionArgs, String(from), String(bytesMax)]
    const outcome = await client.read(isFetch ? 'STREAM.FETCH' : 'STREAM.READ', args)
    if (outcome.kind !== 'done' || outcome.reply.kind !== 'list') {
      if (from >= this.trimmedTo) this.checkRejection(outcome)
      return null
    }
    const { items, cursor = emptyBytes } = outcome.reply
    const start = Number.parseInt(toUtf8(cursor), 10)
    const first = items[0]?.key === undefined ? from : Number(toUtf8(items[0].key))
    const stored = items.map(({ value }) => value!)
    const records = isFetch ? expanded(stored) : stored
    const bytes = records.reduce((sum, { length }) => sum + length, 0)
    const what = `a ${isFetch ? 'fetch' : 'read'} of ${bytesMax} bytes at ${from} of [${start}, ${end})`
    if (first > from || first < (isFetch ? start : from) || (from < end && first + records.length <= from))
      this.violated(`${what} returns ${records.length} records from ${first} on`)
    if (!isFetch && records.length > 1 && bytes > bytesMax) this.violated(`${what} returns ${bytes} bytes`)
    for (const [i, record] of records.entries()) {
      const [batch, position] = toUtf8(decodeStored(record).value).split(' ').map(Number)
      this.note(first + i, batch!, position!)
      if (i === 0 && position! > 0) this.cluster.coverage.see(isFetch ? 'fetchAfterTrim' : 'readInsideBatch')
    }
    return records.length === 0 ? null : first + records.length
  }

  private note(offset: number, batch: number, position: number): void {
    const first = offset - position
    if ((this.offsets.get(batch) ?? first) !== first || (this.batches.get(offset) ?? batch) !== batch)
      this.violated(
        `record ${position} of batch ${batch} is at ${offset}, which contradicts an earlier response`,
      )
    this.offsets.set(batch, first)
    this.batches.set(offset, batch)
  }

  private checkRejection(outcome: Outcome): void {
    const error = outcome.kind === 'rejected' ? outcome.error : null
    if (error !== null && !/^(SESSION_|LEVEL_TOO_LOW)/.test(error.code))
      this.violated(`batches: ${error.message}`)
  }
}
