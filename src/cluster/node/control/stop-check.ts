/**
 * Decides whether a node can stop without a shard losing its majority of in-sync voters (shard/catch-up/follower-lag.ts).
 *
 * Gossip is seconds old, and the previous node of a rolling restart has typically returned within those seconds. The check
 * therefore queries all live nodes. `check` reserves nothing, so two nodes that are checked at once can both pass. `claim` prevents that.
 */

import { nodesOf } from '../../shard/replica/configuration.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { queryNodes } from '../every-node.ts'
import { Component } from '../part.ts'
import type { ShardSync, SyncReport } from '../peer-methods.ts'
import { requireNode } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { requireMajority } from './majority.ts'
import type { ClusterStatus, NodeStatus, ShardStatus, StopBlocker } from './ports.ts'

export interface StopCheckOptions extends NodeContext {
  readonly status: () => Pick<ClusterStatus, 'nodes' | 'shards' | 'meta'>
  /** Whether this node is shutting down. */
  readonly isStopping: () => boolean
}

/** By node. A node that is missing did not respond. */
export type SyncReports = ReadonlyMap<string, SyncReport>

const reportMsMax = 2_000
/** How long a node that has been allowed to stop counts as stopping. The Helm chart's hook stops it after five seconds. */
const grantMs = 60_000

export class StopCheck extends Component<StopCheckOptions> {
  /** Concurrent checks share their queries, because /readyz needs no credentials. */
  private collecting: Promise<SyncReports> | null = null
  private claimsInFlight = 0
  private grantedUntilMs = Number.NEGATIVE_INFINITY

  /** Returns the shards that need the node. It can stop if there are none. */
  async check(node: string): Promise<StopBlocker[]> {
    const { nodeId, status } = this.options
    const known = status().nodes.map(each => each.nodeId)
    if (node !== nodeId) requireNode(node, known)
    // A node may check itself even in a minority, or no node of a broken cluster could be restarted. It knows which leaders it follows.
    const reports = await (node === nodeId ? this.reports() : this.reportsOfMajority())
    return stopBlockers(node, status(), reports)
  }

  /**
   * Returns the shards for which this node should wait before it stops. If there are none, all other checks count it as stopping.
   *
   * The node reports that it is stopping before it queries the others. Of two nodes that claim, the later one therefore sees the
   * earlier one. If each sees the other, both fail, and their callers try again.
   */
  async claim(): Promise<StopBlocker[]> {
    const { nodeId, clock } = this.options
    this.claimsInFlight++
    try {
      // A collection in progress sent its queries before the claim, so `check` must not share it.
      await this.collecting
      const blockers = worthWaiting(await this.check(nodeId))
      if (blockers.length === 0) this.grantedUntilMs = clock.now() + grantMs
      return blockers
    } finally {
      this.claimsInFlight--
    }
  }

  /** A node that still receives messages from `node`, or null if a majority agrees that it is silent. Throws NO_MAJORITY. */
  async witnessOf(node: string): Promise<string | null> {
    for (const [reporter, report] of await this.reportsOfMajority())
      if (!report.silent.includes(node)) return reporter
    return null
  }

  private async reportsOfMajority(): Promise<SyncReports> {
    const { nodeId, status } = this.options
    const reports = await this.reports()
    requireMajority(nodeId, status().meta.voters, voter => reports.has(voter))
    return reports
  }

  private reports(): Promise<SyncReports> {
    this.collecting ??= this.collect().finally(() => {
      this.collecting = null
    })
    return this.collecting
  }

  /** This node's response to the queries of a check. */
  report(): SyncReport {
    const { nodeId: self, host, isStopping, isSilent, metadata, clock } = this.options
    const replicas = [...host.all()]
    return {
      led: replicas.filter(replica => replica.isLeader).map(replica => this.syncOf(replica)),
      lags: host.catchUp.lags,
      following: replicas.filter(replica => replica.leaderNode !== null).map(replica => replica.group),
      silent: (metadata()?.nodes ?? [])
        .map(each => each.nodeId)
        .filter(node => node !== self && isSilent(node)),
      isStopping: isStopping() || this.claimsInFlight > 0 || clock.now() < this.grantedUntilMs,
    }
  }

