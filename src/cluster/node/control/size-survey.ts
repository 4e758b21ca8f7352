/** Measures this node's sizes and load. On the meta leader, it also collects the measurements of all nodes and records them. */

import type { Pausable } from '../../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Detector } from '../../../core/gossip/detector.ts'
import { isGone, type Load } from '../../../core/gossip/member.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { LoadsRequest, SizesRequest } from '../../../core/metadata/sizes.ts'
import { loadPercent } from '../../../core/ring/loads.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { queryNodes } from '../every-node.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component, every, type Part } from '../part.ts'
import type { SizeReport } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Gathering } from './gathering.ts'
import { LoadMeter } from './load-meter.ts'
import { isLopsided, LoadHistory, loadsForChange } from './next-loads.ts'
import { nextSizes, type Survey, surveyIntervalMs } from './next-sizes.ts'

export interface SizeSurveyOptions extends NodeContext {
  readonly node: NodeOptions
  readonly detector: Detector
  readonly loadMeter: LoadMeter
  readonly gathering: Gathering
  /** The nodes on which the leaders may gather now. */
  readonly hosts: () => readonly string[]
  /** Whether moves are in their slow start, during which no operation may be open for a moment. */
  readonly isSlowStart: () => boolean
  readonly record: (command: string, request: SizesRequest | LoadsRequest) => Promise<unknown>
}

interface Measurement {
  readonly configuration: Replica['configuration']
  /** Whether the replica had applied the entry that added it, and therefore had received the shard's data. */
  readonly isFilled: boolean
  readonly bytes: number
}

const requestTimeoutMs = 2_000
const never = Number.POSITIVE_INFINITY
const storedBytesAgeMsMax = 5_000

const holdsUserData = ({ group, halted }: Replica) => group !== metaGroup && halted === null

export class SizeSurvey extends Component<SizeSurveyOptions> implements Part {
  private readonly speedup = this.options.node.surveySpeedup ?? 1
  readonly periodic = [
    every(surveyIntervalMs / this.speedup, () => this.tick()),
    every(LoadMeter.sampleMs / this.speedup, () => this.noticeSaturation()),
  ]
  private history = new LoadHistory()
  private readonly measured = new WeakMap<Replica, Measurement>()
  /** When the last measurement of all replicas started. */
  private measuredAtMs = Number.NEGATIVE_INFINITY
  private wasSpreadDue = false

  /**
   * The number and size of the local replicas, for gossip. A replica keeps its previous size while a measurement is in progress.
   * A replica whose members have changed is measured at once, because a small shard moves in much less than `storedBytesAgeMsMax`.
   */
  stored(): Pick<Load, 'replicas' | 'storedBytes'> {
    const { clock, host } = this.options
    const isDue = clock.now() - this.measuredAtMs >= storedBytesAgeMsMax
    if (isDue) this.measuredAtMs = clock.now()
    const replicas = [...host.all()].filter(holdsUserData)
    const outdated = replicas.filter(
      replica => isDue || this.measured.get(replica)?.configuration !== replica.configuration,
    )
    if (isDue || outdated.length > 0)
      void turnBudgetOf(clock).run('measuring its replicas', this.measure(outdated))
    const sizes = replicas.flatMap(replica => this.measured.get(replica) ?? [])
    return {
      replicas: sizes.filter(({ isFilled }) => isFilled).length,
      storedBytes: sizes.reduce((sum, { bytes }) => sum + bytes, 0),
    }
  }

  /** The size of a replica comes from samples of its rows, which take about a millisecond. */
  private *measure(replicas: readonly Replica[]): Pausable<void> {
    const { host } = this.options
    for (const replica of replicas) {
      // The node may have closed its files, or removed the replica, during the pause.
      if (host.isStopped) return
      const { id, configuration } = replica
      if (host.replica(id) === replica && holdsUserData(replica)) {
        const isFilled = configuration.members.some(member => member.replica === id)
        this.measured.set(replica, { configuration, isFilled, bytes: replica.state.storedBytes })
      }
      yield
    }
  }

