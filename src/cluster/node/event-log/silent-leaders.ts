/**
 * Records one event for all the elections that the silence of one node has caused, however short it was.
 *
 * Only the winner of an election knows that silence caused it, and the shards of one node have several winners. Each winner
 * therefore takes the shards from the silent node's last gossip record, and waits until it knows their new leaders. The log
 * keeps the first report. It recognizes the others by their key, or by their time if the winners had different records
 * (metadata/event-log/append.ts).
 *
 * The event has the time at which the silence started. It omits the elections that had to wait for a majority: each winner reports such
 * elections separately, with the time at which it won them.
 */
import { electionMsMax } from '../../../base/api/health/availability.ts'

import { amount } from '../../../base/lib/plural.ts'
import type { Leadership } from '../../../core/gossip/member.ts'
import { durationText } from '../../../core/metadata/event-log/changes.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { ElectionNotice } from '../../shard/loop/notices.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component, every, type Part } from '../part.ts'
import type { EventLog } from './event-log.ts'

interface Leader {
  readonly nodeId: string
  readonly term: number
}

interface SilentLeadersOptions {
  readonly node: Pick<NodeOptions, 'nodeId' | 'clock' | 'raft' | 'tickMs' | 'heartbeatIntervalMs'>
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

export class SilentLeaders extends Component<SilentLeadersOptions> implements Part {
  readonly periodic = [every(this.options.node.heartbeatIntervalMs, () => this.check())]
  private readonly silences = new Map<string, Silence>()
  /** By shard, the term of the silent leader that this node has last reported. */
  private readonly reported = new Map<number, number>()
  /** Gossip records omit the meta shard, so its latest two leaders are kept here, with when each was last known to lead. */
  private metaLeaders: readonly (Leader & { readonly seenMs: number })[] = []

  /** The late elections that this node has won since `atMs`. */
  private late: { readonly atMs: number; readonly notices: ElectionNotice[] } | null = null

  /** The time within which the elections that one failure causes have ended. */
  private get gatherMs(): number {
    const { raft, tickMs, heartbeatIntervalMs } = this.options.node
    return 2 * (raft.electionTicks * tickMs + heartbeatIntervalMs)
  }

  elected(notice: ElectionNotice): void {
    const { group, silent, silentMs, silentTerm } = notice
    const { node, leadsOf } = this.options
    const nowMs = node.clock.now()
    if (silentMs > Math.max(electionMsMax, this.gatherMs)) {
      this.late ??= { atMs: nowMs, notices: [] }
      this.late.notices.push(notice)
      return
    }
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
      untilMs: nowMs + this.gatherMs,
      terms: new Map(leads.map(({ shard, term }) => [shard, term])),
    }
    this.silences.set(silent, silence)
    // Gossip may lack this shard, or have an earlier term of it. The term is part of the key, so all winners must agree on it.
    silence.terms.set(group, silentTerm)
  }

  /** Called once per heartbeat. */
  check(): void {
    const { node, events, leaderOf, downCause } = this.options
    const nowMs = node.clock.now()
    this.reportLate(nowMs)
    const meta = leaderOf(metaGroup)
    if (meta !== null) {
      const earlier = this.metaLeaders.filter(({ nodeId }) => nodeId !== meta.nodeId).slice(-1)
      this.metaLeaders = [...earlier, { nodeId: meta.nodeId, term: meta.term, seenMs: nowMs }]
    }
    const termOf = (shard: number) => leaderOf(shard)?.term ?? 0
    for (const [silent, { sinceMs, untilMs, terms }] of this.silences) {
      const lost = [...terms].filter(([shard, term]) => termOf(shard) > term).sort(([a], [b]) => a - b)
      if (lost.length < terms.size && nowMs < untilMs) continue
      this.silences.delete(silent)
      if (lost.length === 0) continue
      for (const [shard, term] of lost) this.reported.set(shard, term)
      const shards = lost.map(([shard]) => shard)
      const [shard, term] = lost[0]!
      events.note(
        {
          kind: 'election',
          nodes: [silent],
          ...subjectOf(shards),
          message: `${silent} fell silent, and ${lost.length} of its shards elected a new leader: ${namesOf(shards)}`,
          cause: downCause(silent) ?? unknownCause,
          key: `election ${silent} ${shard} ${term}`,
        },
        nowMs - sinceMs,
      )
    }
  }

  private reportLate(nowMs: number): void {
    if (this.late === null || nowMs < this.late.atMs + this.gatherMs) return
    const { node, events } = this.options
    const { atMs, notices } = this.late
    this.late = null
    const shards = [...new Set(notices.map(({ group }) => group))].sort((a, b) => a - b)
    const silent = [...new Set(notices.map(each => each.silent))].sort()
    const waited = durationText(Math.max(...notices.map(({ silentMs }) => silentMs)))
    events.note(
      {
        kind: 'election',
        nodes: [node.nodeId, ...silent],
        ...subjectOf(shards),
        message: `${node.nodeId} was elected in ${amount(shards.length, 'shard')} after ${waited} without a leader: ${namesOf(shards)}`,
        cause: `${silent.join(', ')} fell silent, and no majority could elect a leader sooner`,
      },
      nowMs - atMs,
    )
  }
}

const subjectOf = (shards: readonly number[]) => (shards.length === 1 ? { shard: shards[0] } : { shards })

export function namesOf(shards: readonly number[]): string {
  const names = shards.slice(0, shardsNamedMax).map(shard => (shard === metaGroup ? 'meta' : shard))
  return `${names.join(', ')}${shards.length > shardsNamedMax ? ', …' : ''}`
}
