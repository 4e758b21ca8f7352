/** Runs calls of one connection as one transaction across shards, in which each succeeds or fails by itself, as in EXEC. */
import type { SequenceNumber } from '../../../base/api/sessions.ts'
import { hasCode } from '../../../base/errors.ts'
import { replyAt } from '../../../core/commands/server/atomic.ts'
import { exec, rejectionIn } from '../../../core/commands/server/exec.ts'
import { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { isWriting } from '../../../core/commands/transactions/piece.ts'
import { type BatchReport, type CallResult, execute, newBatchReport, type OrderHost } from '../ports.ts'
import { failureOf } from '../routing/call-outcome.ts'
import { Trace } from '../slow-log/trace.ts'
import type { Member } from './member.ts'

/** A member of a total order that is known to be valid. */
export type BatchedCall = Member & { readonly parsed: ResolvedCall }

/** Only `ended` can have applied anything. */
export type BatchOutcome =
  | { readonly kind: 'ended'; readonly outcomes: readonly (CallResult | Error)[] }
  | Unapplied

type Unapplied =
  | { readonly kind: 'unavailable'; readonly shards: ReadonlySet<number> }
  | { readonly kind: 'timed out' }
  /** For example by a limit or a full cache, which may concern only some of the calls. */
  | { readonly kind: 'rejected'; readonly oversized: ReadonlySet<number> }

/** The keys of the calls must be in several shards. Never rejects. */
export async function runBatch(
  host: OrderHost,
  takeSequence: () => SequenceNumber | null,
  calls: readonly BatchedCall[],
): Promise<BatchOutcome> {
  const writer = calls.find(({ parsed }) => parsed.statements.some(({ command }) => isWriting(command)))
  // A session stores rejections too, so the calls keep their own sequences for a later run.
  const sequence = writer === undefined ? null : takeSequence()
  const report = newBatchReport({ isStepwise: true, mayBeMerged: true, steps: stepsOf(calls) })
  const trace = new Trace()
  // The signal of a read also aborts when its reply is no longer wanted, which must not drop a write.
  const { isStationary = false, isNoTouch = false, timeoutMs, signal } = (writer ?? calls[0]!).call
  // Only calls with scripts have it, and they all come from one user.
  const access = calls.findLast(({ call }) => call.access !== undefined)?.call.access
  const onRead = calls.findLast(({ call }) => call.onRead !== undefined)?.call.onRead
  const statements = calls.flatMap(({ parsed }) => parsed.statements)
  const key = [statements[0]!.keys[0]!]
  try {
    const { reply } = await execute(host, {
      command: exec.name,
      args: key,
      parsed: new ResolvedCall(exec, key, key, statements),
      session: sequence && {
        id: sequence.id,
        sequence: sequence.sequence,
        ackedBelow: sequence.ackedBelow(),
      },
      isSessionOwn: true,
      isStationary,
      isNoTouch,
      read: 'linearizable',
      forward: true,
      hops: 0,
      shard: null,
      timeoutMs,
      trace,
      batch: report,
      onRead,
      signal,
      access,
    })
    return { kind: 'ended', outcomes: resultsOf(calls, reply) }
  } catch (thrown) {
    const error = thrown as Error
    return (
      unappliedOf(error, report, writer !== undefined) ?? { kind: 'ended', outcomes: calls.map(() => error) }
    )
  } finally {
    sequence?.settle()
    shareTrace(trace, calls)
  }
}

/** Returns why a failed batch has applied nothing, or null if it may have. */
export function unappliedOf(error: Error, report: BatchReport, mayWrite: boolean): Unapplied | null {
  const mayBeApplied = mayWrite && (report.mayBeApplied ?? failureOf(error).status === 'unknown')
  // Running the calls again could apply a write twice, or let a read see the writes behind it.
  if (mayBeApplied || !hasCode(error)) return null
  if (report.unavailable.size > 0) return { kind: 'unavailable', shards: report.unavailable }
  const isLate = error.kind === 'outcome_unknown' || hasCode(error, 'NOT_READY', 'STALLED')
  return isLate ? { kind: 'timed out' } : { kind: 'rejected', oversized: report.oversized }
}

/** The commands of a MULTI are one step, which is numbered after the first of them. */
function stepsOf(calls: readonly BatchedCall[]): number[] | undefined {
  if (calls.every(({ parsed }) => parsed.command !== exec)) return undefined
  const steps: number[] = []
  for (const { parsed } of calls) {
    const step = steps.length
    for (const _ of parsed.statements) steps.push(step)
  }
  return steps
}

/** A participant applies its piece after the reply, so no revision is known. */
function resultsOf(calls: readonly BatchedCall[], all: CallResult['reply']): (CallResult | Error)[] {
  let next = 0
  return calls.map(({ parsed }) => {
    const first = next
    next += parsed.statements.length
    if (parsed.command === exec && all.kind === 'list')
      return { reply: { kind: 'list', items: all.items.slice(first, next) }, revision: 0, lagMs: 0 }
    const reply = replyAt(all, first)
    return rejectionIn(reply) ?? { reply, revision: 0, lagMs: 0 }
  })
}

/** Each call has had the same waits as the batch, and bears an equal part of its cost. */
function shareTrace(trace: Trace, calls: readonly BatchedCall[]): void {
  const stages = { spans: trace.spans }
  const delayingUs = trace.delayingUs / calls.length
  const asideUs = trace.takeCostUs() / calls.length - delayingUs
  for (const { call } of calls) {
    if (stages.spans.length > 0) call.trace?.addStages(stages)
    call.trace?.charge(delayingUs)
    call.trace?.charge(asideUs, true)
  }
}
