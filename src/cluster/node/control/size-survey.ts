/** Measures this node's sizes and load. On the meta leader, it also collects the measurements of all nodes and records them. */

import { featureLevels } from '../../../base/feature-levels.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { LoadsRequest, SizesRequest } from '../../../core/metadata/sizes.ts'
import { loadPercent } from '../../../core/ring/loads.ts'
import type { ReplicaState } from '../../shard/ports.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { callPeer, type SizeReport } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import type { LoadMeter } from './load-meter.ts'
import { LoadHistory, loadsForChange } from './next-loads.ts'
import { nextSizes, type Survey, surveyIntervalMs } from './next-sizes.ts'

export interface SizeSurveyOptions
  extends Pick<
    NodeContext,
    | 'nodeId'
    | 'host'
    | 'peers'
    | 'clock'
    | 'log'
    | 'metadata'
    | 'isDown'
    | 'addressOf'
    | 'leaderOf'
    | 'hash64'
  > {
  readonly bytesMin: number
  readonly loadMin: number
  readonly bytesPerSecondMax: number
  readonly loadMeter: LoadMeter
  readonly isLost: (node: string) => boolean
  /** The space into which replicas can grow, or null if it is unknown. */
  readonly spareBytes: () => number | null
  /** The most that any node holds, according to gossip. */
  readonly fullestBytes: () => number
  /** The highest load of any node, according to gossip. */
  readonly busiestPercent: () => number
  readonly record: (command: string, request: SizesRequest | LoadsRequest) => Promise<unknown>
}

const requestTimeoutMs = 2_000
const storedBytesAgeMsMax = 5_000

const holdsUserData = ({ group, halted }: Replica) => group !== metaGroup && halted === null

export class SizeSurvey {
  static readonly intervalMs = surveyIntervalMs
  private readonly options: SizeSurveyOptions
  private history = new LoadHistory()
  private readonly stored = { bytes: 0, atMs: Number.NEGATIVE_INFINITY }

  constructor(options: SizeSurveyOptions) {
    this.options = options
  }

  /** The size of all local replicas, for gossip. It is the previous figure while a measurement is in progress. */
  storedBytes(): number {
    const { clock } = this.options
    if (clock.now() - this.stored.atMs >= storedBytesAgeMsMax) {
      this.stored.atMs = clock.now()
      void turnBudgetOf(clock).run('measuring its replicas', this.measure())
    }
    return this.stored.bytes
  }

  /** The size of a replica comes from samples of its rows, which take about a millisecond. */
  private *measure(): Pausable<void> {
    const { host } = this.options
    let bytes = 0
    for (const replica of host.all()) {
      // The node may have closed its files during the pause.
      if (host.isStopped) return
      if (holdsUserData(replica)) bytes += replica.state.storedBytes
      yield
    }
    this.stored.bytes = bytes
  }

  /** Balancing uses only what is in files, because the rest is an estimate that varies even if the data keeps its size. */
  report(): SizeReport {
    const shards = this.states().map(
      ([shard, state]) => [shard, state.flushedBytes, state.storedBytes] as const,
    )
    const spareBytes = this.options.spareBytes()
    return {
      shards,
      load: this.options.loadMeter.report(
        (this.options.metadata()?.level ?? 0) >= featureLevels.forwardingLoads,
      ),
      capacityBytes: spareBytes === null ? null : shards.reduce((sum, [, bytes]) => sum + bytes, spareBytes),
    }
  }

  private states(): [shard: number, state: ReplicaState][] {
    return [...this.options.host.all()].filter(holdsUserData).map(({ group, state }) => [group, state])
  }

  /** Whether sizes are recorded or may have to be. */
  private get needsSizes(): boolean {
    const { metadata, fullestBytes, bytesMin } = this.options
    const { level = 0, sizes } = metadata() ?? {}
    return level >= featureLevels.placement && (sizes !== undefined || fullestBytes() >= bytesMin)
  }

  private get loadMin(): number {
    const { metadata, loadMin } = this.options
    return (metadata()?.level ?? 0) >= featureLevels.loads ? loadMin : Number.POSITIVE_INFINITY
  }

  /** The same for loads. If neither is needed, only an operator's request queries the nodes. */
  private get needsLoads(): boolean {
    const { metadata, busiestPercent } = this.options
    return metadata()?.loads !== undefined || busiestPercent() >= loadPercent(this.loadMin)
  }

  async collect(): Promise<Survey> {
    const { nodeId: self, metadata, peers, isDown, addressOf, bytesMin, leaderOf } = this.options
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
    return {
      reports,
      bytesMin: this.needsSizes ? bytesMin : Number.POSITIVE_INFINITY,
      loadMin: this.loadMin,
      leaders: Array.from({ length: metadata()?.settings.shardCount ?? 0 }, (_, shard) => leaderOf(shard)),
    }
  }

  tick(): void {
    const { host, log, metadata } = this.options
    if (host.group(metaGroup)?.isLeader !== true) this.history = new LoadHistory()
    else if (!this.needsSizes && !this.needsLoads) this.history.addIdle(metadata()?.settings.shardCount ?? 0)
    else
      this.update('survey').catch((error: Error) =>
        log.debug('survey not recorded', { error: error.message }),
      )
  }

  /** Returns null if there is nothing to measure. */
  measureFor(change: 'join' | 'leave'): Promise<void> | null {
    this.history = new LoadHistory()
    return this.needsLoads || (change === 'join' && this.needsSizes) ? this.update(change) : null
  }

  private async update(occasion: 'survey' | 'join' | 'leave'): Promise<void> {
    const { record } = this.options
    const survey = await this.collect()
    const metadata = this.options.metadata()!
    const input = { ...this.options, metadata, survey }
    const sizes = nextSizes(input, survey, occasion === 'join')
    const loads = occasion === 'survey' ? this.history.next(input) : loadsForChange(metadata, survey)
    await Promise.all([
      sizes !== metadata.sizes && record('META.SIZES', { sizes: sizes ?? null }),
      loads !== metadata.loads && record('META.LOADS', { loads: loads ?? null }),
    ])
    if (loads !== undefined && loads !== metadata.loads)
      this.options.log.info('uneven load recorded', { occasion, busyShards: loads.shards.length })
  }
}
