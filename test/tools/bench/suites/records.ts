/**
 * Fills a stream as fast as the node accepts records. The 1 MiB requests are encoded once and sent as bytes, so that
 * the client is not the bottleneck.
 */
import { randomBytes } from 'node:crypto'
import {
  ConsumeRequest,
  LogClient,
  ProduceRequest,
  ProduceResponse,
} from '../../../../src/base/gen/log/v1/log.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { Batches, BenchStream } from '../../../../src/tools/bench/bench-stream.ts'
import { NodeConnection } from '../../../../src/tools/bench/node-connection.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { progressReporter } from './suite.ts'

export const recordBytes = 1_024
const batchRecords = 1_000
const partitions = 8
/** Number of distinct requests, and of requests in flight, per partition. */
const requestsOfPartition = 4
const inFlightOfPartition = 2
const callMsMax = 30_000
/** Backoff after a node reports overload. */
const restMs = 100
const rejectionsMax = 100

export class Records {
  private readonly cluster: OwnCluster
  private readonly stream: BenchStream
  /** Encoded requests by partition. */
  private readonly requests: readonly (readonly Uint8Array[])[]
  /** For each partition, the offset after the last acknowledged record. */
  private readonly ends: number[] = Array.from({ length: partitions }, () => 0)

  private constructor(cluster: OwnCluster, stream: BenchStream) {
    this.cluster = cluster
    this.stream = stream
    const batches = new Batches(stream, recordBytes, new Prng(randomBytes(4).readUInt32LE()))
    const created: Uint8Array[][] = Array.from({ length: partitions }, () => [])
    for (let request = 0; request < partitions * requestsOfPartition; request++) {
      const next = batches.next(batchRecords)
      created[next.partition]!.push(ProduceRequest.encode(next).finish())
    }
    this.requests = created
  }

  /** Requires a single-node cluster, so that one node leads every partition. */
  static async create(cluster: OwnCluster): Promise<Records> {
    return new Records(cluster, await BenchStream.create(cluster.bench, partitions))
  }

  /** Total size of the values. */
  get bytes(): number {
    return this.ends.reduce((sum, end) => sum + end, 0) * recordBytes
  }

  /** Writes until the values total `bytes`. Rejects if the node stops accepting records. */
  async fill(bytes: number, print: (line: string) => void, signal: AbortSignal): Promise<void> {
    const report = progressReporter(print)
    const [startedMs, before] = [performance.now(), this.bytes]
    let rejections = 0
    await this.write(async failure => {
      signal.throwIfAborted()
      if (failure === null) rejections = 0
      else {
        if (++rejections > rejectionsMax) throw new Error(`records: ${failure}`)
        await new Promise(resolve => setTimeout(resolve, restMs))
      }
      const perSecond = ((this.bytes - before) * 1_000) / (performance.now() - startedMs)
      report('records', this.bytes / bytes, perSecond / recordBytes)
      return this.bytes < bytes
    })
  }

  /** Writes until the node stops accepting records. */
  async writeUntilItDies(): Promise<void> {
    await this.write(failure => failure === null)
  }

  /** Whether the node has the record in the middle of this partition. */
  async hasMiddleOf(partition: number): Promise<boolean> {
    const offset = BigInt(Math.floor(this.ends[partition]! / 2))
    const { address } = this.cluster.nodes[0]!
    // A linearizable read rules out stale state.
    const request = { stream: this.stream.name, partition, offset, linearizable: true }
    const requested = ConsumeRequest.fromPartial(request)
    const { record } = await this.cluster.call(address, LogClient, log => log.consume, requested)
    return record?.offset === offset && record.value.length > 0
  }

  get partitions(): number {
    return partitions
  }

  private async write(goesOn: (failure: string | null) => boolean | Promise<boolean>): Promise<void> {
    const client = new NodeConnection(this.cluster.nodes[0]!.address, this.cluster.bench.security)
    const work = async (partition: number) => {
      let failure: string | null = null
      for (let turn = 0; await goesOn(failure); turn++) {
        const request = this.requests[partition]![turn % requestsOfPartition]!
        try {
          const response = ProduceResponse.decode(
            await client.call('/log.v1.Log/Produce', request, callMsMax),
          )
          this.ends[partition] = Math.max(this.ends[partition]!, Number(response.offset) + response.count)
          failure = null
        } catch (error) {
          failure = (error as Error).message
        }
      }
    }
    try {
      const workers = Array.from({ length: partitions * inFlightOfPartition }, (_, i) => work(i % partitions))
      await Promise.all(workers)
    } finally {
      client.close()
    }
  }
}
