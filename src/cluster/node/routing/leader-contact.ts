/**
 * Whether new data of a shard would reach this node. To a listener, a shard that is cut off looks like one without writes, so
 * everything that waits for data checks here: watches and what is built on them, and the readers at the end of a partition.
 *
 * A replica is *current* if it has recently held all that a leader reported as committed. Heartbeats prove that, so it costs nothing.
 * Without a current replica of its own, this node queries the other nodes. Listeners are then served through a node that has one. If no
 * node has one for longer than an election takes, the listeners fail with NO_LEADER.
 *
 * Only the shards that were checked recently are observed. Time counts in ticks, so a pause of this process fails no listener.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import type { Host } from '../../shard/loop/host.ts'
import { Component, type Part } from '../part.ts'
import { callNode } from '../peer-methods.ts'
import type { Peers } from '../ports.ts'
import type { NodeContext } from './context.ts'

export interface LeaderContactOptions extends Pick<NodeContext, 'clock' | 'candidates' | 'addressOf'> {
  readonly host: Pick<Host, 'group'>
  readonly peers: Pick<Peers, 'request'>
  /** The shortest election timeout. */
  readonly electionMs: number
}

/** What the listeners need. */
export type Contact = Pick<LeaderContact, 'check' | 'isBypassed' | 'isAvoided'>

/** A tick is half an election timeout, but no shorter than this. */
const tickMsMin = 500
const ticks = {
  /** The lag up to which a replica is current. */
  current: 2,
  /** For how long a node's response counts, and for how long the local replica may stall before such a node replaces it. */
  confirmed: 4,
  /** Listeners fail after this long. With `current`, it exceeds two of the longest election timeouts, which a split vote can take. */
  lost: 8,
  /** For how long a shard is observed after its last check. */
  observed: 20,
} as const

/** The ticks at which something last happened. */
interface Observed {
  checkedTick: number
  /** The local replica was current or made progress. */
  localTick: number
  /** Like `localTick`, or another node had a current replica. */
  anyTick: number
  readonly confirmedTicks: Map<string, number>
  appliedIndex: number
}

export class LeaderContact extends Component<LeaderContactOptions> implements Part {
  readonly onStop = { handedOver: () => this.stop() }
  private readonly tickMs = Math.max(tickMsMin, this.options.electionMs / 2)
  private readonly shards = new Map<number, Observed>()
  private tick = 0
  private cancelTick: (() => void) | null = null
  private isStopped = false

  /** Returns the error for the shard's listeners, or null. It must be called about every second while there are any. */
  check(shard: number): RoundhouseError | null {
    const { tick } = this
    const observed = this.shards.get(shard) ?? {
      checkedTick: tick,
      localTick: tick,
      anyTick: tick,
      confirmedTicks: new Map(),
      appliedIndex: -1,
    }
    observed.checkedTick = tick
    this.shards.set(shard, observed)
    this.schedule()
    return tick - observed.anyTick < ticks.lost ? null : new RoundhouseError('NO_LEADER', { shard })
  }

  /** Whether the local replica, if there is one, has stalled while that of another node is current. */
  isBypassed(shard: number): boolean {
    const observed = this.shards.get(shard)
    return observed !== undefined && !this.isRecent(observed.localTick) && this.hasOther(observed)
  }

  /** Whether the replica of `node` is not current, while that of a third node is. */
  isAvoided(shard: number, node: string): boolean {
    const observed = this.shards.get(shard)
    return (
      observed !== undefined && !this.isRecent(observed.confirmedTicks.get(node)) && this.hasOther(observed)
    )
  }

  /** Also serves the queries of other nodes. */
  currentAmong(shards: readonly number[]): number[] {
    return shards.filter(shard => this.isCurrent(shard))
  }

  /** What was observed of the parents does not apply to the shards that now have their numbers. */
  doubled(): void {
    this.shards.clear()
  }

  stop(): void {
    this.isStopped = true
    this.cancelTick?.()
  }

  private isCurrent(shard: number): boolean {
    const replica = this.options.host.group(shard)
    return !this.isStopped && replica?.halted === null && replica.lagMs <= ticks.current * this.tickMs
  }

  private isRecent(tick: number | undefined): boolean {
    return tick !== undefined && this.tick - tick < ticks.confirmed
  }

  private hasOther({ confirmedTicks }: Observed): boolean {
    return [...confirmedTicks.values()].some(tick => this.isRecent(tick))
  }

  private schedule(): void {
    if (this.cancelTick !== null || this.isStopped) return
    this.cancelTick = this.options.clock.after(this.tickMs, () => {
      this.cancelTick = null
      this.tick++
      this.observe()
      if (this.shards.size > 0) this.schedule()
    })
  }

  private observe(): void {
    const { tick, options } = this
    const queries = new Map<string, number[]>()
    for (const [shard, observed] of this.shards) {
      if (tick - observed.checkedTick > ticks.observed) this.shards.delete(shard)
      else if (this.advances(shard, observed)) observed.localTick = observed.anyTick = tick
      else
        for (const node of options.candidates(shard)) {
          if (!queries.has(node)) queries.set(node, [])
          queries.get(node)!.push(shard)
        }
    }
    for (const [node, shards] of queries) void this.query(node, shards)
  }

  /** A replica that lags is not silent while it applies entries, or while it waits for the listeners themselves. */
  private advances(shard: number, observed: Observed): boolean {
    const replica = this.options.host.group(shard)
    if (replica?.halted !== null) return false
    const hasApplied = observed.appliedIndex >= 0 && replica.appliedIndex > observed.appliedIndex
    observed.appliedIndex = replica.appliedIndex
    return hasApplied || this.isCurrent(shard) || (replica.hasCommitted && replica.awaitsListeners)
  }

  private async query(node: string, shards: readonly number[]): Promise<void> {
    const timeoutMs = ticks.confirmed * this.tickMs
    const current = await callNode(this.options, node, 'current-shards', { shards }, timeoutMs).then(
      response => response.shards,
      () => [],
    )
    for (const shard of current) {
      const observed = this.shards.get(shard)
      if (observed === undefined) continue
      observed.anyTick = this.tick
      observed.confirmedTicks.set(node, this.tick)
    }
  }
}
