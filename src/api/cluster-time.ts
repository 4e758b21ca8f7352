/**
 * The cluster's time, as the node that gave the map has it: sessions begin with it, so a machine whose own clock is wrong writes
 * like any other. Between two maps it runs on the monotonic clock. That one stands still while the machine sleeps, and a
 * wall clock may be set: when the two disagree, a node has to be asked before the next session begins.
 */
const apartMsMax = 30_000

export class ClusterTime {
  private readonly wall: () => number
  /** null: no node was asked yet. `clusterMs` null: it did not tell; then this machine's clock has to do. */
  private last: { readonly clusterMs: number | null; readonly wallMs: number; readonly atMs: number } | null =
    null

  constructor(wall: () => number) {
    this.wall = wall
  }

  /** Ms since 1970. */
  now(): number {
    const { last } = this
    return last === null || last.clusterMs === null
      ? this.wall()
      : last.clusterMs + performance.now() - last.atMs
  }

  /** A node should be asked first. */
  get isUnsure(): boolean {
    const { last } = this
    if (last === null) return true
    const apartMs = this.wall() - last.wallMs - (performance.now() - last.atMs)
    return last.clusterMs !== null && Math.abs(apartMs) > apartMsMax
  }

  /** 0: the node does not know, or its release does not report it. */
  set(clusterMs: number): void {
    this.last = { clusterMs: clusterMs || null, wallMs: this.wall(), atMs: performance.now() }
  }
}
