/**
 * Estimates this node's *load*: the microseconds per second that calls cost its main thread and its script threads. For the main thread, it
 * multiplies counters by fixed prices instead of reading a clock. A shard thus has the same load on every node, and the simulator stays
 * deterministic.
 *
 * Only a shard's leader measures the shard's load. The reports of all nodes therefore add up to that load even if the leadership has
 * changed in between, and a follower that catches up does not distort it.
 */

import type { Clock } from '../../../base/lib/clock.ts'
import { applyingUs, prices, replyingUs, sendingUs } from '../../../base/lib/prices.ts'
import type { WorkReport } from '../../../core/gossip/member.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import { loadPercent, overheadFactor } from '../../../core/ring/loads.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Work } from '../../shard/replica/work.ts'
import { Component, every, type Part } from '../part.ts'
import type { LoadReport, ShardRates } from './ports.ts'

const appliedUs = ({ entries, entryBytes, rows }: Work) => applyingUs(entries, entryBytes, rows)
const sentUs = ({ entries, entryBytes }: Work) => sendingUs(entries, entryBytes)
const readingUs = (work: Work) =>
  work.reads * prices.read +
  replyingUs(work.readArguments, work.readItems, work.readBytes) +
  work.readVisitsUs +
  work.readThreadUs
const servingUs = (work: Work) =>
  readingUs(work) +
  work.writes * prices.write +
  work.steps * prices.step +
  work.jobVisitsUs +
  work.jobThreadUs
/** The reads that this node would also serve as a follower. */
const stationaryUs = (work: Work) =>
  readingUs(work) * Math.min(1, work.stationaryReads / Math.max(1, work.reads))

export interface LoadMeterOptions {
  readonly clock: Pick<Clock, 'now'>
  readonly replicas: () => Iterable<Pick<Replica, 'group' | 'isLeader' | 'work'>>
  /** The requests that the node has forwarded since its start. */
  readonly forwarded: () => number
  /** The price of the node's other work that belongs to no shard, such as deliveries, since its start. */
  readonly otherUs: () => number
  /** The node's CPU quota. */
  readonly limitPercent?: number | undefined
  readonly speedup?: number | undefined
}

interface Sample {
  readonly ms: number
  /** The work that belongs to no shard, including forwarding. */
  readonly nodeUs: number
  readonly shards: readonly { readonly shard: number; readonly isLeader: boolean; readonly work: Work }[]
}

/** Rates are means over this many samples, which is the time between two surveys. */
const windowSamples = 15

export class LoadMeter extends Component<LoadMeterOptions> implements Part {
  static readonly sampleMs = 1_000
  readonly periodic = [every(LoadMeter.sampleMs / (this.options.speedup ?? 1), () => this.sample())]
  private readonly samples: Sample[] = []
  private sampledMs = this.options.clock.now()
  private nodeUs = 0

  sample(): void {
    const shards: Sample['shards'][number][] = []
    for (const replica of this.options.replicas()) {
      if (replica.work.isEmpty) continue
      const { group: shard, isLeader, work } = replica
      if (shard !== metaGroup) shards.push({ shard, isLeader, work })
      replica.work = new Work()
    }
    const nowMs = this.options.clock.now()
    const nodeUs = this.options.forwarded() * prices.forward + this.options.otherUs()
    this.samples.push({ ms: nowMs - this.sampledMs, nodeUs: nodeUs - this.nodeUs, shards })
    if (this.samples.length > windowSamples) this.samples.shift()
    this.sampledMs = nowMs
    this.nodeUs = nodeUs
  }

  /** The shards that had work on this node, in any role. Each has its part of the node's overhead. */
  rates(): ShardRates[] {
    const rates = this.plainRates()
    const factor = overheadFactor(rates.reduce((sum, { load }) => sum + load, this.nodeLoad))
    return rates.map(each => ({ ...each, load: factor * each.load }))
  }

