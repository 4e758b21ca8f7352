/**
 * Keeps the concurrent reads of one client stream in order on each shard. A read can be served after its successors: it
 * may wait for a lock or an expiry, be sent again, or need several rounds because it spans shards.
 *
 * Invariant: a result is returned only after those of the read's predecessors, and only if it is from the same revision
 * of the shard or a later one. Otherwise the read is repeated. A stream therefore never sees a shard go back in time.
 */
import type { Turn } from './call-order.ts'
import { isRejectedEarly, isUnknown } from './failed-calls.ts'

/** `revisionOf` returns the revision that a result has seen in the shard of `turns[i]`. The caller leaves the turns. */
export async function readInOrder<Result>(
  turns: readonly Turn[],
  read: () => Promise<Result>,
  revisionOf: (result: Result, i: number) => number | null,
): Promise<Result> {
  for (;;) {
    let outcome: Result | Error
    try {
      outcome = await read()
    } catch (error) {
      // Such a failure reveals nothing about the data. An error such as WRONG_TYPE does, but it carries no revision.
      if (!(error instanceof Error) || isRejectedEarly(error) || isUnknown(error)) throw error
      outcome = error
    }
    for (const turn of turns) {
      const held = turn.hold()
      if (held !== null) await held
    }
    const revisions = turns.map((_, i) => (outcome instanceof Error ? null : revisionOf(outcome, i)))
    if (turns.every((turn, i) => turn.isInOrder(revisions[i]!))) {
      for (const [i, turn] of turns.entries()) turn.noteRead(revisions[i]!)
      if (outcome instanceof Error) throw outcome
      return outcome
    }
    for (const turn of turns) turn.repeat()
  }
}
