import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { withoutWorkLimits } from '../../keyspace/limits.ts'
import type { Overlay, RowMeter } from '../../keyspace/rows/overlay.ts'
import { type Command, isFreeing, type Reply } from '../command.ts'
import { Budget } from '../scripts/engine.ts'
import type { SubscriberCounts } from '../scripts/receivers.ts'
import { SupervisedRows, type Supervisor } from '../scripts/supervision.ts'
import type { KeyEvents } from './key-events.ts'

/** Ends an entry or a read with this one reply. The entry changes nothing and is not stored in its session. */
export class Withdrawal {
  readonly reply: Reply

  constructor(reply: Reply) {
    this.reply = reply
  }
}

/** Lets a script run commands as part of the current entry or read. */
export class InnerCalls {
  private readonly rows: Overlay
  private readonly events: KeyEvents
  /** Shared by all scripts of the entry or read. It is null until the first one runs. */
  budget: Budget | null = null
  /** These serve only a run at the leader, which resets them (effects/runner.ts). */
  mayStoreScripts = true
  hasAddedData = false
  isDatabaseFull = false
  subscribers: SubscriberCounts | undefined = undefined

  constructor(rows: Overlay, events: KeyEvents) {
    this.rows = rows
    this.events = events
  }

  /** Replaces the limits on the work of the current job or read with a supervisor. */
  supervise({ keys }: Keyspace, supervisor: Supervisor): void {
    keys.limits = withoutWorkLimits(keys.limits)
    this.rows.meter = new SupervisedRows(supervisor)
    keys.meter = this.rows.meter
    this.budget = new Budget(supervisor)
  }

  /** A command that throws changes nothing. `args` have been prepared. A `meter` replaces that of the rows. */
  run(keyspace: Keyspace, command: Command, args: readonly Bytes[], meter: RowMeter | null): Reply {
    const { rows, events } = this
    const savepoint = command.access === 'write' ? rows.savepoint() : null
    const outer = rows.meter
    rows.meter = meter ?? outer
    try {
      const reply = command.run(keyspace, args)
      if (savepoint === null) return reply
      events.applied(command, args)
      this.hasAddedData ||= !isFreeing(command, args)
      return reply
    } catch (error) {
      if (savepoint !== null) rows.rollBack(savepoint)
      events.discard()
      throw error
    } finally {
      if (savepoint !== null) rows.release(savepoint)
      rows.meter = outer
    }
  }
}
