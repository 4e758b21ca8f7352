/**
 * Relates a moment to what was committed by then, without assuming anything about the clocks. If no leader has yet read a time at
 * or after the moment, everything that is committed was acknowledged "before" it on every clock that counts, and must be restored.
 */
import type { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'

export class Timeline {
  /** The latest time that any leader has read. */
  latestMs: number
  private readonly cluster: SimCluster
  private readonly groups: readonly number[]
  /** The commit index of each log when a leader first read a time after `latestMs`. */
  private readonly marks: { readonly latestMs: number; readonly commits: readonly number[] }[] = []
  private readonly watched = new WeakSet<Replica>()

  constructor(cluster: SimCluster, groups: readonly number[]) {
    this.cluster = cluster
    this.groups = groups
    this.latestMs = Math.ceil(cluster.world.wallMs)
  }

  /** Call it for each new process. */
  attach({ node }: SimMachine): void {
    if (node === null) return
    const { host } = node
    for (const replica of host.all()) this.watch(replica)
    const touch = host.touch.bind(host)
    // Each replica is touched when it is created, before it does anything.
    host.touch = replica => {
      this.watch(replica)
      touch(replica)
    }
  }

  /** By log, the index through which a restore to the moment must have all entries. */
  committedBefore(atMs: number): readonly number[] {
    return this.marks.findLast(({ latestMs }) => latestMs < atMs)?.commits ?? []
  }

  private watch(replica: Replica): void {
    if (this.watched.has(replica)) return
    this.watched.add(replica)
    const stampMs = replica.stampMs.bind(replica)
    replica.stampMs = () => {
      const ms = stampMs()
      if (ms === null || ms <= this.latestMs) return ms
      const commits = this.groups.map(group => this.cluster.invariants!.group(group).commit)
      this.marks.push({ latestMs: this.latestMs, commits })
      this.latestMs = ms
      return ms
    }
  }
}
