import { isError } from '../../../base/errors.ts'
import { type Applied, type StateMachine, sweepEnvelope } from '../../../core/commands/machine/machine.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import type { UncommittedBudget } from '../writes/proposal.ts'
import type { Writes } from '../writes/writes.ts'
import { SweepDebt } from './sweep-debt.ts'

/** The sweeps that a leader proposes: periodic ones (sweep-scheduler.ts), and those that its writes owe (sweep-debt.ts). */
export class Sweeps {
  private readonly replica: ReplicaView
  private readonly writes: Writes
  private readonly level: () => number
  private readonly debt: SweepDebt
  /** The index of the periodic sweep that is in flight, or null. */
  inFlightAt: number | null = null
  /** The result of the last periodic sweep that this replica proposed and applied. */
  last = { rows: 0, elapsedMs: 0 }

  constructor(replica: ReplicaView, machine: StateMachine, writes: Writes, level: () => number) {
    this.replica = replica
    this.writes = writes
    this.level = level
    this.debt = new SweepDebt(machine)
  }

  /** Proposes a sweep of up to `rows` rows if the replica leads and something is due. Returns whether it did. */
  propose(rows: number): boolean {
    const { replica } = this
    if (this.inFlightAt !== null || replica.rules.upkeep !== 'go' || this.backlogMs() === null) return false
    this.last = { rows: 0, elapsedMs: 0 }
    this.inFlightAt = this.proposeAt(replica.stampMs()!, rows)
    return this.inFlightAt !== null
  }

  /** Proposes the sweeps that must precede further writes, and subtracts their bytes from `budget`. */
  proposeOwed(budget: UncommittedBudget): void {
    if (this.debt.isOwed && this.replica.rules.upkeep === 'go') this.pay(budget)
  }

  private pay(budget: UncommittedBudget): void {
    const { raft } = this.replica
    this.withTime(stampMs =>
      this.debt.pay(stampMs, rows => {
        const bytesBefore = raft.uncommittedBytes
        if (budget.bytesLeft <= 0 || this.proposeAt(stampMs, rows) === null) return false
        budget.bytesLeft -= raft.uncommittedBytes - bytesBefore
        return true
      }),
    )
  }

  private proposeAt(stampMs: number, rows: number): number | null {
    return this.writes.proposeOwn(sweepEnvelope(stampMs, rows, this.level()))
  }

  /** How long the oldest row has been waiting for a sweep. Null if none is due, or if the replica does not lead. */
  backlogMs(): number | null {
    return this.withTime(stampMs => this.debt.backlogMs(stampMs))
  }

  /** Whether deleted rows wait for a sweep. A follower knows that too. Throws CORRUPT. */
  get hasGarbage(): boolean {
    return this.debt.hasGarbage
  }

  /** Runs `work`, which reads the rows that are due, if the replica leads and knows the time. */
  private withTime<Result>(work: (stampMs: number) => Result): Result | null {
    const { replica } = this
    const stampMs = replica.isLeader && replica.rules.upkeep !== 'reject' ? replica.stampMs() : null
    try {
      return stampMs === null ? null : work(stampMs)
    } catch (error) {
      if (!isError(error, 'CORRUPT')) throw error
      replica.halt(error.message)
      return null
    }
  }

  /** The replica has applied the entry at `index`. */
  applied(index: number, results: readonly Applied[]): void {
    if (this.inFlightAt === null || index < this.inFlightAt) return
    const reply = results[0]?.kind === 'replies' ? results[0].replies[0] : undefined
    this.last.rows = reply?.kind === 'count' ? Number(reply.count) : 0
    this.inFlightAt = null
  }

  /** Leadership has changed, so a sweep that was proposed in an earlier term may have been lost. */
  reset(): void {
    this.inFlightAt = null
    this.debt.reset()
  }
}
