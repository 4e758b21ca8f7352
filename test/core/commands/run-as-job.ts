import type { Reply } from '../../../src/core/commands/command.ts'
import { runJob } from '../../../src/core/commands/effects/runner.ts'
import type { Operation } from '../../../src/core/commands/machine/envelope.ts'
import { decodeResult } from '../../../src/core/commands/shared/entry-result.ts'
import { commands } from '../../../src/core/commands/table.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'

const nowMs = 1_700_000_000_000

/** Runs a write as its leader does, and returns the replies without applying the effects. */
export function runAsJob(
  rows: RowStore,
  operations: readonly Operation[],
  level: number,
  revision: number,
): readonly Reply[] {
  const job = {
    operations,
    level,
    revision,
    term: 1,
    database: 0,
    nowMs,
    logClockMs: nowMs,
    isIndependent: false,
    isOutOfSpace: false,
  }
  const result = decodeResult(runJob(rows, commands, job, { check() {}, reserve() {} }).result)
  if (result.kind === 'rejected') throw result.error
  return result.replies
}
