/** Measures this node's replicas. On the meta leader, it also collects the measurements of all nodes and records them. */

import { featureLevels } from '../../../base/feature-levels.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { SizesRequest } from '../../../core/metadata/sizes.ts'
import type { ReplicaState } from '../../shard/ports.ts'
import { callPeer, type SizeReport } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import { nextSizes, type Survey } from './next-sizes.ts'

export interface SizeSurveyOptions
  extends Pick<
    NodeContext,
    'nodeId' | 'host' | 'peers' | 'clock' | 'log' | 'metadata' | 'isDown' | 'addressOf'
  > {
  readonly bytesMin: number
  readonly isLost: (node: string) => boolean
  /** The space into which replicas can grow, or null if it is unknown. */
  readonly spareBytes: () => number | null
  /** The most that any node holds, according to gossip. */
  readonly fullestBytes: () => number
  readonly record: (request: SizesRequest) => Promise<unknown>
}

const requestTimeoutMs = 2_000
const storedBytesAgeMsMax = 5_000

export class SizeSurvey {
  static readonly intervalMs = 15_000
  private readonly options: SizeSurveyOptions
  private stored = { bytes: 0, atMs: Number.NEGATIVE_INFINITY }

  constructor(options: SizeSurveyOptions) {
    this.options = options
  }

  /** The size of all local replicas, for gossip. */
  storedBytes(): number {
    const atMs = this.options.clock.now()
    if (atMs - this.stored.atMs >= storedBytesAgeMsMax)
      this.stored = { bytes: this.states().reduce((sum, [, state]) => sum + state.storedBytes, 0), atMs }
    return this.stored.bytes
  }

  /** Balancing uses only what is in files, because the rest is an estimate that varies even if the data keeps its size. */
  report(): SizeReport {
    const shards = this.states().map(
      ([shard, state]) => [shard, state.flushedBytes, state.storedBytes] as const,
    )
    const spareBytes = this.options.spareBytes()
    return {
      shards,
      capacityBytes: spareBytes === null ? null : shards.reduce((sum, [, bytes]) => sum + bytes, spareBytes),
    }
  }

  private states(): [shard: number, state: ReplicaState][] {
    return [...this.options.host.all()].flatMap(({ group, halted, state }) =>
      group === metaGroup || halted !== null ? [] : [[group, state]],
    )
  }

  /** Whether sizes are recorded or may have to be. Otherwise only an operator's request queries the nodes. */
  get isNeeded(): boolean {
    const { metadata, fullestBytes, bytesMin } = this.options
    const { level = 0, sizes } = metadata() ?? {}
    return level >= featureLevels.placement && (sizes !== undefined || fullestBytes() >= bytesMin)
  }

  async collect(): Promise<Survey> {
    const { nodeId: self, metadata, peers, isDown, addressOf, bytesMin } = this.options
    const nodes = (metadata()?.nodes ?? []).filter(node => node.state !== 'left' && !isDown(node.nodeId))
    const reports = new Map<string, SizeReport>()
    await Promise.allSettled(
      nodes.map(async ({ nodeId }) => {
        const address = addressOf(nodeId)
        if (nodeId === self) reports.set(nodeId, this.report())
        else if (address !== null)
          reports.set(nodeId, await callPeer(peers, address, 'sizes', {}, requestTimeoutMs))
      }),
    )
    return { reports, bytesMin: this.isNeeded ? bytesMin : Number.POSITIVE_INFINITY }
  }

  tick(): void {
    const { host, log } = this.options
    if (host.group(metaGroup)?.isLeader !== true || !this.isNeeded) return
    this.update(false).catch((error: Error) => log.debug('sizes not recorded', { error: error.message }))
  }

  async update(isJoin: boolean): Promise<void> {
    const survey = await this.collect()
    const metadata = this.options.metadata()!
    const sizes = nextSizes({ ...this.options, metadata }, survey, isJoin)
    if (sizes !== metadata.sizes) await this.options.record({ sizes: sizes ?? null })
  }
}
