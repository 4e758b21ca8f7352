/**
 * Checks what nodes and writers tell each other in every round, because a restore notices a false claim only at a few moments:
 *
 * - An excerpt has only committed entries, and all that were committed before the time through which it claims to be complete.
 *   A leader that does not yet know of its successor is queried too.
 * - Entries are reported as lost only after each member has found them missing, because a silent one may have them.
 */

import type { LocalLogs } from '../../../src/cluster/node/archive/local-logs.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { decodeExcerpts, type ReadExcerpt } from '../../../src/cluster/shard/archive/excerpts.ts'
import type { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import { membersOf, metaGroup } from '../../../src/core/metadata/metadata.ts'
import { groupIdOf } from '../ledger.ts'
import type { SimCluster } from '../sim-cluster.ts'
import type { Timeline } from './timeline.ts'

const logsOf = ({ archives }: Node) => (archives as unknown as { readonly logs: LocalLogs }).logs

export class Claims {
  private readonly cluster: SimCluster
  private readonly timeline: Timeline
  /** The term in which each replica was last queried as a deposed leader. */
  private readonly queried = new WeakMap<Replica, number>()

  /** The nodes that have found nothing after a position, by group and index. Null if one has found another history. */
  private readonly lacking = new Map<string, Set<string> | null>()

  constructor(cluster: SimCluster, timeline: Timeline) {
    this.cluster = cluster
    this.timeline = timeline
  }

  /** Call it for each new process. */
  attach(node: Node): void {
    const logs = logsOf(node)
    const read = logs.read.bind(logs)
    logs.read = (...args) => {
      const reading = read(...args)
      reading.then(
        excerpts => {
          for (const excerpt of excerpts) this.checkExcerpt(node, excerpt, args[0].length)
        },
        () => {},
      )
      return reading
    }
    const { archives } = node
    const merge = archives.read.bind(archives)
    archives.read = request => {
      const merging = merge(request)
      merging.then(
        bytes => {
          for (const excerpt of this.lacking.size === 0 ? [] : decodeExcerpts(bytes))
            if (excerpt.state === 'lost') this.checkLoss(node, excerpt, request.positions.length)
        },
        () => {},
      )
      return merging
    }
  }

  /** Call it regularly. */
  queryDeposedLeaders(): void {
    const { machines, invariants, coverage } = this.cluster
    for (const { node, clock } of machines)
      for (const replica of node?.host.all() ?? []) {
        const { group, isLeader, raft } = replica
        const { shardCount } = node!.sharding()
        if (!isLeader || shardCount === 0 || this.queried.get(replica) === raft.term) continue
        const { commit, committedTerms } = invariants!.group(groupIdOf(replica))
        if ((committedTerms[commit] ?? 0) <= raft.term) continue
        this.queried.set(replica, raft.term)
        const log = group === metaGroup ? shardCount : group
        clock.soon(0, () => {
          if (replica.isLeader) coverage.see('deposedLeaderArchived')
          const position = { index: replica.appliedIndex, term: replica.appliedTerm }
          const positions = Array.from({ length: shardCount + 1 }, () => position)
          void logsOf(node!)
            .read(positions, 0, [log])
            .catch(() => {})
        })
      }
  }

  private checkExcerpt(
    { host }: Node,
    { log, last, entries, throughMs, node, state }: ReadExcerpt,
    logCount: number,
  ): void {
    const group = this.timeline.groupOf(log, logCount)
    const position = `${group} ${last.index}`
    if (state === 'diverged') this.lacking.set(position, null)
    else if (state === 'missing' && this.lacking.get(position) !== null)
      this.lacking.set(position, (this.lacking.get(position) ?? new Set<string>()).add(node))
    const { invariants, violations } = this.cluster
    const what = `${node} gives an archive group ${group} through ${last.index}`
    const due = this.timeline.committedBefore(throughMs, log, logCount)
    if (last.index < due)
      violations.push(`${what} as complete at ${throughMs}, but ${due} was committed before`)
    // The replica may have committed more in this very event. The invariants learn and verify that only at its end.
    const replica = [...host.replicas.all()].findLast(each => groupIdOf(each) === group)
    const commit = Math.max(invariants!.group(group).commit, replica?.raft.raft.log.committed ?? 0)
    if (entries.length > 0 && last.index > commit) violations.push(`${what}, but only ${commit} is committed`)
  }

  private checkLoss({ controller }: Node, { log, last }: ReadExcerpt, logCount: number): void {
    const { violations } = this.cluster
    const { settings, shards } = controller.metadata!
    const lacking = this.lacking.get(`${this.timeline.groupOf(log, logCount)} ${last.index}`)
    // archive.ts checks the loss of parents.
    if (lacking === null || logCount !== settings.shardCount + 1) return
    const members = membersOf(shards.get(log === settings.shardCount ? metaGroup : log)!)
    const other = members.find(({ node }) => lacking?.has(node) !== true)
    if (other !== undefined)
      violations.push(`log ${log} is called lost after ${last.index}, but ${other.node} may have its entries`)
  }
}
