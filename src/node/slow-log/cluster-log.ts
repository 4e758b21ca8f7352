import { RoundhouseError } from '../../errors.ts'
import { callPeer } from '../peer-methods.ts'
import { requireAddress, requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { SlowCall, SlowCalls, SlowCallsQuery } from './ports.ts'
import type { SlowLog } from './slow-log.ts'

/** The log is read when nodes are in trouble, and one of them must not hold up the others' entries for long. */
const requestTimeoutMs = 2_000

/** Merges the slow logs of the nodes. Throws UNKNOWN_NODE. */
export async function readSlowCalls(
  { nodeId, peers, metadata, addressOf, isDown }: NodeContext,
  own: SlowLog,
  { node, limit }: SlowCallsQuery,
): Promise<SlowCalls> {
  if (node === nodeId) return { calls: own.list(limit), missing: [] }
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
  const calls = logs.flatMap(log => log ?? []).sort((a, b) => b.timeMs - a.timeMs)
  return { calls: calls.slice(0, limit), missing: nodes.filter((_, i) => logs[i] === null) }
}
