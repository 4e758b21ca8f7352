/** Mutations of the code that undoes a failed command, and of the caches that a snapshot invalidates. */
import type { Mutation } from './mutations.ts'

const machine = 'src/core/commands/machine/machine.ts'
const overlay = 'src/core/keyspace/rows/overlay.ts'

export const rollbackMutations: readonly Mutation[] = [
  {
    name: 'failed-command-stays-in-exec',
    reason: 'A command that fails inside MULTI keeps what it wrote before it failed.',
    file: 'src/core/commands/machine/operations.ts',
    find: 'this.rows.rollBack(savepoint)',
    replace: '',
    needsTransactions: true,
  },
  {
    name: 'failed-command-stays-in-piece',
    reason: 'A command that fails in a transaction across shards keeps what it wrote before it failed.',
    file: 'src/core/commands/transactions/piece.ts',
    find: 'this.rows.rollBack(savepoint)',
    replace: '',
    needsTransactions: true,
  },
  {
    name: 'failed-command-stays-in-script',
    reason: 'A command that fails under redis.pcall keeps what it wrote before it failed.',
    file: 'src/core/commands/machine/inner-calls.ts',
    find: 'if (savepoint !== null) rows.rollBack(savepoint)',
    replace: '',
    needsTransactions: true,
  },
  {
    name: 'rollback-keeps-overwrites',
    reason:
      'A rollback drops new rows, but keeps changes to the rows of earlier commands in the transaction.',
    file: overlay,
    find: 'this.undo?.push({ at, value: this.values[at]! })',
    replace: '',
    needsTransactions: true,
  },
  {
    name: 'install-keeps-next-expiry',
    reason: 'A replica plans its sweeps by the rows that a snapshot has replaced.',
    file: machine,
    find: 'this.knownExpiry = undefined\n    this.keyspace.flushes',
    replace: 'this.keyspace.flushes',
  },
  {
    name: 'install-keeps-gaps',
    reason: 'A sweep skips the rows that a snapshot has put into a range that was empty.',
    file: machine,
    find: 'this.rows.forgetGaps()',
    replace: '',
  },
  {
    name: 'second-database-unmarked',
    reason: 'Only the first database that a shard writes is swept.',
    file: machine,
    find: 'database !== this.usedDatabase',
    replace: 'this.usedDatabase === 0',
  },
]
