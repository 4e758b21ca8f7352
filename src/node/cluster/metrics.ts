/**
 * What this node measures of itself, second by second for the last five minutes, whether or not a page is open: one reading a
 * second of counters that are kept anyway. Other nodes ask for it, so that whichever a person asks can show them all.
 *
 * Seconds are those of the cluster's time: rows of several nodes can be added up.
 */

import { packHeat } from '../../api/heat.ts'
import { slotCount } from '../../api/slot.ts'
import type { CommandTable } from '../../commands/machine/machine.ts'
import { durationBoundsMs } from '../../lib/durations.ts'
import type { Register } from '../../metadata/metadata.ts'
import { type Hash64, Ring } from '../../ring/ring.ts'
import { callPeer } from '../peer-methods.ts'
import type { FigureService, NodeFigures, Peers, RingLayout } from '../ports.ts'
import { requireAddress } from '../require.ts'
import type { Router } from '../routing/router.ts'

interface FiguresOptions {
  readonly nodeId: string
  readonly peers: Peers
  readonly hash64: Hash64
  readonly commands: CommandTable
  readonly router: Pick<Router, 'durations' | 'failures' | 'slotCalls'>
  readonly register: () => Register | null
  readonly addressOf: (node: string) => string | null
  /** The cluster's time, ms since 1970; 0: not known yet. */
  readonly timeMs: () => number
  readonly clockAheadMs: () => number
  readonly stats: () => Readonly<Record<string, number>>
}

const secondsMax = 300
const askTimeoutMs = 2_000
/** How much of a slot's rate is that of the last second. */
const freshShare = 0.3
/** Operations a second below which a slot counts as idle. */
const idleRate = 0.02
/** About the cluster, not its use: the page that shows these figures causes them. */
const looks = new Set(['GROUP.LIST', 'GROUP.OFFSETS', 'GROUP.DESCRIBE', 'STREAM.INFO'])
/** More virtual nodes than these can't be told apart in the picture. */
const ringNodesMax = 32

export class Figures implements FigureService {
  static readonly lookMs = 1_000
  private readonly options: FiguresOptions
  private readonly rows: (readonly number[])[] = []
  private second = 0
  /** What `rows` adds up to, since the start of the node. */
  private totals: readonly number[] = []
  private readonly rates = new Float32Array(slotCount)
  private isIdle = true
  private layout: (RingLayout & { readonly members: string }) | null = null

  constructor(options: FiguresOptions) {
    this.options = options
  }

  /** To be called once a second. */
  look(): void {
    const second = Math.floor(this.options.timeMs() / 1_000)
    if (second <= 0 || second === this.second) return
    const totals = this.count()
    const before = this.totals
    const seconds = second - this.second
    this.second = second
    this.totals = totals
    this.heat(Math.max(1, Math.min(seconds, secondsMax)))
    // The first look, or a clock that was set: there is nothing to compare with.
    if (before.length === 0 || seconds < 0 || seconds > secondsMax) {
      this.rows.length = 0
      return
    }
    // A look that came late counts for the seconds that it missed, in whole numbers.
    const until = (part: number, i: number) => Math.floor(((totals[i]! - before[i]!) * part) / seconds)
    for (let part = 1; part <= seconds; part++)
      this.rows.push(totals.map((_, i) => until(part, i) - until(part - 1, i)))
    if (this.rows.length > secondsMax) this.rows.splice(0, this.rows.length - secondsMax)
  }

  async of(node: string, after: number): Promise<NodeFigures> {
    const { nodeId, peers, addressOf } = this.options
    if (node === nodeId) return this.own(after)
    const address = requireAddress(node, addressOf(node))
    return callPeer(peers, address, 'figures', { after }, askTimeoutMs)
  }

  ring(): RingLayout | null {
    const register = this.options.register()
    if (register === null) return null
    const { shardCount, replicationFactor, vNodeCount } = register.settings
    const nodes = register.nodes
      .filter(({ state }) => state === 'member')
      .map(({ nodeId }) => nodeId)
      .sort()
    const members = nodes.join('\0')
    if (this.layout?.members === members) return this.layout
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

  own(after: number): NodeFigures {
    const missing = Math.min(Math.max(0, this.second - after), this.rows.length)
    return {
      second: this.second,
      rows: missing === 0 ? [] : this.rows.slice(-missing),
      heat: this.isIdle ? '' : packHeat(this.rates),
      clockAheadMs: Math.round(this.options.clockAheadMs()),
      stats: this.options.stats(),
    }
  }

  private count(): number[] {
    const { router, commands } = this.options
    const buckets = new Array<number>(durationBoundsMs.length + 1).fill(0)
    let reads = 0
    let writes = 0
    for (const [name, counts] of router.durations.counts) {
      if (looks.has(name)) continue
      let sum = 0
      counts.buckets.forEach((count, i) => {
        buckets[i]! += count
        sum += count
      })
      if (commands.get(name)?.access === 'write') writes += sum
      else reads += sum
    }
    const failures = [...router.failures.values()].reduce((sum, each) => sum + each, 0)
    return [reads, writes, failures, ...buckets]
  }

  private heat(seconds: number): void {
    const { slotCalls } = this.options.router
    const { rates } = this
    const kept = (1 - freshShare) ** seconds
    let isIdle = true
    for (let slot = 0; slot < slotCount; slot++) {
      const calls = slotCalls[slot]!
      const rate = rates[slot]!
      if (calls === 0 && rate === 0) continue
      const next = rate * kept + (calls / seconds) * (1 - kept)
      rates[slot] = next < idleRate ? 0 : next
      slotCalls[slot] = 0
      isIdle = false
    }
    this.isIdle = isIdle
  }
}
