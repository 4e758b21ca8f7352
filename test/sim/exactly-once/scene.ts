/** The calls that the workers, the readers and the operator share. */
import { type ErrorCode, hasCode, isTransient } from '../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { offsetAt } from '../../../src/cluster/node/streams/ports.ts'
import type { KafkaOffset } from '../../../src/core/keyspace/groups/kafka/messages.ts'
import { decodeStored } from '../../../src/core/keyspace/streams/record.ts'
import type { PartitionLocation } from '../../../src/core/metadata/partition-slots.ts'
import { plain } from '../../core/commands/shard.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { oneOf } from '../transactions/calls.ts'
import { group, Model } from './model.ts'

export const timeoutMs = 1_000
const responseMsMax = 2_500
const attemptsMax = 8
const retryMs = 100
const diskCodes: readonly ErrorCode[] = ['DISK_FULL', 'NO_SPACE', 'STORAGE_FAILED', 'QUARANTINED']
const replacedCodes: readonly ErrorCode[] = ['NO_SUCH_STREAM', 'STREAM_REMADE', 'STREAM_RESTORING']

/** The client has stopped waiting. The node may still be at work. */
export class NoResponse extends Error {}

/** Whether a fault or a restore explains the error. */
export const isExcused = (error: unknown): boolean =>
  error instanceof NoResponse || isTransient(error) || hasCode(error, ...diskCodes, ...replacedCodes)

export class Scene {
  readonly cluster: SimCluster
  readonly random: Prng
  readonly model = new Model()
  isRunning = true
  /** Settles when the restore, which may not have started yet, has ended. */
  restored: Promise<unknown> = Promise.resolve()
  /** The number of clients that have not ended. */
  active = 0

  constructor(cluster: SimCluster, random: Prng) {
    this.cluster = cluster
    this.random = random
  }

  report(wrong: string | null, where = ''): void {
    if (wrong !== null) this.cluster.violations.push(wrong + where)
  }

  spawn(client: () => Promise<unknown>): void {
    this.active++
    void client()
      .catch((error: Error) => this.report(`a client failed: ${error.stack}`))
      .finally(() => this.active--)
  }

  chance(rate: number): boolean {
    return this.random.next() < rate
  }

  pause(ms: number): Promise<void> {
    return new Promise(resolve => this.cluster.world.at(ms, resolve))
  }

  /** Makes one attempt through any node. */
  async once<Result>(call: (node: Node) => Promise<Result>, msMax = responseMsMax): Promise<Result> {
    const up = this.cluster.machines.filter(({ node, clock }) => node?.controller.metadata && !clock.isPaused)
    const timeout = this.pause(msMax).then(() => Promise.reject(new NoResponse()))
    timeout.catch(() => {})
    return await (up.length === 0 ? timeout : Promise.race([call(oneOf(this.random, up).node!), timeout]))
  }

  async retried<Result>(
    call: (node: Node) => Promise<Result>,
    onFailure?: (error: unknown) => void,
  ): Promise<Result> {
    for (let attempt = 1; ; attempt++)
      try {
        return await this.once(call)
      } catch (error) {
        if (attempt === attemptsMax || !isExcused(error)) throw error
        onFailure?.(error)
        await this.pause(retryMs)
      }
  }

  find(stream: string, partition: number): Promise<PartitionLocation> {
    return this.retried(node => node.streams.find(stream, partition))
  }

  /** Reads as a native consumer does, and returns the values by offset. */
  async read(location: PartitionLocation, from: number, isLinearizable = true): Promise<Map<number, string>> {
    const options = { bytesMax: oneOf(this.random, [1, 200, 10_000, 10_000]), isLinearizable, timeoutMs }
    const found = await this.retried(node => node.streams.read(location, from, options))
    const values = found.stored.views().map(stored => toUtf8(decodeStored(stored).value))
    return new Map(values.map((value, i) => [offsetAt(found, from, i), value]))
  }

  async offsets(stream: number): Promise<(KafkaOffset & { readonly isPending?: true })[]> {
    const args = [group, JSON.stringify({ streams: [stream], showsPending: true })].map(fromUtf8)
    const { reply } = await this.retried(node =>
      execute(node, plainCall('GROUP.KAFKA.OFFSETS', args, timeoutMs)),
    )
    return JSON.parse(plain(reply) as string)
  }
}
