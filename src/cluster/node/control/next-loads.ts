/**
 * Decides which loads enter the cluster metadata. As with sizes, nothing moves until the record changes. It changes only if the
 * resulting plan would have relieved an overloaded node in each quarter of a recent *window*, which rules out noise and bursts.
 * Windows last 1, 2, 4, … minutes, and a longer one justifies larger copies.
 *
 * Each plan doubles the length of the shortest window that counts. That bounds the moves whatever the measurements are, for example for a
 * hot spot that keeps moving, or for a saturated node, whose shards show their demand only after they have moved.
 *
 * While the leaders gather (gathering.ts), any record of loads spreads them. The first record is written as soon as their node is saturated
 * and spreading would relieve it. The record is removed after minutes of calm, and each plan doubles that time too.
 */

import type { PlacementLoads } from '../../../base/api/loads.ts'
import { sum } from '../../../base/lib/lists.ts'
import { type ClusterMetadata, memberIdsOf } from '../../../core/metadata/metadata.ts'
import { ceilingOf, isRelief, leadingCost } from '../../../core/ring/loads.ts'
import type { ShardPlacement } from '../../../core/ring/placement.ts'
import { copySeconds, copySpeeds, shardSizes } from './copy-time.ts'
import { isEven, type LoadSample, meanOf, nodeLoads, recordOf, sampleOf } from './load-samples.ts'
import { isUnsettled, type Survey, surveyIntervalMs } from './next-sizes.ts'
import { currentPlacement, type RebalanceInput, targetPlacement } from './rebalancer.ts'

export interface LoadsInput extends Pick<RebalanceInput, 'metadata' | 'isDown' | 'isLost' | 'hash64'> {
  readonly survey: Survey
  /** The configured limit of what a node receives. */
  readonly bytesPerSecondMax: number
}

interface Situation extends LoadsInput {
  /** The members that are not lost. */
  readonly nodes: readonly string[]
  readonly today: readonly ShardPlacement[]
}

/** A node with less load, about 7 % of a core, is never overloaded. */
export const busyLoadMin = 7_000
/** Above this multiple of the mean, a node is overloaded. */
const tolerated = 1.15
const gainMin = 1.07
/** An imbalance must have lasted this many times as long as the copies that would fix it take. */
const copyPayback = 20
const quarters = 4
/** The longest window has 2^12 minutes, or nearly three days. */
const windowCount = 13
/** The shortest window grows to 2^5 minutes, and halves after each hour without a plan. */
const backoff = { doublings: 5, calmSurveys: 3_600_000 / surveyIntervalMs }

/** The CPU share from which a node is saturated, and the share below which it can take more work. */
const busyShares = { saturated: 0.9, calm: 0.7 }
/** Spread leaders gather again after a calm of twice the shortest window, which is at least four minutes after a plan. */
const calmWindows = 2
/** Spreads the leaders by count. */
const evenLoads: PlacementLoads = { shards: [], fixed: [], mayCopy: false }

/** The metadata as it is after META.LOADS. */
export function withLoads(metadata: ClusterMetadata, loads: PlacementLoads | undefined): ClusterMetadata {
  if (loads === metadata.loads) return metadata
  const { loads: _loads, target: _target, ...rest } = metadata
  return loads === undefined ? rest : { ...rest, loads }
}

/** The record for a join or a leave. These move replicas anyway, so they use the current load without waiting. */
export function loadsForChange(
  metadata: ClusterMetadata,
  { reports, leaders, loadMin }: Survey,
): PlacementLoads | undefined {
  if (loadMin === Number.POSITIVE_INFINITY) return undefined
  const sample = sampleOf(metadata.settings.shardCount, reports)
  const today = currentPlacement(metadata, leaders)
  const isLight = Math.max(...nodeLoads(sample, today, [...reports.keys()])) < loadMin
  // If the cluster is nearly idle now, as at night, the loads recorded earlier are the best guess.
  if (isLight && metadata.loads !== undefined) {
    const shards = metadata.loads.shards.map(each => ({ ...each, leader: leaders[each.shard] ?? '' }))
    return { ...metadata.loads, shards, mayCopy: true }
  }
  return isLight ? undefined : recordOf(sample, today, true)
}

