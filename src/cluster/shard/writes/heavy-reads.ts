/**
 * Finds the transactions that read a lot. Their arguments do not show that (commands/shared/work.ts): HGETALL may return one field or
 * 100,000. As an entry of commands, such a read would hold the main thread of every replica.
 *
 * The reads are tried on the current rows, and their replies are discarded. The result decides only where a transaction runs.
 */

import type { CommandTable } from '../../../core/commands/command.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import type { StateMachine } from '../../../core/commands/machine/machine.ts'
import { BriefRun, Outlasted, SupervisedRows } from '../../../core/commands/scripts/supervision.ts'
import { mayShareSeries, runsAtLeader } from '../jobs/computed-series.ts'
import type { Write } from './proposal.ts'

/** `machine` is null while its rows cannot be read. A transaction that may read a lot then counts as one that does. */
export function hasHeavyReads(write: Write, table: CommandTable, machine: StateMachine | null): boolean {
  let reads: Operation[] | null = null
  for (const operation of write.operations) {
    const command = table.get(operation.command)
    if (command?.access !== 'read' || command.redis?.flags?.includes('fast') === true) continue
    reads ??= []
    reads.push(operation)
  }
  if (reads === null || runsAtLeader(write, table) || !mayShareSeries(write, table)) return false
  return machine === null || outlasts(reads, write, table, machine)
}

function outlasts(
  reads: readonly Operation[],
  { database }: Write,
  table: CommandTable,
  machine: StateMachine,
): boolean {
  const options = { wallNowMs: null, database, meter: new SupervisedRows(new BriefRun()) }
  try {
    for (const { command, args } of reads) machine.read(table.get(command)!, args, options)
    return false
  } catch (error) {
    if (error instanceof Outlasted) return true
    throw error
  }
}
