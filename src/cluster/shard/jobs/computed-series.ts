/** Which writes the leader runs by itself, and the effects of those that it has run together. */

import { featureLevels } from '../../../base/feature-levels.ts'
import { emptyBytes } from '../../../base/lib/bytes.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import type { ComputedWrite, ComputedWrites } from '../../../core/commands/effects/entry.ts'
import type { Effects } from '../../../core/commands/effects/job.ts'
import { isLargeWrite } from '../../../core/commands/machine/large-writes.ts'
import { storedBytesMax } from '../../../core/commands/machine/operations.ts'
import { retryRequestIn } from '../../../core/commands/scripts/outcome.ts'
import { runsScript } from '../../../core/commands/scripts/run.ts'
import { decodeResult, type EntryResult, encodeResult } from '../../../core/commands/shared/entry-result.ts'
import { isHeavyWrite } from '../../../core/commands/shared/work.ts'
import type { SessionUse } from '../../../core/keyspace/sessions.ts'
import type { Write } from '../writes/proposal.ts'

/** The largest reply that a session stores for a read. It is below the size that needs the reply budget. */
export const bundledReplyBytesMax = 32 * 1024

/** Whether only the leader runs the write, and the other replicas store its effects. */
export function runsAtLeader(write: Write, table: CommandTable): boolean {
  const { operations } = write
  if (write.onComputed !== undefined && mayShareSeries(write, table)) return true
  return isUnbounded(operations, table) || (isHeavyWrite(operations, table) && mayShareSeries(write, table))
}

/** Whether the write has a script, a long command or very many arguments. Only the limits of a thread end it. */
export function isUnbounded(operations: Write['operations'], table: CommandTable): boolean {
  for (const operation of operations)
    if (runsScript(operation) || table.get(operation.command)?.work === 'unbounded') return true
  return isLargeWrite(operations)
}

/** Whether the write may be one of several in a series: it is a read, or has only scripts, guards and Redis commands on keys. */
export function mayShareSeries(
  { operations, isRead }: Pick<Write, 'operations' | 'isRead'>,
  table: CommandTable,
): boolean {
  if (isRead === true) return true
  return operations.every(operation => {
    const command = table.get(operation.command)
    const isOnKeys = command?.redis !== undefined && command.keys !== 'every-shard'
    return isOnKeys || runsScript(operation) || command?.isGuard === true
  })
}

export class ComputedSeries implements ComputedWrites {
  readonly timestampMs: number
  readonly revision: number
  readonly writes: ComputedWrite[] = []
  /** The caller and the whole result of each write. */
  readonly callers: Write[] = []
  readonly results: EntryResult[] = []
  bytes = 0
  isFreeing = true
  private hasLastingWrite = false
  /** The successors of its writes that are not in this series. */
  private readonly laterWrites = new Set<SessionUse | null>()

  constructor(timestampMs: number, revision: number) {
    this.timestampMs = timestampMs
    this.revision = revision
  }

  get nextRevision(): number {
    return this.revision + this.writes.length
  }

  /** If false, nothing that the results depend on is missing from the log, and they need only be confirmed like reads. */
  get needsEntry(): boolean {
    // A successor may change the rows before the caller has its response. A retry must then get the stored result,
    // because running again would put it after that successor.
    return this.hasLastingWrite || this.laterWrites.size > 0
  }

  add(caller: Write, effects: Effects, table: CommandTable): void {
    const session = effects.isFinal ? caller.session : null
    const result = decodeResult(effects.result)
    const bytesMax =
      caller.isRead === true
        ? bundledReplyBytesMax
        : storedBytesMax(caller.operations, table, featureLevels.effects)
    const whole = effects.result.length <= bytesMax ? effects.result : encodeResult(result, bytesMax)
    const stored = session === null ? emptyBytes : whole
    this.writes.push({ session, result: stored, changes: effects.changes })
    this.callers.push(caller)
    this.results.push(result)
    this.bytes += stored.length + effects.changes.length
    this.isFreeing &&= effects.isFreeing
    // Unless the session stores the result, a delayed copy of the call could run later and write after all.
    const mayHaveCopy = session !== null && caller.isOnlyCopy !== true
    this.hasLastingWrite ||= effects.changes.length > 0 || effects.needsClock || mayHaveCopy
    this.laterWrites.delete(caller.session)
    if (caller.successor != null) this.laterWrites.add(caller.successor)
    caller.onComputed?.(effects.result.length, isSentAgain(caller, result, effects.isFinal))
  }
}

/** Whether the caller may send the write again, with another result. The rejection of a read means that it was declined. */
function isSentAgain({ isRead }: Write, result: EntryResult, isFinal: boolean): boolean {
  if (result.kind === 'rejected') return isRead === true || !isFinal
  return !isFinal && retryRequestIn(result.replies[0]!) !== null
}
