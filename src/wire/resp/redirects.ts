/**
 * Decides whether a command for another node's slot gets MOVED or is forwarded.
 *
 * MOVED is how a client learns of nodes, but it can make calls fail in ioredis. Every version of ioredis fails a queued pipeline if a new
 * map puts its keys on different nodes. Leaders move automatically, and that must not fail a call. So if a connection has sent a pipeline
 * and has not named another library, its commands are forwarded as long as its client certainly knows the slot's node.
 *
 * Before 6.2, ioredis also fails the calls of a pipeline that has MOVED among other replies, and keeps its old map. Such a client is
 * redirected only in reply to a command that has arrived alone.
 */
import { descendantsOf, shardOfSlot } from '../../base/api/slot.ts'
import type { Clock } from '../../base/lib/clock.ts'
import type { ClusterMap, MapNode } from './cluster-map.ts'

/** From CLIENT SETINFO. */
export interface Library {
  readonly name: string
  readonly version: string
}

/** Older versions of ioredis send no name. */
const mayBeIoredis = /^$|^io(redis|valkey)/
/** How long commands that were sent before their client received a redirect may still arrive. */
const crossingMs = 1_000

/** Whether it is ioredis 6.2 or later, which follows MOVED in a pipeline and understands an unrequested `sunsubscribe`. */
export function isRecentIoredis({ name, version }: Library): boolean {
  const [major = 0, minor = 0] = version.split('.').map(Number)
  return name.startsWith('ioredis') && (major > 6 || (major === 6 && minor >= 2))
}

export class Redirects {
  /** Whether several commands on keys have arrived together. */
  hasPipelined = false
  /** Whether the command that starts next has arrived as a chunk of its own. A client sends a pipeline in one write. */
  isCommandAlone = false
  private readonly library: Library
  private readonly clock: Clock
  private readonly connectedMs: number
  private redirected = { slot: -1, untilMs: 0 }
  /** The shards whose commands were forwarded because the client could not be redirected, although its map may lack their nodes. */
  private forwarded = { shardEpoch: 0, shards: new Set<number>() }

  constructor(library: Library, clock: Clock) {
    this.library = library
    this.clock = clock
    this.connectedMs = clock.now()
  }

  /** Returns the node to redirect to, or null if this node serves the slot. */
  targetOf(slot: number, map: ClusterMap): MapNode | null {
    const node = map.elsewhere(slot)
    if (node === null || map.isLeaving || !this.hasPipelined || !mayBeIoredis.test(this.library.name))
      return node
    const shard = shardOfSlot(slot, map.shardCount)
    // The client's map has the shard on this node. If this node lost the shard before the client connected, the map is older than the
    // connection, and may lack any node.
    const { history } = map
    if (history.hasHeld(shard, this.connectedMs) && history.isMasterSince(node.nodeId, this.connectedMs))
      return null
    if (isRecentIoredis(this.library)) return node
    const nowMs = this.clock.now()
    if (this.isCommandAlone) {
      this.redirected = { slot, untilMs: nowMs + crossingMs }
      this.forwarded.shards.clear()
    }
    // A later command for the slot must not overtake the one that the client is about to repeat.
    if (slot === this.redirected.slot && nowMs < this.redirected.untilMs) return node
    this.forwardedShards(map).add(shard)
    return null
  }

  /**
   * Returns the shards of other nodes that SCAN and KEYS must cover on this node. A client that gets no MOVED keeps its old map, and lists
   * keys only on the masters of that map. Those masters cover their own shards, so this node adds only the shards that it has lost to a
   * node that the client's map may lack.
   */
  strandedShards(map: ClusterMap): number[] {
    const forwarded = [...this.forwardedShards(map)]
    if (forwarded.length === 0) return []
    const held = map.history.shardsSince(this.connectedMs)
    if (forwarded.some(shard => !held.includes(shard))) return [...held, ...forwarded]
    return held.filter(shard => !map.history.isMasterSince(map.masterOf(shard) ?? '', this.connectedMs))
  }

  private forwardedShards(map: ClusterMap): Set<number> {
    map.followDoublings()
    const { shardEpoch, shards } = this.forwarded
    if (shardEpoch < map.shardEpoch)
      this.forwarded = {
        shardEpoch: map.shardEpoch,
        shards: new Set(descendantsOf(shards, map.shardEpoch - shardEpoch)),
      }
    return this.forwarded.shards
  }
}
