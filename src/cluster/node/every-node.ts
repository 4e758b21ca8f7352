import { callNode, callPeer, type PeerMethod, type PeerRequest, type PeerResponse } from './peer-methods.ts'
import { presentIds, requireJoined } from './require.ts'
import type { NodeContext, OtherNodes } from './routing/context.ts'

/**
 * Sends a request to several nodes at once, by default to all, which needs no quorum. `own` is this node's response. A node is
 * missing if it is down, late, or of a release without the method.
 */
export async function queryNodes<Name extends PeerMethod>(
  context: NodeContext,
  method: Name,
  request: PeerRequest<Name>,
  timeoutMs: number,
  own: PeerResponse<Name> | Promise<PeerResponse<Name>>,
  nodes = presentIds(requireJoined(context.metadata())),
): Promise<{ responses: Map<string, PeerResponse<Name>>; missing: string[] }> {
  const read = async (from: string): Promise<PeerResponse<Name> | null> => {
    if (from === context.nodeId) return own
    return context.isDown(from) ? null : callNode(context, from, method, request, timeoutMs)
  }
  const all = await Promise.all(nodes.map(each => read(each).catch(() => null)))
  const responses = new Map(all.flatMap((each, i) => (each === null ? [] : [[nodes[i]!, each] as const])))
  return { responses, missing: nodes.filter(each => !responses.has(each)).sort() }
}

/** Calls all other nodes that are not down. The response of one that fails is null. */
export function callOthers<Name extends PeerMethod>(
  { peers, others }: OtherNodes,
  method: Name,
  request: PeerRequest<Name>,
  timeoutMs: number,
): Promise<(PeerResponse<Name> | null)[]> {
  return Promise.all(
    others().map(address => callPeer(peers, address, method, request, timeoutMs).catch(() => null)),
  )
}
