import { callNode, type PeerMethod, type PeerRequest, type PeerResponse } from './peer-methods.ts'
import { requireJoined } from './require.ts'
import type { NodeContext } from './routing/context.ts'

export function memberIds({ metadata }: NodeContext): string[] {
  return requireJoined(metadata()).nodes.flatMap(({ nodeId, state }) => (state === 'left' ? [] : nodeId))
}

/**
 * Sends a diagnostic request to several nodes at once, which needs no quorum. `own` is this node's response. A node is missing
 * if it is down, late, or of a release without the method.
 */
export async function queryNodes<Name extends PeerMethod>(
  context: NodeContext,
  nodes: readonly string[],
  query: { readonly method: Name; readonly request: PeerRequest<Name>; readonly timeoutMs: number },
  own: PeerResponse<Name> | Promise<PeerResponse<Name>>,
): Promise<{ responses: PeerResponse<Name>[]; missing: string[] }> {
  const read = async (from: string): Promise<PeerResponse<Name> | null> => {
    if (from === context.nodeId) return own
    return context.isDown(from) ? null : callNode(context, from, query.method, query.request, query.timeoutMs)
  }
  const all: (PeerResponse<Name> | null)[] = await Promise.all(
    nodes.map(each => read(each).catch(() => null)),
  )
  return {
    responses: all.filter(each => each !== null),
    missing: nodes.filter((_, i) => all[i] === null).sort(),
  }
}
