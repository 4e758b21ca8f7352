/**
 * Decides whether a command for another node's slot gets MOVED or is forwarded.
 *
 * ioredis follows MOVED in a pipeline only if all its writes got the same one. Otherwise it fails those calls and keeps its old map.
 * It also fails a queued pipeline whose keys a new map separates, so even the redirect of a single command is unsafe. Leaders move
 * without anybody's request, which must not fail a call. A connection that has sent a pipeline is therefore not redirected, unless
 * it has named another library, or this node is stopping.
 */
import { descendantsOf, shardOfSlot } from '../../base/api/slot.ts'
import type { ClusterMap, MapNode } from './cluster-map.ts'

/** Older versions of ioredis send no name. */
const mayBeIoredis = /^$|^io(redis|valkey)/

export class Redirects {
  /** Whether several commands on keys have arrived together. */
  hasPipelined = false
  private forwarded = { doublings: 0, shards: new Set<number>() }

  /** Returns the node to redirect to, or null if this node serves the slot. */
  targetOf(slot: number, map: ClusterMap, libraryName: string): MapNode | null {
    const node = map.elsewhere(slot)
    if (node === null || map.isLeaving || !this.isForwarded(libraryName)) return node
    this.forwardedShards(map).add(shardOfSlot(slot, map.shardCount))
    return null
  }

  /**
   * The shards that SCAN and KEYS must cover for other nodes. Without MOVED the client keeps its map, and lists keys only on the
   * masters of that map. Those cover their own shards, so this node adds only what it has lost to a node that the map may lack.
   */
  strandedShards(map: ClusterMap, libraryName: string, connectedMs: number): number[] {
    if (!this.isForwarded(libraryName)) return []
    const forwarded = [...this.forwardedShards(map)]
    const held = map.history.shardsSince(connectedMs)
    // The client expects a shard here that had left before it connected, so its map is older than that, and may lack any node.
    if (forwarded.some(shard => !held.includes(shard))) return [...held, ...forwarded]
    return held.filter(shard => !map.history.isMasterSince(map.masterOf(shard) ?? '', connectedMs))
  }

  private forwardedShards(map: ClusterMap): Set<number> {
    map.followDoublings()
    const { doublings, shards } = this.forwarded
    if (doublings < map.doublings)
      this.forwarded = {
        doublings: map.doublings,
        shards: new Set(descendantsOf(shards, map.doublings - doublings)),
      }
    return this.forwarded.shards
  }

  private isForwarded(libraryName: string): boolean {
    return this.hasPipelined && mayBeIoredis.test(libraryName)
  }
}
