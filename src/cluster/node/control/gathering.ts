/**
 * While every node holds every shard, the leaders *gather* on one node (core/ring/leaders.ts), until a record of loads spreads them
 * (next-loads.ts). This part measures what those decisions need, and ranks the nodes on which the leaders could gather.
 */
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Detector } from '../../../core/gossip/detector.ts'
import type { MemberDetails, MemberRecord } from '../../../core/gossip/member.ts'
import { levelIn } from '../../../core/metadata/feature-level.ts'
import { memberIdsOf } from '../../../core/metadata/metadata.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component, every, type Part } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import { LoadMeter } from './load-meter.ts'

export interface GatheringOptions extends Pick<NodeContext, 'host' | 'metadata' | 'isLost'> {
  readonly node: NodeOptions
  readonly detector: Detector
  readonly loadMeter: LoadMeter
}

/** A node reports the lowest CPU share of this many samples, so that a burst does not count. */
const busySamples = 4
/** A node reports no CPU share until it has this many samples. The first ones precede its calls, so it would seem idle after a restart. */
const startSamples = 2 * busySamples
/** A node reports the shortest sync of this many samples. */
const syncSamples = 8
/** Above this CPU share, a sync seems longer than it is, because the main thread notices its end late. */
const calmShareMax = 0.7
/** A node is slow if its write delay exceeds the lowest delay of any node by this factor plus this margin. */
const slow = { factor: 2, marginMs: 4 }

export class Gathering extends Component<GatheringOptions> implements Part {
  readonly periodic = [
    every(LoadMeter.sampleMs / (this.options.node.surveySpeedup ?? 1), () => this.sample()),
  ]
  private busyShares: number[] = []
  private syncsMs: number[] = []
  /** The shortest round trip to each peer, which is that of the network and not of a busy node. */
  private readonly tripsMs = new Map<string, number>()

  /** The members, if all of them hold every shard and balance by load. Otherwise none. */
  private get members(): readonly string[] {
    const { node, isLost, detector } = this.options
    const metadata = this.options.metadata()
    // A meta leader of the previous release would spread the leaders again.
    if (node.busyLoadMin === undefined || levelIn(metadata) < featureLevels.gatheredLeaders) return []
    const members = memberIdsOf(metadata!.nodes).filter(each => !isLost(each))
    if (members.length > metadata!.settings.replicationFactor) return []
    // Every node must expect the same placement as the meta leader, or its status would wait for transfers that never come.
    return members.some(each => spreadsLeaders(detector.view.member(each))) ? [] : members
  }

  /** Whether the leaders gather whenever no loads are recorded. */
  get isPossible(): boolean {
    return this.members.length > 0
  }

  /**
   * The members in the order in which they should take over all shards, or none if the leaders do not gather. Slow nodes come last. Among
   * the others, the node that started last comes first, because a rolling restart has already passed it. The order depends only on facts
   * that rarely change, so that the survivors of a crash agree on it.
   */
  order(): readonly string[] {
    const records = this.records()
    const isSlow = slowAmong(records)
    const rank = (a: MemberRecord, b: MemberRecord) =>
      Number(isSlow(a)) - Number(isSlow(b)) ||
      (b.startedMs ?? 0) - (a.startedMs ?? 0) ||
      (a.nodeId < b.nodeId ? -1 : 1)
    return records.sort(rank).map(({ nodeId }) => nodeId)
  }

  /** The nodes of `order` on which the leaders may stay: those that can lead, and are not slow compared with the others that can. */
  hosts(mayLead: (node: string) => boolean): readonly string[] {
    const able = this.records().filter(({ nodeId }) => mayLead(nodeId))
    const isSlow = slowAmong(able)
    return this.order().filter(node => able.some(each => each.nodeId === node && !isSlow(each)))
  }

  private records(): MemberRecord[] {
    const { metadata, detector } = this.options
    return metadata()?.loads === undefined
      ? this.members.flatMap(node => detector.view.member(node) ?? [])
      : []
  }

  noteRoundTrip(node: string, ms: number): void {
    this.tripsMs.set(node, Math.min(ms, this.tripsMs.get(node) ?? ms))
  }

  /** For gossip. */
  report(): Pick<MemberDetails, 'busyPercent' | 'writeDelayMs'> {
    const peers = this.members.filter(each => each !== this.options.node.nodeId)
    const tripsMs = peers.flatMap(each => this.tripsMs.get(each) ?? []).sort((a, b) => a - b)
    // A leader waits for the nearest peers that complete its majority.
    const tripMs = tripsMs[Math.ceil(peers.length / 2) - 1] ?? 0
    const isKnown = this.syncsMs.length === syncSamples && tripsMs.length === peers.length
    const hasShare = this.isPossible && this.busyShares.length === startSamples
    const share = Math.min(...this.busyShares.slice(-busySamples))
    return {
      busyPercent: hasShare ? Math.max(1, Math.round(100 * share)) : 0,
      writeDelayMs: isKnown ? Math.ceil(tripMs + Math.min(...this.syncsMs)) : 0,
    }
  }

  private sample(): void {
    const { node, host, loadMeter } = this.options
    const isMeasured = this.isPossible && loadMeter.hasCalls
    const share = isMeasured ? Math.min(1, Math.max(node.busyShare?.() ?? 0, loadMeter.threadShare)) : 0
    this.busyShares = [...this.busyShares, share].slice(-startSamples)
    if (host.syncMs === 0) return
    // A busy node drops its old samples, because those from a calmer time would make it seem to have the best disk.
    this.syncsMs =
      share > calmShareMax ? this.syncsMs.slice(1) : [...this.syncsMs, host.syncMs].slice(-syncSamples)
  }
}

/** Whether the node does not balance by load, and so reports no `startedMs`. A record without a heartbeat has no details yet. */
function spreadsLeaders(record: MemberRecord | undefined): boolean {
  return record !== undefined && record.heartbeat > 0 && record.startedMs === undefined
}

/** A node that has not measured its delay yet is neither slow nor the best. Otherwise every restarted node would take the leaders. */
function slowAmong(records: readonly MemberRecord[]): (record: MemberRecord) => boolean {
  const bestMs = Math.min(...records.map(({ writeDelayMs }) => writeDelayMs || Number.POSITIVE_INFINITY))
  return ({ writeDelayMs = 0 }) => writeDelayMs > slow.factor * bestMs + slow.marginMs
}
