import { RoundhouseError } from '../../../base/errors.ts'
import { callPeer } from '../peer-methods.ts'
import { requireAddress, requireJoined } from '../require.ts'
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
  { nodeId, peers, metadata, addressOf, isDown }: NodeContext,
  own: SlowLog,
  { node, limit: wanted, sinceMs = 0, minUs = 0, sort = 'time' }: SlowCallsQuery,
): Promise<SlowCalls> {
  // The newest calls of each node suffice unless durations decide. Selecting here also works for nodes of an earlier release.
  const limit = minUs > 0 || sort === 'duration' ? slowLogLimits.entriesMax : wanted
  const selected = (calls: readonly SlowCall[]) =>
    calls
      .filter(({ timeMs, durationUs }) => timeMs >= sinceMs && durationUs >= minUs)
      .sort((a, b) => (sort === 'duration' && b.durationUs - a.durationUs) || b.timeMs - a.timeMs)
      .slice(0, wanted)
  if (node === nodeId) return { calls: selected(own.list(limit)), missing: [] }
  const members = requireJoined(metadata()).nodes.filter(({ state }) => state !== 'left')
  const known = members.map(each => each.nodeId)
  if (node !== undefined && !known.includes(node))
    throw new RoundhouseError('UNKNOWN_NODE', { node, known: known.join(', ') })
  const nodes = node === undefined ? known : [node]
  const read = async (from: string): Promise<readonly SlowCall[] | null> => {
    if (from === nodeId) return own.list(limit)
    if (isDown(from)) return null
    return callPeer(peers, requireAddress(from, addressOf(from)), 'slow-log', { limit }, requestTimeoutMs)
  }
  const logs = await Promise.all(nodes.map(each => read(each).catch(() => null)))
  return {
    calls: selected(logs.flatMap(log => log ?? [])),
    missing: nodes.filter((_, i) => logs[i] === null),
  }
}
