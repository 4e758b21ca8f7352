/**
 * Keeps the concurrent reads of one client stream in order on each shard. A read can be served after its successors: it
 * may wait for a lock or an expiry, be sent again, or need several rounds because it spans shards.
 *
 * Invariant: a result is returned only after those of the read's predecessors, and only if it is from the same revision
 * of the shard or a later one. Otherwise the read is repeated. A stream therefore never sees a shard go back in time.
 */
import type { Ticket } from './call-order.ts'
import type { CallOutcome } from './call-outcome.ts'

/** `revisionOf` returns the revision that a result has seen in the shard of `tickets[i]`. The caller leaves the tickets. */
export async function readInOrder<Result>(
  tickets: readonly Ticket[],
  read: () => Promise<CallOutcome<Result>>,
  revisionOf: (result: Result, i: number) => number | null,
): Promise<CallOutcome<Result>> {
  for (;;) {
    const outcome = await read()
    // Such a failure reveals nothing about the data. A rejection such as WRONG_TYPE does, but it carries no revision.
    if (outcome.status === 'notSent' || outcome.status === 'unknown') return outcome
    for (const ticket of tickets) {
      const held = ticket.hold()
      if (held !== null) await held
    }
    const revisions = tickets.map((_, i) =>
      outcome.status === 'applied' ? revisionOf(outcome.result, i) : null,
    )
    if (tickets.every((ticket, i) => ticket.isInOrder(revisions[i]!))) {
      for (const [i, ticket] of tickets.entries()) ticket.noteRead(revisions[i]!)
      return outcome
    }
    for (const ticket of tickets) ticket.repeat()
  }
}