/** The meta leader's memory of the surveys. Losing it only delays the next plan. */
export class LoadHistory {
  /** Window `i` holds its last four quarters, each of which is the mean of 2^i surveys. */
  private windows: LoadSample[][] = []
  private sampleCount = 0
  /** How often each window has shown an overload since it last had none. */
  private overloads: number[] = []
  private shortest = 0
  /** The surveys since spread leaders were last needed. */
  private calmCount = 0

  /** Adds a survey, and returns the record that the metadata should have, which is usually the one that it has. */
  next(input: LoadsInput): PlacementLoads | undefined {
    const { metadata, survey } = input
    if (survey.loadMin === Number.POSITIVE_INFINITY) return undefined
    const nodes = memberIdsOf(metadata.nodes).filter(node => !input.isLost(node))
    const isGathered = survey.gathering !== undefined && metadata.loads === undefined
    // A node that is down or has just restarted would look idle, and its shards are led elsewhere only for the moment. While the leaders
    // are gathered, a partial measurement suffices, because their node has measured all shards.
    const reports = nodes.map(node => survey.reports.get(node)?.load)
    const isComplete = reports.every(load => load !== undefined && (load.isComplete || isGathered))
    if (!isComplete || metadata.isPaused || isUnsettled(input)) return metadata.loads
    const sample = sampleOf(metadata.settings.shardCount, survey.reports)
    const renewed = this.add(sample)
    const situation = { ...input, nodes, today: currentPlacement(metadata, survey.leaders) }
    if (isGathered) {
      const loads = spreadingLoads(situation, sample)
      return loads && this.plan(loads)
    }
    this.calmCount = survey.gathering === undefined || needsSpread(situation, sample) ? 0 : this.calmCount + 1
    if (this.calmCount >= calmWindows * quarters * 2 ** Math.max(1, this.shortest)) return undefined
    for (let i = renewed - 1; i >= this.shortest; i--) {
      const window = this.windows[i]!
      if (window.length < quarters) continue
      const past = quartersOf(situation, window)
      const isOverloaded = nodes.some((_, node) =>
        past.every(({ before, ceiling }) => before[node]! > ceiling),
      )
      const count = isOverloaded ? (this.overloads[i] ?? 0) + 1 : 0
      this.overloads[i] = count
      // A search blocks the event loop, so after repeated failures, as for a hot key, the next search waits for a whole new window.
      if (!isOverloaded || (count > quarters && count % quarters !== 0)) continue
      const loads = relievingLoads(situation, past, (quarters * 2 ** i * surveyIntervalMs) / 1_000)
      if (loads !== metadata.loads) return this.plan(loads)
    }
    return metadata.loads
  }

  private plan(loads: PlacementLoads | undefined): PlacementLoads | undefined {
    this.windows = []
    this.overloads = []
    this.sampleCount = 0
    this.calmCount = 0
    this.shortest = Math.min(this.shortest + 1, backoff.doublings)
    return loads
  }

  /** Stands in for a survey that was left out because no node is busy. */
  addIdle(shardCount: number): void {
    if (this.sampleCount > 0 || this.shortest > 0) this.add(sampleOf(shardCount, new Map()))
  }

  /** Returns the number of windows that have a new quarter. */
  private add(sample: LoadSample): number {
    if (++this.sampleCount % backoff.calmSurveys === 0) this.shortest = Math.max(0, this.shortest - 1)
    let i = 0
    for (; i < windowCount && this.sampleCount % 2 ** i === 0; i++) {
      const quarter = i === 0 ? sample : meanOf(this.windows[i - 1]!.slice(-2))
      this.windows[i] = [...(this.windows[i] ?? []), quarter].slice(-quarters)
    }
    return i
  }
}

/** The load of the busiest node, including the cost of leading on several nodes. */
function peakLoad(sample: LoadSample, shards: readonly ShardPlacement[], nodes: readonly string[]): number {
  const leading = new Set(shards.flatMap(({ leader }, shard) => (sample.leader[shard]! > 0 ? [leader] : [])))
  return Math.max(...nodeLoads(sample, shards, nodes)) + leadingCost(sum(sample.leader), leading.size)
}