  private plainRates(): ShardRates[] {
    const { seconds } = this
    const rates = new Map<number, { -readonly [Key in keyof ShardRates]: number }>()
    for (const { shards } of this.samples)
      for (const { shard, isLeader, work } of shards) {
        const sum = rates.get(shard) ?? { shard, reads: 0, writes: 0, readBytes: 0, writtenBytes: 0, load: 0 }
        sum.reads += work.reads / seconds
        sum.writes += work.writes / seconds
        sum.readBytes += work.readBytes / seconds
        if (isLeader) sum.writtenBytes += work.entryBytes / seconds
        sum.load += (appliedUs(work) + servingUs(work) + (isLeader ? sentUs(work) : 0)) / seconds
        rates.set(shard, sum)
      }
    return [...rates.values()]
  }

  /** For the survey. */
  report(): LoadReport {
    const { seconds } = this
    const led = new Map<number, [shard: number, leader: number, follower: number]>()
    const forwarding = new Map<number, number>()
    let { nodeLoad } = this
    let fixed = 0
    for (const { shards } of this.samples)
      for (const { shard, isLeader, work } of shards) {
        if (work.stationaryWrites > 0) {
          const load = (work.stationaryWrites * prices.forward) / seconds
          forwarding.set(shard, (forwarding.get(shard) ?? 0) + load)
          if (!isLeader) nodeLoad -= load
        }
        const stayingUs = isLeader ? stationaryUs(work) : servingUs(work)
        fixed += stayingUs / seconds
        if (!isLeader) continue
        const sum = led.get(shard) ?? [shard, 0, 0]
        sum[1] += (appliedUs(work) + servingUs(work) + sentUs(work) - stayingUs) / seconds
        sum[2] += appliedUs(work) / seconds
        led.set(shard, sum)
      }
    return {
      shards: [...led.values()],
      fixed: fixed + Math.max(0, nodeLoad),
      ...(forwarding.size > 0 && { forwarding: [...forwarding] }),
      isComplete: this.samples.length === windowSamples,
    }
  }

  /** For gossip. Null if the load rounds to zero. */
  summary(): WorkReport | null {
    let load = this.nodeLoad
    let busiest: Pick<ShardRates, 'shard' | 'load'> | undefined
    const threadLoads = this.threadLoads()
    for (const each of this.plainRates()) {
      load += each.load
      // The busiest shard is compared with one core, which is the limit of the main thread only.
      const mainLoad = each.load - (threadLoads.get(each.shard) ?? 0)
      if (mainLoad > (busiest?.load ?? 0)) busiest = { shard: each.shard, load: mainLoad }
    }
    if (loadPercent(load) === 0) return null
    return {
      percent: loadPercent(load),
      shard: busiest?.shard ?? 0,
      shardPercent: Math.round((10 * loadPercent(load) * (busiest?.load ?? 0)) / load) / 10,
      limitPercent: Math.min(100, this.options.limitPercent ?? 100),
    }
  }

  /** Whether any sample has work for a shard. */
  get hasCalls(): boolean {
    return this.samples.some(({ shards }) => shards.length > 0)
  }

  /** The share of a core that script threads have used in the last sample. */
  get threadShare(): number {
    const { ms = 0, shards = [] } = this.samples.at(-1) ?? {}
    return shards.reduce((sum, { work }) => sum + work.threadUs, 0) / Math.max(1, 1_000 * ms)
  }

  private threadLoads(): Map<number, number> {
    const { seconds } = this
    const loads = new Map<number, number>()
    for (const { shards } of this.samples)
      for (const { shard, work } of shards)
        if (work.threadUs > 0) loads.set(shard, (loads.get(shard) ?? 0) + work.threadUs / seconds)
    return loads
  }

  private get nodeLoad(): number {
    return this.samples.reduce((sum, each) => sum + each.nodeUs, 0) / this.seconds
  }

  /** The length of the window. On a node that has just started, the missing samples count as time without load. */
  private get seconds(): number {
    const missingMs = (windowSamples - this.samples.length) * LoadMeter.sampleMs
    return Math.max(1, this.samples.reduce((sum, { ms }) => sum + ms, missingMs) / 1_000)
  }
}
