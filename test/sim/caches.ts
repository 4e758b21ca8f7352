/** What a state machine keeps in memory must follow from its rows, above all after a snapshot has replaced them. */

import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { commands } from '../../src/core/commands/table.ts'
import { databaseMax, databasePrefix, usedDatabases } from '../../src/core/keyspace/rows/database-rows.ts'

const machineOf = (replica: Replica) => (replica as unknown as { readonly machine: StateMachine }).machine

const factsOf = (machine: StateMachine) =>
  JSON.stringify({
    revision: machine.revision,
    logClockMs: machine.logClockMs,
    locks: machine.locks.size,
    nextExpiry: machine.nextExpiry(),
  })

export class Caches {
  private readonly violated: (text: string) => void
  /** The databases that each replica had marked as used when it was last checked. */
  private readonly databases = new WeakMap<Replica, readonly number[]>()

  constructor(violated: (text: string) => void) {
    this.violated = violated
  }

  /** Call it regularly. `peek` runs a read of rows without triggering the faults of the disk. */
  watch(replica: Replica, peek: (read: () => void) => void): void {
    if (replica.halted !== null || replica.isInstalling || replica.isPartial) return
    const machine = machineOf(replica)
    if (!this.databases.has(replica)) {
      const reload = machine.reload.bind(machine)
      machine.reload = () => {
        reload()
        peek(() => this.check(replica))
      }
    }
    peek(() => {
      // This fills the caches that only a leader would otherwise have.
      machine.nextExpiry()
      this.noteDatabases(replica)
    })
  }

  /** The replica's rows must be complete, as they are for a checkpoint. */
  check(replica: Replica): void {
    const { id, state } = replica
    const [cached, fresh] = [factsOf(machineOf(replica)), factsOf(new StateMachine(state, commands))]
    if (cached !== fresh) this.violated(`replica ${id} has cached ${cached}, but its rows imply ${fresh}`)
    const used = this.noteDatabases(replica)
    for (let database = 1; database <= databaseMax; database++) {
      const [row] = state.range(databasePrefix(database), databasePrefix(database + 1))
      if (row !== undefined && !used.includes(database))
        this.violated(`replica ${id} has rows in database ${database}, which no sweep will visit`)
    }
  }

  /** The state machine relies on a mark being permanent, also across snapshots. */
  private noteDatabases(replica: Replica): readonly number[] {
    const used = usedDatabases(replica.state)
    const lost = this.databases.get(replica)?.find(database => !used.includes(database))
    if (lost !== undefined) this.violated(`replica ${replica.id} has lost the mark of database ${lost}`)
    this.databases.set(replica, used)
    return used
  }
}