  private syncOf(replica: Replica): ShardSync {
    const { configuration, group, raft } = replica
    const { voters, votersOutgoing } = configuration.confState
    const isInSync = (id: number) => this.options.host.catchUp.syncOf(replica, id) === 'in_sync'
    return {
      shard: group,
      term: raft.term,
      quorums: [voters, votersOutgoing].filter(ids => ids.length > 0).map(ids => nodesOf(configuration, ids)),
      inSync: nodesOf(configuration, [...voters, ...votersOutgoing].filter(isInSync)),
    }
  }

  private async collect(): Promise<SyncReports> {
    const { nodeId: self, status } = this.options
    const others = status().nodes.flatMap(({ nodeId }) => (nodeId === self ? [] : nodeId))
    return (await queryNodes(this.options, 'sync', {}, reportMsMax, this.report(), [...others, self]))
      .responses
  }
}

/** Omits the shards with fewer than three voters, which would keep a caller waiting forever. */
export function worthWaiting(blockers: readonly StopBlocker[]): StopBlocker[] {
  return blockers.filter(({ reason }) => reason !== 'only_voter')
}

export function stopBlockers(
  node: string,
  { nodes, shards, meta }: Pick<ClusterStatus, 'nodes' | 'shards' | 'meta'>,
  reports: SyncReports,
): StopBlocker[] {
  const down = new Set(
    nodes.filter(each => isDown(each) && !reports.has(each.nodeId)).map(each => each.nodeId),
  )
  // A deposed leader that is cut off still reports, but with an earlier term.
  const led = new Map<number, { readonly sync: ShardSync; readonly report: SyncReport }>()
  for (const report of reports.values())
    for (const sync of report.led)
      if (sync.term > (led.get(sync.shard)?.sync.term ?? 0)) led.set(sync.shard, { sync, report })

  const blockerOf = ({ shardId: shard, voters }: ShardStatus): StopBlocker | null => {
    const known = led.get(shard)
    const quorums = known?.sync.quorums ?? [voters]
    const hasMajority = (counts: (voter: string) => boolean) =>
      quorums.every(quorum => quorum.filter(counts).length > quorum.length / 2)
    if (!quorums.flat().includes(node)) return null
    // A shard that has already lost its quorum gains nothing if the node keeps running. But the voters that seem to be down may
    // only be out of this node's reach, so the node in question must confirm that it has no leader either.
    if (!hasMajority(voter => !down.has(voter))) {
      const own = reports.get(node)
      if (own !== undefined && !own.following.includes(shard)) return null
      return { shard, reason: 'out_of_reach', lagging: [] }
    }
    // A group of one or two voters can spare none, however long the caller waits.
    if (quorums.every(quorum => quorum.length <= 2)) return { shard, reason: 'only_voter', lagging: [] }
    if (known === undefined) return { shard, reason: 'no_leader', lagging: [] }
    // A leader notices only after seconds that a follower has stopped, so each voter must also have responded here.
    const isUp = (voter: string) => reports.get(voter)?.isStopping === false
    const isInSync = (voter: string) => isUp(voter) && known.sync.inSync.includes(voter)
    if (hasMajority(voter => voter !== node && isInSync(voter))) return null
    const lagging = [...new Set(quorums.flat())]
      .filter(voter => voter !== node && !isInSync(voter))
      .map(
        voter =>
          known.report.lags.find(lag => lag.shard === shard && lag.node === voter) ?? {
            shard,
            node: voter,
            isVoter: true,
            state: isUp(voter) ? ('log' as const) : ('absent' as const),
            bytes: 0,
            secondsLeft: null,
            isHurried: false,
            isThrottled: false,
          },
      )
    // If no voter lags, then one half of a joint configuration cannot spare the node. That state ends by itself.
    return { shard, reason: lagging.length === 0 ? 'changing_voters' : 'not_in_sync', lagging }
  }
  return [...shards, meta].flatMap(shard => blockerOf(shard) ?? [])
}

function isDown({ state, isUnreachable }: NodeStatus): boolean {
  return state === 'dead' || state === 'suspect' || isUnreachable === true
}