  /** Balancing uses only what is in files, because the rest is an estimate that varies even if the data keeps its size. */
  report(): SizeReport {
    const replicas = [...this.options.host.all()].filter(holdsUserData)
    const shards = replicas.map(({ group, state }) => [group, state.flushedBytes, state.storedBytes] as const)
    const spareBytes = this.options.node.spareBytes?.() ?? null
    return {
      shards,
      load: this.options.loadMeter.report(),
      rowBytes: replicas.reduce((sum, { state }) => sum + state.storedBytes - state.recordBytes, 0),
      memoryBytes: this.options.node.memoryBytes,
      doublings: this.options.sharding().shardEpoch,
      capacityBytes: spareBytes === null ? null : shards.reduce((sum, [, bytes]) => sum + bytes, spareBytes),
    }
  }

  /** Whether sizes are recorded or may have to be. */
  private get needsSizes(): boolean {
    const { metadata, detector, node } = this.options
    const fullestBytes = Math.max(...detector.view.records().map(({ load }) => load.storedBytes))
    return metadata()?.sizes !== undefined || fullestBytes >= (node.sizedBytesMin ?? never)
  }

  /** Whether loads are recorded or may have to be. If sizes are not needed either, only an operator's request queries the nodes. */
  private get needsLoads(): boolean {
    const { metadata, detector, node } = this.options
    const busiestPercent = Math.max(...detector.view.records().map(({ work }) => work?.percent ?? 0))
    return metadata()?.loads !== undefined || busiestPercent >= loadPercent(node.busyLoadMin ?? never)
  }

  async collect(): Promise<Survey> {
    const { node } = this.options
    const own = this.report()
    const { responses: reports } = await queryNodes(this.options, 'sizes', {}, requestTimeoutMs, own)
    for (const [from, { doublings = 0 }] of reports)
      if (doublings !== this.options.sharding().shardEpoch) reports.delete(from)
    return {
      reports,
      bytesMin: this.needsSizes ? (node.sizedBytesMin ?? never) : never,
      loadMin: node.busyLoadMin ?? never,
      leaders: this.leaders(),
      ...(this.options.gathering.isPossible && {
        gathering: { hosts: this.options.hosts(), busyShares: this.busyShares() },
      }),
    }
  }

  private leaders(): Survey['leaders'] {
    const { metadata, leaderOf } = this.options
    return Array.from({ length: metadata()?.settings.shardCount ?? 0 }, (_, shard) => leaderOf(shard))
  }

  private busyShares(): Map<string, number> {
    const records = this.options.detector.view.records().filter(({ state }) => !isGone(state))
    return new Map(
      records.flatMap(({ nodeId, busyPercent }) => (busyPercent ? [[nodeId, busyPercent / 100]] : [])),
    )
  }

  /** If gathered leaders saturate their node, starts a survey now instead of waiting for the next one. */
  private noticeSaturation(): void {
    const isGathered = this.options.gathering.isPossible && this.options.metadata()!.loads === undefined
    const isDue = isGathered && isLopsided(this.busyShares(), this.leaders())
    if (isDue && !this.wasSpreadDue) this.tick()
    this.wasSpreadDue = isDue
  }

  tick(): void {
    const { host, log, metadata } = this.options
    if (host.group(metaGroup)?.isLeader !== true) this.history = new LoadHistory()
    else if (!this.needsSizes && !this.needsLoads) this.history.addIdle(metadata()?.settings.shardCount ?? 0)
    else if (!this.options.isSlowStart())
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
    const { record, node } = this.options
    const survey = await this.collect()
    const metadata = this.options.metadata()!
    const input = { ...this.options, metadata, survey, bytesPerSecondMax: node.rebalanceBytesPerSecond }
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