/** Whether a leading node is saturated while another has time to spare. Spreading would only add work to a saturated follower. */
export function isLopsided(shares: ReadonlyMap<string, number>, leaders: Survey['leaders']): boolean {
  const isSaturated = [...shares].some(
    ([node, share]) => share >= busyShares.saturated && leaders.includes(node),
  )
  return isSaturated && Math.min(...shares.values()) <= busyShares.calm
}

/** The record that spreads gathered leaders, if the cluster is lopsided and spreading is a relief. */
function spreadingLoads(situation: Situation, sample: LoadSample): PlacementLoads | undefined {
  const { metadata, survey, nodes, today, isLost, hash64 } = situation
  const shares = new Map([...survey.gathering!.busyShares].filter(([node]) => nodes.includes(node)))
  if (!isLopsided(shares, survey.leaders)) return undefined
  const loads = recordOf(sample, today, false) ?? evenLoads
  const { shards } = targetPlacement(withLoads(metadata, loads), isLost, hash64, survey.leaders)
  const before = peakLoad(sample, today, nodes)
  return before >= Math.max(survey.loadMin, gainMin * peakLoad(sample, shards, nodes)) ? loads : undefined
}

/** Whether one node that led all shards would be busy, and busier than any node is now. */
function needsSpread({ survey, nodes, today }: Situation, sample: LoadSample): boolean {
  const gatheredOn = (leader: string) => today.map(({ replicas }) => ({ replicas, leader }))
  // The leaders gather where most of them are, which may be any node.
  const after = Math.max(...nodes.map(node => peakLoad(sample, gatheredOn(node), nodes)))
  const before = peakLoad(sample, today, nodes)
  const busiestShare = Math.max(0, ...survey.gathering!.busyShares.values())
  return after > Math.max(survey.loadMin, before) && (busiestShare * after) / before > busyShares.calm
}

interface Quarter {
  readonly sample: LoadSample
  /** The load of each node in the current placement, and the load above which it is overloaded. */
  readonly before: readonly number[]
  readonly ceiling: number
}

function quartersOf({ survey, nodes, today }: Situation, window: readonly LoadSample[]): Quarter[] {
  return window.map(sample => {
    const before = nodeLoads(sample, today, nodes)
    return { sample, before, ceiling: Math.max(survey.loadMin, ceilingOf(before, tolerated)) }
  })
}

/** Returns the current record unless another one is a relief throughout the window. */
function relievingLoads(
  situation: Situation,
  past: readonly Quarter[],
  seconds: number,
): PlacementLoads | undefined {
  const { metadata, survey, nodes, today, isLost, hash64 } = situation
  const window = past.map(({ sample }) => sample)
  const mean = meanOf(window)
  // A node's fixed load alone can overload it throughout the window. A burst of the shards in some quarters must then not decide the plan.
  if (!isEven(mean) && window.some(isEven)) return metadata.loads
  for (const mayCopy of [true, false]) {
    const loads = recordOf(mean, today, mayCopy) ?? (survey.gathering && evenLoads)
    if (loads === metadata.loads) break
    const { shards } = targetPlacement(withLoads(metadata, loads), isLost, hash64, survey.leaders)
    const helps = past.every(({ sample, before, ceiling }) =>
      isRelief(before, nodeLoads(sample, shards, nodes), ceiling, gainMin),
    )
    if (helps && copyPayback * secondsToCopy(situation, shards) <= seconds) return loads
  }
  return metadata.loads
}

/** How long the copies take under load. They include those that even out the counts afterward. */
function secondsToCopy({ survey, today, bytesPerSecondMax }: Situation, target: Situation['today']): number {
  const sizes = shardSizes(survey)
  const copies = target.flatMap(({ replicas }, shard) =>
    replicas
      .filter(to => !today[shard]!.replicas.includes(to))
      .map(to => ({ to, bytes: sizes.get(shard) ?? 0 })),
  )
  return copySeconds(copies, copySpeeds(bytesPerSecondMax).busyBytesPerSecond)
}
