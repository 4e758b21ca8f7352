/**
 * Decides which node a master name leads to. Every node serves every key, so no choice is wrong unless the node cannot serve. The choice
 * depends only on the cluster status and on recent failures, so nodes with the same information choose the same master.
 */

import { createHash } from 'node:crypto'
import { shardOfDatabase, singleShardDatabases } from '../../../base/api/databases.ts'
import { shardingOf } from '../../../base/api/slot.ts'
import type { ClusterStatus, NodeStatus } from '../../../cluster/node/control/ports.ts'
import type { NodeView, SentinelSettings } from '../../shared/options.ts'

/** A node's measured silence advances once per heartbeat, so these limits lie between two whole numbers. */
const inTouchHeartbeatsMax = 1.5
const silentHeartbeatsMax = 2.5

/** The names `db1` to `db15`, with their databases. */
export const databaseNames: ReadonlyMap<string, number> = new Map(
  singleShardDatabases.map(database => [`db${database}`, database]),
)

/** The nodes as this node sees them at one moment. */
export class Masters {
  readonly status: ClusterStatus
  /** The nodes that can serve. Empty if this node cannot serve, because its view is then unreliable. */
  readonly serving: readonly NodeStatus[]
  /** The nodes of `serving` that clients are sent to: those without a recent failure, or else the node whose failure is the oldest. */
  readonly candidates: readonly NodeStatus[]
  /** If this node cannot serve, the others that most likely can. */
  private readonly guesses: readonly NodeStatus[]
  /** Whether this node has finished starting and is not stopping, but cannot serve, while another node might. */
  readonly isStranded: boolean
  /**
   * Whether at least half of the nodes with replicas showed a sign of life in the last gossip round. On a node that is being cut off, this
   * becomes false before the node considers any other node down.
   */
  readonly isInTouch: boolean
  /** Whether this node cannot serve because of its own disk or network, and not just because of an election. */
  readonly isAtFault: boolean

  constructor(
    node: NodeView,
    { heartbeatIntervalMs, isStopping }: SentinelSettings,
    stableForMs: (nodeId: string) => number,
  ) {
    this.status = node.status()
    const { nodes, shards } = this.status
    const isHeard = ({ silentMs = 0 }: NodeStatus, heartbeats: number) =>
      silentMs <= heartbeats * heartbeatIntervalMs
    // A node whose replicas have been rebuilt elsewhere stays a member, but its silence says nothing about this node.
    const holders = nodes.filter(({ replicas }) => replicas > 0)
    const areHalfHeard = (heartbeats: number) =>
      2 * holders.filter(each => each.isUnreachable !== true && isHeard(each, heartbeats)).length >=
      holders.length
    const isWilling = ({ nodeId, state, leaving, disk }: NodeStatus) =>
      state !== 'left' && leaving !== true && disk !== 'hung' && !isStopping(nodeId)
    const canServe = (each: NodeStatus) =>
      each.state === 'alive' &&
      each.isUnreachable !== true &&
      isWilling(each) &&
      // Gossip takes seven heartbeats to suspect a node. After a shorter silence, a node counts as down once Raft has replaced all its
      // leaders.
      (isHeard(each, silentHeartbeatsMax) || each.leaders > 0)

    const areAllLed = shards.every(({ leader }) => leader !== null)
    // The smaller side of a partition can hold the quorum of a few shards, which is enough for `isServing`.
    const isServing = node.isServing() && (areAllLed || areHalfHeard(silentHeartbeatsMax))
    const isDiskHung = nodes.some(({ nodeId, disk }) => nodeId === node.nodeId && disk === 'hung')
    this.serving = isServing ? nodes.filter(canServe) : []
    this.isStranded = !isServing && nodes.length > 1 && (node.isHealthy() || isDiskHung)
    this.isInTouch = areHalfHeard(inTouchHeartbeatsMax)
    this.isAtFault = isDiskHung || (this.isStranded && !this.isInTouch)

    const preferStable = (all: readonly NodeStatus[]) => {
      const longestMs = Math.max(...all.map(({ nodeId }) => stableForMs(nodeId)))
      return all.filter(({ nodeId }) => stableForMs(nodeId) === longestMs)
    }
    this.candidates = preferStable(this.serving)
    // If this node is cut off, the nodes that it still receives from are on its own side of the partition, so they are poor guesses.
    const isBeyond = (each: NodeStatus) =>
      isWilling(each) && (each.isUnreachable === true || !isHeard(each, inTouchHeartbeatsMax))
    const others = isServing ? [] : holders.filter(({ nodeId }) => nodeId !== node.nodeId)
    this.guesses = preferStable(others.filter(this.isInTouch ? canServe : isBeyond))
  }

  /** Returns another node if this one cannot serve. The choice varies with `attempt`, because that node may be down too. */
  guess(attempt: number): NodeStatus | null {
    return firstFor(String(attempt), this.guesses)
  }

  /** Returns null if this node knows none that can serve. */
  masterOf(name: string): NodeStatus | null {
    const database = databaseNames.get(name)
    const { shards } = this.status
    const shard =
      database === undefined ? undefined : shards[shardOfDatabase(database, shardingOf(this.status))]
    const leader = this.candidates.find(({ nodeId }) => nodeId === shard?.leader)
    if (leader !== undefined) return leader
    // A node that has just started or frozen looks alive in gossip, but leads no shard.
    const leading = this.candidates.filter(({ leaders }) => leaders > 0)
    return firstFor(name, leading.length > 0 ? leading : this.candidates)
  }
}

/** Rendezvous hashing spreads the names, and the loss of a node moves only the names that led to it. */
function firstFor(name: string, nodes: readonly NodeStatus[]): NodeStatus | null {
  const ranked = nodes
    .map(node => ({ node, rank: createHash('sha1').update(`${name} ${node.nodeId}`).digest() }))
    .sort((a, b) => a.rank.compare(b.rank))
  return ranked[0]?.node ?? null
}
