/** A node that runs scripts across shards on pure state machines, and counts its round trips to their leaders. */

import { RoundhouseError } from '../../../../src/base/errors.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { Call } from '../../../../src/cluster/node/ports.ts'
import { applied, failureOf } from '../../../../src/cluster/node/routing/call-outcome.ts'
import type { Part } from '../../../../src/cluster/node/routing/located-call.ts'
import type { ShardCalls } from '../../../../src/cluster/node/routing/shard-calls.ts'
import type { TransactionOptions } from '../../../../src/cluster/node/transactions/steps.ts'
import { type Interaction, Transactions } from '../../../../src/cluster/node/transactions/transactions.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { readPiece } from '../../../../src/core/commands/transactions/commands.ts'
import { decodeRead } from '../../../../src/core/commands/transactions/messages.ts'
import { ScriptedNode } from '../../../core/commands/scripts/harness.ts'
import { fixedSharding } from '../../../support/fixed-sharding.ts'

export class CoordinatingNode extends ScriptedNode {
  /** The rounds of concurrent reads at leaders, and the commands in them. */
  readRounds = 0
  readOperations = 0
  pauses = 0
  nowMs = 0
  unavailable: number | null = null
  /** Called when a round of requests has been served, and in each pause. */
  onWait = () => {}
  readonly transactions: Transactions
  private round: { readonly isRead: boolean; readonly serve: () => void }[] = []

  constructor(shardCount: number, isLocal: (shard: number) => boolean) {
    super(shardCount)
    const replicaOf = (group: number) => {
      const { rows: state, machine } = this.shards[group]!
      const { revision, logClockMs, locks } = machine
      return isLocal(group) ? { group, state, isFresh: true, revision, logClockMs, locks } : null
    }
    // Only pauses end. Timeouts never fire.
    const after = (ms: number, run: () => void) => {
      if (ms <= 100)
        setImmediate(() => {
          this.pauses++
          this.onWait()
          run()
        })
      return () => {}
    }
    const options = {
      commands,
      clock: { now: () => this.nowMs, wall: () => this.shards[0]!.nowMs, after },
      random: new Prng(1),
      host: {
        group: (shard: number) => replicaOf(shard) ?? undefined,
        readable: replicaOf,
        delays: { shortestWaitMs: 0 },
      },
      sharding: fixedSharding(shardCount),
      nodeId: 'coordinator',
      candidates: () => [],
      peers: { onRefused: () => {} },
      metadata: () => ({ level: this.level, nodes: [] }),
      timeoutMsMax: 5_000,
    }
    const calls = {
      call: (part, call) => this.send(part, call).then(applied, failureOf),
      isPartitioned: _ => false,
      busy: { has: _ => false },
      gate: {},
    } as ShardCalls
    this.transactions = new Transactions(options as unknown as TransactionOptions, calls)
  }

  get conflicts(): number {
    return this.transactions.coordinator.counters.conflicts
  }

  /** Also waits for FINISH, because no gate makes the next call wait for its locks. */
  protected override async interact(interaction: Interaction) {
    try {
      return await this.transactions.interact(interaction)
    } finally {
      do await new Promise(setImmediate)
      while (this.round.length > 0)
    }
  }

  private async send({ shard, command, args }: Part, call: Call) {
    if (this.round.length === 0) setImmediate(() => this.serveRound())
    await new Promise<void>(serve => this.round.push({ isRead: command.access === 'read', serve }))
    if (shard === this.unavailable) throw new RoundhouseError('NO_LEADER', { shard })
    if (command === readPiece) this.readOperations += decodeRead(args).piece.operations.length
    const reply = this.runOn(this.shards[shard]!, command, call)
    return { reply, revision: this.shards[shard]!.machine.revision, lagMs: 0 }
  }

  private serveRound(): void {
    const round = this.round.splice(0)
    if (round.some(({ isRead }) => isRead)) this.readRounds++
    for (const { serve } of round) serve()
    queueMicrotask(() => this.onWait())
  }
}
