import { RoundhouseError } from '../../../base/errors.ts'
import { memberIds, queryNodes } from '../every-node.ts'
import type { NodeContext } from '../routing/context.ts'
import type { SlowCall, SlowCalls, SlowCallsQuery } from './ports.ts'
import { type SlowLog, slowLogLimits } from './slow-log.ts'

/**
 * The log is read when nodes are in trouble, and one of them must not hold up the others' entries for long.
 * A client tries another node after 2 s, so this must be less.
 */
const requestTimeoutMs = 1_000

/** Merges the slow logs of the nodes. Throws UNKNOWN_NODE. */
export async function readSlowCalls(
  context: NodeContext,
  own: SlowLog,
  { node, limit: wanted, sinceMs = 0, minUs = 0, sort = 'time' }: SlowCallsQuery,
): Promise<SlowCalls> {
  // The newest calls of each node suffice unless durations decide.
  const limit = minUs > 0 || sort === 'duration' ? slowLogLimits.entriesMax : wanted
  const selected = (calls: readonly SlowCall[]) =>
    calls
      .filter(({ timeMs, durationUs }) => timeMs >= sinceMs && durationUs >= minUs)
      .sort((a, b) => (sort === 'duration' && b.durationUs - a.durationUs) || b.timeMs - a.timeMs)
      .slice(0, wanted)
  if (node === context.nodeId) return { calls: selected(own.list(limit)), missing: [] }
  const known = memberIds(context)
  if (node !== undefined && !known.includes(node))
    throw new RoundhouseError('UNKNOWN_NODE', { node, known: known.join(', ') })
  const query = { method: 'slow-log', request: { limit }, timeoutMs: requestTimeoutMs } as const
  const { responses, missing } = await queryNodes(
    context,
    node === undefined ? known : [node],
    query,
    own.list(limit),
  )
  return { calls: selected(responses.flat()), missing }
}
