import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { RequestContext } from '../api.ts'
import { KafkaError } from '../errors.ts'
import { itemBytes } from '../memory-lines.ts'

export const groupResponseLimits = {
  /** No further group is read once a response has this size. */
  bytesMax: 16 * 1024 * 1024,
  /** The groups that are read at a time. */
  atOnceMax: 64,
}

/** Limits a response about many groups, each of which can have megabytes. */
export class ResponseBudget {
  bytes = 0

  /** Throws an error after which clients ask for the group again. */
  check(): void {
    if (this.bytes >= groupResponseLimits.bytesMax)
      throw new KafkaError('COORDINATOR_LOAD_IN_PROGRESS', 'the response is full')
  }

  /** How many further items may be read at once, if they are like the `count` before them. */
  nextCount(count: number): number {
    const fitting = Math.floor(
      ((groupResponseLimits.bytesMax - this.bytes) * count) / Math.max(1, this.bytes),
    )
    return Math.max(1, Math.min(count, fitting, groupResponseLimits.atOnceMax))
  }

  spend(...parts: readonly ({ readonly length: number } | null | undefined)[]): void {
    this.bytes += itemBytes
    for (const part of parts) this.bytes += part?.length ?? 0
  }
}

interface Responder<Item, Response> {
  respond(item: Item, budget: ResponseBudget): Promise<Response>
  /** Also gets the error of a full response. */
  fail(item: Item, error: unknown): Response
}

/** Responds to the groups or transactional IDs of a request in rounds. These start small, because the sizes are not known yet. */
export async function respondToEach<Item, Response>(
  items: readonly Item[],
  { options, memory }: RequestContext,
  { respond, fail }: Responder<Item, Response>,
): Promise<Response[]> {
  const budget = new ResponseBudget()
  const turns = turnBudgetOf(options.clock)
  const responses: Response[] = []
  const respondTo = async (item: Item) => {
    try {
      budget.check()
      return await respond(item, budget)
    } catch (error) {
      return fail(item, error)
    }
  }
  while (responses.length < items.length) {
    const from = responses.length
    if (from > 0 && turns.isSpent) await turns.pause('a Kafka request about many groups')
    responses.push(...(await Promise.all(items.slice(from, from + budget.nextCount(from)).map(respondTo))))
    // Only reads spend anything, so no write is repeated.
    memory.expect(budget.bytes)
  }
  return responses
}
