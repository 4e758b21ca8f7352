/**
 * This node's per-second metrics for the last five minutes. They are sampled from existing counters, whether or not the web UI
 * is open. Nodes query each other for them, so that any node can show the whole cluster.
 *
 * Seconds are numbered by cluster time, so the rows of several nodes can be added.
 */

import type { Job } from '../../../base/api/byte-progress.ts'
import { packHeat } from '../../../base/api/heat.ts'
import { slotCount } from '../../../base/api/slot.ts'
import { equalBytes } from '../../../base/lib/bytes.ts'
import { durationBoundsMs } from '../../../base/lib/durations.ts'
import { sum } from '../../../base/lib/lists.ts'
import { databaseSizes, sizesIn } from '../../../core/commands/server/databases.ts'
import { memberIdsOf, metaGroup } from '../../../core/metadata/metadata.ts'
import { Ring } from '../../../core/ring/ring.ts'
import { Jobs } from '../backup/jobs.ts'
import { Component, every, type Part } from '../part.ts'
import { callNode } from '../peer-methods.ts'
import type { Router } from '../router.ts'
import type { NodeContext } from '../routing/context.ts'
import type { NodeMetrics, RingLayout } from './ports.ts'

type Sizes = NonNullable<NodeMetrics['sizes']>

export interface MetricsSamplerOptions extends NodeContext {
  readonly router: Pick<Router, 'durations' | 'failuresByCommand' | 'slotCalls'>
  readonly clockAheadMs: () => number
  readonly stats: () => Readonly<Record<string, number>>
}

const secondsMax = 300
const requestTimeoutMs = 2_000
/** The weight of the last second in a slot's moving average. */
const freshShare = 0.3
/** Operations per second below which a slot counts as idle. */
const idleRate = 0.02
/** Commands that the web UI and the node's own maintenance issue. They are not client traffic. */
const background = new Set([
  ...['GROUP.LIST', 'GROUP.OFFSETS', 'GROUP.DESCRIBE', 'STREAM.INFO'],
  ...['STREAM.COMPACT', 'STREAM.COMPACTABLE', 'STREAM.DROP', 'STREAM.GONE', 'STREAM.RETAIN', 'STREAM.TRIM'],
  ...['STREAM.COMPACT.CHECKED', 'STREAM.REVISE', 'STREAM.TRIM.CHECKED'],
])
/** With more nodes than this, their virtual nodes are too dense to draw. */
const ringNodesMax = 32
const noSlotCalls = new Uint8Array(slotCount * Uint32Array.BYTES_PER_ELEMENT)

export class MetricsSampler extends Component<MetricsSamplerOptions> implements Part {
  readonly periodic = [every(1_000, () => this.sample())]
  private readonly rows: (readonly number[])[] = []
  private readonly jobs = new Jobs(this.options.clock)
  private second = 0
  /** The counters at the last sample. */
  private totals: readonly number[] = []
  private readonly rates = new Float32Array(slotCount)
  private isIdle = true
  private cachedSizes: { readonly second: number; readonly sizes: Sizes } | null = null
  private layout: (RingLayout & { readonly members: string }) | null = null

  /** Adds a backup or a restore to this node's metrics for a few seconds. */
  async report(job: Job): Promise<void> {
    this.jobs.report(job)
  }

  /** Takes a sample. Called once per second. */
  sample(): void {
    const second = Math.floor(this.options.timeMs() / 1_000)
    if (second <= 0 || second === this.second) return
    const totals = this.count()
    const before = this.totals
    const seconds = second - this.second
    this.second = second
    this.totals = totals
    this.heat(Math.max(1, Math.min(seconds, secondsMax)))
    // There is no baseline at the first sample or after a clock step.
    if (before.length === 0 || seconds < 0 || seconds > secondsMax) {
      this.rows.length = 0
      return
    }
    // A late sample is spread over the missed seconds, in whole numbers.
    const until = (part: number, i: number) => Math.floor(((totals[i]! - before[i]!) * part) / seconds)
    for (let part = 1; part <= seconds; part++)
      this.rows.push(totals.map((_, i) => until(part, i) - until(part - 1, i)))
    if (this.rows.length > secondsMax) this.rows.splice(0, this.rows.length - secondsMax)
  }

