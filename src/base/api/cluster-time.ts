/**
 * The cluster time, as reported by the node that supplied the shard map. Session IDs start with this time, so a client
 * with a wrong clock can still write.
 *
 * Between map refreshes, the time advances with the monotonic clock. That clock stops while the machine sleeps, and the
 * wall clock can be changed. If the two disagree, the client must query a node before it starts another session.
 */
const apartMsMax = 30_000
/** A node's status is too expensive to build for each write. */
const outdatedMs = 10_000
/** A node that has just started does not know the time yet. It is queried again after this long. */
export const guessMs = 50

export class ClusterTime {
  private readonly wall: () => number
  /**
   * Null until a node has been queried. If the node reported no time, `clusterMs` is null and the local clock is used.
   */
  private last: { readonly clusterMs: number | null; readonly wallMs: number; readonly atMs: number } | null =
    null

  constructor(wall: () => number) {
    this.wall = wall
  }

  /** Milliseconds since 1970. */
  now(): number {
    const { last } = this
    return last === null || last.clusterMs === null
      ? this.wall()
      : last.clusterMs + performance.now() - last.atMs
  }

  /** True if a node should be queried before `now` is used. */
  get isUnsure(): boolean {
    const { last } = this
    if (last === null) return true
    const apartMs = this.wall() - last.wallMs - this.ageMs
    return last.clusterMs !== null && Math.abs(apartMs) > apartMsMax
  }

  /** True if `now` is the local clock, because the queried node had just started. */
  get isGuess(): boolean {
    return this.last?.clusterMs === null
  }

  /** True if the cluster time was behind the local clock. Neither local clock shows when it jumps, and sessions then look expired. */
  get mayJump(): boolean {
    const { last } = this
    return last !== null && last.wallMs - (last.clusterMs ?? last.wallMs) > apartMsMax
  }

  /** Like `isUnsure`, for the sessions of a node, which no map refreshes. */
  get isOutdated(): boolean {
    return this.ageMs > (this.isGuess || this.mayJump ? guessMs : outdatedMs) || this.isUnsure
  }

  /** How long ago a node was queried. */
  get ageMs(): number {
    return performance.now() - (this.last?.atMs ?? Number.NEGATIVE_INFINITY)
  }

  /** Records a node's time. 0 means that the node does not know it. */
  set(clusterMs: number): void {
    this.last = { clusterMs: clusterMs || null, wallMs: this.wall(), atMs: performance.now() }
  }
}
