/** The workload of transactions across shards, and what must hold when it has ended. */
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { deadlineOf, outcomesIn, preparedIn } from '../../../src/core/keyspace/transactions/rows.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import type { Client } from '../client.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { BankBackups } from './backups.ts'
import { Bank } from './bank.ts'
import { Calls, oneOf } from './calls.ts'
import type { CoordinatorFaults } from './coordinators.ts'
import { ListAppend } from './list-append.ts'
import { MultiKey } from './multi-key.ts'
import { Raffle } from './raffle.ts'

/** Short limits let deadlines pass while coordinators are still at work. Safety must not depend on their order. */
export const timeLimits = {
  usual: {},
  'early resolver': { attemptMs: 2_500, abandonedMs: 500, forgetMs: 500 },
  'early deadline': { attemptMs: 600, abandonedMs: 1_200, forgetMs: 200 },
}

/** The time that a healed cluster gets beyond its own limits, because its processes may still be slow. */
const slackMs = 10_000
const pollMs = 500

/**
 * This share of the calls goes to another database, which has a single shard. Its keys have the same names as those of database
 * 0, so a lock, a guard or a write that ignores the database breaks the checks of both.
 */
const otherDatabaseShare = 0.15

interface Workload {
  act(client: Client): Promise<void>
  finish(client: Client): Promise<void>
}

export class Transactions {
  private readonly calls: Calls
  private readonly backups: BankBackups
  private readonly inDatabase0: readonly Workload[]
  private readonly inOtherDatabase: readonly Workload[]
  /** A run concentrates on some workloads, so that their transactions meet. */
  private readonly mix: readonly Workload[]

  constructor(cluster: SimCluster, coordinators: CoordinatorFaults, violated: (text: string) => void) {
    const { random } = cluster.world
    this.calls = new Calls(cluster, coordinators, 0, violated)
    const [lists, bank, multiKey, raffle] = workloadsOf(this.calls)
    this.inDatabase0 = [lists, bank, multiKey, raffle]
    // Other workloads use the databases below 3.
    this.inOtherDatabase = workloadsOf(new Calls(cluster, coordinators, 3 + random.below(4), violated))
    this.backups = new BankBackups(this.calls, bank)
    const all = [lists, lists, bank, multiKey, multiKey]
    this.mix = [...all, ...Array(4).fill(oneOf(random, all)), raffle]
  }

  act(client: Client): Promise<void> {
    const draw = client.random.next()
    if (draw < 0.02) return this.backups.act(client)
    return oneOf(client.random, draw > 1 - otherDatabaseShare ? this.inOtherDatabase : this.mix).act(client)
  }

  /** Call it when all faults have healed and the clients have stopped. */
  async finish(client: Client): Promise<void> {
    const { abandonedMs, attemptMs, forgetMs } = transactionLimits
    await this.awaitNone('prepared piece', abandonedMs)
    for (const each of [this.backups, ...this.inDatabase0, ...this.inOtherDatabase]) await each.finish(client)
    await this.awaitNone('outcome', attemptMs + 2 * forgetMs)
  }

  private async awaitNone(description: 'prepared piece' | 'outcome', withinMs: number): Promise<void> {
    const { world } = this.calls.cluster
    const untilMs = world.nowMs + withinMs + slackMs
    // A deadline that was set by a clock far ahead keeps its outcome until that time comes.
    const latestDeadlineMs = world.wallMs + transactionLimits.attemptMs + slackMs / 4
    for (;;) {
      const holder = this.holderOf(description, latestDeadlineMs)
      if (holder === null) return
      if (world.nowMs > untilMs)
        return this.calls.violated(`${holder} still has a transaction's ${description} at the end`)
      await this.calls.pause(pollMs)
    }
  }

  private holderOf(description: 'prepared piece' | 'outcome', latestDeadlineMs: number): string | null {
    for (const machine of this.calls.cluster.machines)
      for (const { group, state, isLeader } of machine.node?.host.all() ?? []) {
        if (group === metaGroup || !isLeader) continue
        const ids = machine.inspect(() => [
          ...(description === 'outcome' ? outcomesIn(state) : preparedIn(state)),
        ])
        if (ids.some(([id]) => description !== 'outcome' || deadlineOf(id) <= latestDeadlineMs))
          return `shard ${group} on ${machine.nodeId}`
      }
    return null
  }
}

const workloadsOf = (calls: Calls) =>
  [new ListAppend(calls), new Bank(calls), new MultiKey(calls), new Raffle(calls)] as const
