/**
 * Records one event for all the elections that the silence of one node has caused, however short it was.
 *
 * Only the winner of an election knows that silence caused it, and the shards of one node have several winners. Each winner
 * therefore takes the shards from the silent node's last gossip record, and waits until it knows their new leaders. The log
 * keeps the first report. It recognizes the others by their key, or by their time if the winners had different records
 * (metadata/event-log/append.ts).
 */

import type { Leadership } from '../../../core/gossip/member.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { ElectionNotice } from '../../shard/loop/notices.ts'
import type { NodeOptions } from '../node-options.ts'
import { every, type Part } from '../part.ts'
import type { EventLog } from './event-log.ts'

interface Leader {
  readonly nodeId: string
  readonly term: number
}

interface SilentLeadersOptions {
  readonly node: Pick<NodeOptions, 'clock' | 'raft' | 'tickMs' | 'heartbeatIntervalMs'>
  readonly events: Pick<EventLog, 'note'>
  readonly leadsOf: (node: string) => readonly Leadership[]
  readonly leaderOf: (shard: number) => Leader | null
  /** Why the node is down, if it is known to be. */
  readonly downCause: (node: string) => string | undefined
}

interface Silence {
  readonly sinceMs: number
  /** A node that returns keeps some of its shards, so the wait for their new leaders must end. */
  readonly untilMs: number
  /** The node's term in each shard that it led. */
  readonly terms: Map<number, number>
}

const shardsNamedMax = 8
const unknownCause = 'it was frozen or overloaded, or its machine or network failed'

export class SilentLeaders implements Part {
  private readonly options: SilentLeadersOptions
  private readonly silences = new Map<string, Silence>()
  /** By shard, the term of the silent leader that this node has last reported. */
  private readonly reported = new Map<number, number>()
  /** Gossip records omit the meta shard, so its latest two leaders are kept here, with when each was last known to lead. */
  private metaLeaders: readonly (Leader & { readonly seenMs: number })[] = []

  constructor(options: SilentLeadersOptions) {
    this.options = options
  }

  get periodic() {
    return [every(this.options.node.heartbeatIntervalMs, () => this.check())]
  }

  elected({ group, silent, silentMs, silentTerm }: ElectionNotice): void {
    const { node, leadsOf } = this.options
    const nowMs = node.clock.now()
    const sinceMs = nowMs - silentMs
    const metaLeads = this.metaLeaders
      .filter(({ nodeId, seenMs }) => nodeId === silent && seenMs >= sinceMs - node.heartbeatIntervalMs)
      .map(({ term }) => ({ shard: metaGroup, term }))
    // The record of a node that stays silent still lists the shards of an earlier report.
    const leads = [...leadsOf(silent), ...metaLeads].filter(
      ({ shard, term }) => term > (this.reported.get(shard) ?? 0),
    )
    const silence = this.silences.get(silent) ?? {
      sinceMs,
      untilMs: nowMs + 2 * (node.raft.electionTicks * node.tickMs + node.heartbeatIntervalMs),
      terms: new Map(leads.map(({ shard, term }) => [shard, term])),
    }
    this.silences.set(silent, silence)
    // Gossip may lack this shard, or have an earlier term of it. The term is part of the key, so all winners must agree on it.
    silence.terms.set(group, silentTerm)
  }

  private termOf(shard: number): number {
    return this.options.leaderOf(shard)?.term ?? 0
  }

  /** Called once per heartbeat. */
  check(): void {
    const { node, events, leaderOf, downCause } = this.options
    const nowMs = node.clock.now()
    const meta = leaderOf(metaGroup)
    if (meta !== null) {
      const earlier = this.metaLeaders.filter(({ nodeId }) => nodeId !== meta.nodeId).slice(-1)
      this.metaLeaders = [...earlier, { nodeId: meta.nodeId, term: meta.term, seenMs: nowMs }]
    }
    for (const [silent, { sinceMs, untilMs, terms }] of this.silences) {
      const lost = [...terms].filter(([shard, term]) => this.termOf(shard) > term).sort(([a], [b]) => a - b)
      if (lost.length < terms.size && nowMs < untilMs) continue
      this.silences.delete(silent)
      if (lost.length === 0) continue
      for (const [shard, term] of lost) this.reported.set(shard, term)
      const names = lost.map(([shard]) => (shard === metaGroup ? 'meta' : shard))
      const named = `${names.slice(0, shardsNamedMax).join(', ')}${names.length > shardsNamedMax ? ', …' : ''}`
      const [shard, term] = lost[0]!
      events.note(
        {
          kind: 'election',
          nodes: [silent],
          shard: lost.length === 1 ? shard : undefined,
          message: `${silent} fell silent, and ${lost.length} of its shards elected a new leader: ${named}`,
          cause: downCause(silent) ?? unknownCause,
          key: `election ${silent} ${shard} ${term}`,
        },
        nowMs - sinceMs,
      )
    }
  }
}
