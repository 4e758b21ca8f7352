import { queryNodes } from '../every-node.ts'
import { presentIds, requireJoined, requireNode } from '../require.ts'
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
  const calls = own.list(limit)
  if (node === context.nodeId) return { calls: selected(calls), missing: [] }
  if (node !== undefined) requireNode(node, presentIds(requireJoined(context.metadata())))
  const nodes = node === undefined ? undefined : [node]
  const { responses, missing } = await queryNodes(
    context,
    'slow-log',
    { limit },
    requestTimeoutMs,
    calls,
    nodes,
  )
  return { calls: selected([...responses.values()].flat()), missing }
}
