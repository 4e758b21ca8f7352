import { Component } from '../part.ts'

/**
 * Whether this node can reach a peer now, according to its own connections. Gossip takes seconds to suspect a node, and considers a node
 * alive even if only others can reach it. The status, the controller and the router therefore all use this class.
 *
 * Time is counted in the host's ticks, so a pause of this process is not held against its peers.
 */
export interface ReachabilityOptions {
  readonly ticks: () => number
  readonly electionTicks: number
}

interface Peer {
  /** When the peer's last frame or heartbeat arrived. */
  heardTick: number
  /** When the first heartbeat after `heardTick` was sent to the peer, or null if none was. */
  calledTick: number | null
  /** Whether the peer has refused a connection since `heardTick`. */
  hasRefused: boolean
  /** The heartbeats that have failed since its last response. */
  misses: number
  /** Whether anything has arrived from the peer after the first of those heartbeats failed. */
  isHeardSinceMiss: boolean
  /** Whether a heartbeat sent after that arrival has failed too. A peer that was merely down or cut off would have responded to it. */
  isDeaf: boolean
}

/**
 * A deaf peer counts as one-way once this many heartbeats have failed. Nothing more need arrive from it meanwhile: a peer that shares no
 * traffic with this node sends something only when its gossip chooses this node.
 */
const oneWayMisses = 5
/** This node counts as unreached once peers have responded to it for this many election timeouts without ever calling it. */
const unreachedTimeouts = 5

export class Reachability extends Component<ReachabilityOptions> {
  private readonly peers = new Map<string, Peer>()
  /** The first and the latest response to a heartbeat since a peer last reached this node by itself. -1 if there is none. */
  private firstResponseTick = -1
  private lastResponseTick = -1

  heard(node: string): void {
    const peer = this.peerOf(node)
    peer.heardTick = this.options.ticks()
    peer.calledTick = null
    peer.hasRefused = false
    peer.isHeardSinceMiss = peer.misses > 0
  }

  /** A frame or a heartbeat has arrived on a connection that a peer has opened. */
  reached(): void {
    this.firstResponseTick = this.lastResponseTick = -1
  }

  /** Whether peers respond to this node, but none can connect to it. */
  get isUnreached(): boolean {
    return this.lastResponseTick - this.firstResponseTick >= unreachedTimeouts * this.options.electionTicks
  }

  /** The peer itself has responded to a heartbeat, or has restarted, so that earlier failures say nothing about it. */
  responded(node: string): void {
    const peer = this.peerOf(node)
    peer.misses = 0
    peer.isHeardSinceMiss = peer.isDeaf = false
    this.lastResponseTick = this.options.ticks()
    if (this.firstResponseTick < 0) this.firstResponseTick = this.lastResponseTick
  }

  /** Another node has responded at the peer's address. */
  misdirected(node: string): void {
    const peer = this.peerOf(node)
    peer.misses = oneWayMisses
    peer.isDeaf = true
  }

  /** Whether this node's messages do not reach the peer, even if the peer's arrive here and gossip keeps it alive. */
  isOneWay(node: string): boolean {
    const peer = this.peers.get(node)
    return peer?.isDeaf === true && peer.misses >= oneWayMisses
  }

  hasMissed(node: string): boolean {
    return (this.peers.get(node)?.misses ?? 0) > 0
  }

  /** Records that a heartbeat is being sent. If it fails, call the returned function, which says whether the peer is newly deaf. */
  called(node: string): () => boolean {
    const peer = this.peerOf(node)
    peer.calledTick ??= this.options.ticks()
    const wasHeard = peer.isHeardSinceMiss
    return () => {
      peer.misses++
      if (peer.isDeaf || !wasHeard || !peer.isHeardSinceMiss) return false
      peer.isDeaf = true
      return true
    }
  }

  refused(node: string): void {
    this.peerOf(node).hasRefused = true
  }

  forget(node: string): void {
    this.peers.delete(node)
  }

  hasRefused(node: string): boolean {
    return this.peers.get(node)?.hasRefused === true
  }

  isUnreachable(node: string): boolean {
    return this.hasRefused(node) || this.isTimedOut(node)
  }

  /**
   * Whether the peer has been unreachable for so long that calls should stop waiting for it. On the other side of a partition, the longest
   * election timeout has passed by then. A peer that was not called may just have had nothing to send.
   */
  isTimedOut(node: string): boolean {
    const { electionTicks } = this.options
    const peer = this.peers.get(node)
    if (peer?.calledTick == null) return false
    const ticks = this.options.ticks()
    return ticks >= peer.calledTick + electionTicks && ticks >= peer.heardTick + 2 * electionTicks
  }

  /** Whether the peer has been silent for half an election timeout since it was called. */
  isLate(node: string): boolean {
    const calledTick = this.peers.get(node)?.calledTick ?? null
    return calledTick !== null && this.options.ticks() >= calledTick + this.options.electionTicks / 2
  }

  /** Whether the peer is late, and has been silent for the shortest election timeout, after which its followers may replace it. */
  isOverdue(node: string): boolean {
    const { ticks, electionTicks } = this.options
    return this.isLate(node) && ticks() >= this.peerOf(node).heardTick + electionTicks
  }

  /** Whether the peer has been called or has refused a connection since anything last arrived from it. */
  isInDoubt(node: string): boolean {
    const peer = this.peers.get(node)
    return peer !== undefined && (peer.hasRefused || peer.calledTick !== null)
  }

  /** Whether the peer has been silent for half an election timeout without being called, so that only a heartbeat can show its state. */
  isQuiet(node: string): boolean {
    const { ticks, electionTicks } = this.options
    return !this.isInDoubt(node) && ticks() >= this.peerOf(node).heardTick + electionTicks / 2
  }

  private peerOf(node: string): Peer {
    let peer = this.peers.get(node)
    if (peer === undefined) {
      peer = {
        heardTick: this.options.ticks(),
        calledTick: null,
        hasRefused: false,
        misses: 0,
        isHeardSinceMiss: false,
        isDeaf: false,
      }
      this.peers.set(node, peer)
    }
    return peer
  }
}
