/**
 * Relates a moment to what was committed by then, without assuming anything about the clocks. If no leader has yet read a time at
 * or after the moment, everything that is committed was acknowledged "before" it on every clock that counts, and must be restored.
 */
import type { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { groupIdOf } from '../ledger.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'

export class Timeline {
  /** The latest time that any leader has read. */
  latestMs: number
  private readonly cluster: SimCluster
  /** The commit index of each group, by `groupIdOf`, when a leader first read a time after `latestMs`. */
  private readonly marks: { readonly latestMs: number; readonly commits: ReadonlyMap<number, number> }[] = []
  private readonly watched = new WeakSet<Replica>()

  constructor(cluster: SimCluster) {
    this.cluster = cluster
    this.latestMs = Math.ceil(cluster.world.wallMs)
  }

  /** Call it for each new process. */
  attach({ node }: SimMachine): void {
    if (node === null) return
    const { host } = node
    for (const replica of host.replicas.all()) this.watch(replica)
    const touch = host.touch.bind(host)
    // Each replica is touched when it is created, before it does anything.
    host.touch = replica => {
      this.watch(replica)
      touch(replica)
    }
  }

  /** The ID of the group that has this one of `logCount` logs. */
  groupOf(log: number, logCount: number): number {
    if (log === logCount - 1) return metaGroup
    return groupIdOf({ group: log, doublings: Math.log2((logCount - 1) / this.cluster.firstShardCount) })
  }

  /** The index through which a restore to the moment must have a log. Its ancestors and descendants continue the same indexes. */
  committedBefore(atMs: number, log: number, logCount: number): number {
    const commits = this.marks.findLast(({ latestMs }) => latestMs < atMs)?.commits
    const groups = log === logCount - 1 ? [metaGroup] : this.relativesOf(log, logCount - 1)
    // What a parent commits after its last entry is never applied.
    const endOf = (id: number) => this.cluster.invariants!.group(id).lastApplied ?? Number.POSITIVE_INFINITY
    return Math.max(0, ...groups.map(id => (commits?.has(id) ? Math.min(commits.get(id)!, endOf(id)) : 0)))
  }

  /** The groups of all shard counts so far that share slots with the shard. */
  private relativesOf(shard: number, shardCount: number): number[] {
    const { firstShardCount, settings } = this.cluster
    const groups: number[] = []
    for (let count = firstShardCount; count <= settings.shardCount; count *= 2) {
      const ratio = count / shardCount
      for (let each = Math.floor(shard * ratio); each < (shard + 1) * ratio; each++)
        groups.push(this.groupOf(each, count + 1))
    }
    return groups
  }

  private watch(replica: Replica): void {
    if (this.watched.has(replica)) return
    this.watched.add(replica)
    const stampMs = replica.stampMs.bind(replica)
    replica.stampMs = () => {
      const ms = stampMs()
      if (ms === null || ms <= this.latestMs) return ms
      const groups = [metaGroup, ...this.relativesOf(0, 1)]
      const commits = new Map(groups.map(id => [id, this.cluster.invariants!.group(id).commit]))
      this.marks.push({ latestMs: this.latestMs, commits })
      this.latestMs = ms
      return ms
    }
  }
}
