/**
 * How fast each node responds to read rounds. It only decides which voters a leader queries, so a wrong estimate costs time and
 * never safety.
 */

/** An older estimate is renewed by the next read. A leader with few reads therefore queries all voters, and the fastest wins. */
const freshMs = 100
/** A node that has not confirmed a term, for example because its replica has halted, is not relied on for this long. */
const doubtMs = 1_000
const forgetMs = 60_000

interface Peer {
  /** The smoothed round trip, or Infinity before the first response. */
  tripMs: number
  /** The round that is being timed, or 0 once it has a response, and when it was sent. */
  timedRound: number
  timedAtMs: number
  queriedAtMs: number
  doubtedUntilMs: number
}

export class PeerLatencies {
  private readonly peers = new Map<string, Peer>()

  /** The expected time until a response, or Infinity if there is no reason to expect one. It grows while the node is silent. */
  latencyMs(node: string, nowMs: number): number {
    const peer = this.peers.get(node)
    if (peer === undefined || nowMs < peer.doubtedUntilMs) return Number.POSITIVE_INFINITY
    return peer.timedRound === 0 ? peer.tripMs : Math.max(peer.tripMs, nowMs - peer.timedAtMs)
  }

  isOutdated(node: string, nowMs: number): boolean {
    const peer = this.peers.get(node)
    return peer === undefined || nowMs - peer.queriedAtMs >= freshMs
  }

  queried(node: string, round: number, nowMs: number): void {
    const peer = this.peers.get(node) ?? this.add(node, nowMs)
    peer.queriedAtMs = nowMs
    if (peer.timedRound !== 0) return
    peer.timedRound = round
    peer.timedAtMs = nowMs
  }

  responded(node: string, round: number, nowMs: number): void {
    const peer = this.peers.get(node)
    if (peer === undefined || peer.timedRound === 0 || round < peer.timedRound) return
    const tripMs = nowMs - peer.timedAtMs
    // A lost round says nothing about the node's speed. The estimate falls at once, so that a pause is soon forgotten.
    if (round === peer.timedRound) peer.tripMs = Math.min(tripMs, (peer.tripMs + tripMs) / 2)
    peer.timedRound = 0
  }

  doubt(node: string, nowMs: number): void {
    const peer = this.peers.get(node)
    if (peer !== undefined) peer.doubtedUntilMs = nowMs + doubtMs
  }

  private add(node: string, nowMs: number): Peer {
    for (const [other, { queriedAtMs }] of this.peers)
      if (nowMs - queriedAtMs > forgetMs) this.peers.delete(other)
    const peer = {
      tripMs: Number.POSITIVE_INFINITY,
      timedRound: 0,
      timedAtMs: nowMs,
      queriedAtMs: nowMs,
      doubtedUntilMs: nowMs,
    }
    this.peers.set(node, peer)
    return peer
  }
}
