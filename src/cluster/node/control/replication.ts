import { sleep } from '../../../base/lib/clock.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { Component } from '../part.ts'
import { callNode, type ShardProgress } from '../peer-methods.ts'
import { type OwnCalls, runCommand } from '../ports.ts'
import { requireSharding } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'

const reportMsMax = 1_000
const pollMs = { min: 2, max: 100 }

interface ShardCount {
  /** The index that followers must reach. The first report fixes it, so that later writes do not prolong the wait. */
  index: number | null
  followers: number
}

export class Replication extends Component<NodeContext & OwnCalls> {
  /**
   * Waits until, in every shard, `wanted` followers have all writes that were acknowledged before the call, or until the
   * timeout or the signal. Returns the lowest number of such followers in any shard.
   */
  async wait(wanted: number, timeoutMs: number, signal: AbortSignal): Promise<number> {
    const { clock } = this.options
    const deadline = clock.now() + timeoutMs
    const counts = Array.from(
      { length: requireSharding(this.options).shardCount },
      (): ShardCount => ({ index: null, followers: 0 }),
    )
    for (let round = 0; ; round++) {
      // The first round always gets its full time: without it there is nothing to report.
      const leftMs = round === 0 ? reportMsMax : Math.max(pollMs.max, deadline - clock.now())
      await this.poll(
        counts,
        round === 0 ? Number.POSITIVE_INFINITY : wanted,
        Math.min(reportMsMax, Math.ceil(leftMs)),
      )
      const followers = Math.min(...counts.map(each => each.followers))
      if (followers >= wanted || clock.now() >= deadline) return followers
      await sleep(clock, Math.min(pollMs.max, pollMs.min * 2 ** round, deadline - clock.now()))
      if (signal.aborted) return followers
    }
  }

  /** Queries the leaders of the shards that have fewer than `wanted` followers so far. */
  private async poll(counts: readonly ShardCount[], wanted: number, timeoutMs: number): Promise<void> {
    const { nodeId, leaderOf } = this.options
    const byLeader = groupBy(counts.keys(), shard =>
      counts[shard]!.followers < wanted ? leaderOf(shard) : null,
    )
    const query = async ([leader, shards]: [string | null, number[]]) => {
      if (leader === null) return
      try {
        const reporting =
          leader === nodeId
            ? this.report(shards, timeoutMs)
            : callNode(this.options, leader, 'replication', { shards }, timeoutMs)
        for (const { shard, index, matches } of await reporting) {
          const count = counts[shard]!
          const target = count.index ?? index
          count.index = target
          count.followers = Math.max(count.followers, matches.filter(match => match >= target).length)
        }
      } catch {
        // A leader that cannot be reached confirms nothing.
      }
    }
    await Promise.all([...byLeader].map(query))
  }

  /** Reports on those of the shards that this node leads. */
  async report(
    shards: readonly number[],
    timeoutMs: number = reportMsMax,
  ): Promise<readonly ShardProgress[]> {
    const { host, sharding } = this.options
    const reports = await Promise.allSettled(
      shards.map(async (shard): Promise<ShardProgress[]> => {
        const replica = host.group(shard)
        if (replica?.isLeader !== true) return []
        // A linearizable read proves that this replica still leads and has applied every acknowledged write.
        const changes = { timeoutMs, shard, shardEpoch: sharding().shardEpoch, forward: false, hops: 1 }
        await runCommand(this.options, 'DBSIZE', [], changes)
        const matches = replica.configuration.members
          // A follower that has gone silent does not count, even if it had everything.
          .filter(({ replica: id }) => id !== replica.id && replica.isCaughtUp(id, Number.POSITIVE_INFINITY))
          .map(({ replica: id }) => replica.raft.progressOf(id)!.match)
        return [{ shard, index: replica.appliedIndex, matches }]
      }),
    )
    return reports.flatMap(report => (report.status === 'fulfilled' ? report.value : []))
  }
}
