/** The workload of transactions across shards, and what must hold when it has ended. */
import { transactionLimits } from '../../../src/keyspace/transactions/limits.ts'
import { deadlineOf, outcomesIn, preparedIn } from '../../../src/keyspace/transactions/rows.ts'
import { metaGroup } from '../../../src/metadata/metadata.ts'
import type { Client } from '../client.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { BankBackups } from './backups.ts'
import { Bank } from './bank.ts'
import { Calls } from './calls.ts'
import type { CoordinatorFaults } from './coordinators.ts'
import { ListAppend } from './list-append.ts'
import { MultiKey } from './multi-key.ts'

/** Short limits let deadlines pass while coordinators are still at work. Safety must not depend on their order. */
export const timeLimits = {
  usual: {},
  'early resolver': { attemptMs: 2_500, abandonedMs: 500, forgetMs: 500 },
  'early deadline': { attemptMs: 600, abandonedMs: 1_200, forgetMs: 200 },
}

/** The time that a healed cluster gets beyond its own limits, because its processes may still be slow. */
const slackMs = 10_000
const pollMs = 500

export class Transactions {
  private readonly calls: Calls
  private readonly lists: ListAppend
  private readonly bank: Bank
  private readonly multiKey: MultiKey
  private readonly backups: BankBackups
  /** A run concentrates on some workloads, so that their transactions meet. */
  private readonly mix: readonly { act(client: Client): Promise<void> }[]

  constructor(cluster: SimCluster, coordinators: CoordinatorFaults, violated: (text: string) => void) {
    this.calls = new Calls(cluster, coordinators, violated)
    this.lists = new ListAppend(this.calls)
    this.bank = new Bank(this.calls)
    this.multiKey = new MultiKey(this.calls)
    this.backups = new BankBackups(this.calls, this.bank)
    const all = [this.lists, this.lists, this.bank, this.multiKey, this.multiKey]
    this.mix = [...all, ...Array(4).fill(all[cluster.world.random.below(all.length)])]
  }

  act(client: Client): Promise<void> {
    const { random } = client
    return (random.next() < 0.02 ? this.backups : this.mix[random.below(this.mix.length)]!).act(client)
  }

  /** Call it when all faults have healed and the clients have stopped. */
  async finish(client: Client): Promise<void> {
    const { abandonedMs, attemptMs, forgetMs } = transactionLimits
    await this.awaitNone('prepared piece', abandonedMs)
    await this.backups.finish(client)
    await this.lists.finish(client)
    await this.bank.finish(client)
    await this.multiKey.finish(client)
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