  /** Returns a node's metrics after the second `after`, or all of them for 0. Rejects if the node does not respond. */
  async of(node: string, after: number): Promise<NodeMetrics> {
    if (node === this.options.nodeId) return this.own(after)
    return callNode(this.options, node, 'figures', { after }, requestTimeoutMs)
  }

  /** Returns null until the cluster metadata is known. */
  ring(): RingLayout | null {
    const metadata = this.options.metadata()
    if (metadata === null) return null
    const { shardCount, replicationFactor, vNodeCount } = metadata.settings
    const nodes = memberIdsOf(metadata.nodes).sort()
    const members = nodes.join('\0')
    const { layout } = this
    const isSame = layout?.replicationFactor === replicationFactor && layout.points.length === shardCount
    if (isSame && layout.members === members) return layout
    const isDrawn = nodes.length > 0 && nodes.length <= ringNodesMax
    const ring = new Ring(
      nodes.map(nodeId => ({ nodeId, weight: 1 })),
      isDrawn ? vNodeCount : 1,
      this.options.hash64,
    )
    this.layout = {
      members,
      replicationFactor,
      tokens: isDrawn ? ring.tokens().map(([at, node]) => [at, nodes[node]!]) : [],
      points: Array.from({ length: shardCount }, (_, shard) => ring.pointOf(shard)),
    }
    return this.layout
  }

  own(after: number): NodeMetrics {
    const missing = Math.min(Math.max(0, this.second - after), this.rows.length)
    return {
      second: this.second,
      rows: missing === 0 ? [] : this.rows.slice(-missing),
      heat: this.isIdle ? '' : packHeat(this.rates),
      clockAheadMs: Math.round(this.options.clockAheadMs()),
      sizes: this.sizes(),
      jobs: this.jobs.running(),
      stats: this.options.stats(),
    }
  }

  /** Read from the local replicas without a quorum, and cached for the rest of the second. */
  private sizes(): Sizes {
    if (this.cachedSizes?.second === this.second) return this.cachedSizes.sizes
    const dbsize = this.options.commands.get('DBSIZE')!
    const sizes = [...this.options.host.all()].flatMap(replica => {
      const reply = replica.group === metaGroup ? null : replica.peek(dbsize, [])
      const others = reply === null ? null : replica.peek(databaseSizes, [])
      if (reply?.kind !== 'count' || others === null) return []
      const keys = Number(reply.count) + sum([...sizesIn(others).values()])
      return [[replica.group, keys, replica.state.storedBytes] as const]
    })
    this.cachedSizes = { second: this.second, sizes }
    return sizes
  }

  private count(): number[] {
    const { router, commands } = this.options
    const buckets = new Array<number>(durationBoundsMs.length + 1).fill(0)
    let reads = 0
    let writes = 0
    for (const [name, counts] of router.durations.counts) {
      if (background.has(name)) continue
      for (const [i, count] of counts.buckets.entries()) buckets[i]! += count
      const calls = sum([...counts.buckets])
      if (commands.get(name)?.access === 'write') writes += calls
      else reads += calls
    }
    let failures = 0
    for (const [name, count] of router.failuresByCommand) if (!background.has(name)) failures += count
    return [reads, writes, failures, ...buckets]
  }

  private heat(seconds: number): void {
    const { slotCalls } = this.options.router
    const { rates } = this
    if (this.isIdle && equalBytes(new Uint8Array(slotCalls.buffer), noSlotCalls)) return
    const retained = (1 - freshShare) ** seconds
    let isIdle = true
    for (let slot = 0; slot < slotCount; slot++) {
      const calls = slotCalls[slot]!
      const rate = rates[slot]!
      if (calls === 0 && rate === 0) continue
      const next = rate * retained + (calls / seconds) * (1 - retained)
      rates[slot] = next < idleRate ? 0 : next
      slotCalls[slot] = 0
      isIdle = false
    }
    this.isIdle = isIdle
  }
}
