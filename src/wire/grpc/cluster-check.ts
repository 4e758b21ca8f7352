/** Rejects calls that are meant for another cluster. A client cannot rule them out, because a proxy may change its target at any time. */
import { RemoteError } from '../../base/errors.ts'
import { requireJoined } from '../../cluster/node/require.ts'

/** Throws WRONG_CLUSTER or NOT_READY. */
export type ClusterCheck = (expectedId: string, path: string) => void

/** `clusterId` returns an empty ID until the node has joined. It is not called after that. */
export function clusterCheckOf(clusterId: () => string): ClusterCheck {
  let ours = ''
  return (expectedId, path) => {
    ours ||= clusterId()
    // The map is how a client learns which cluster it has reached.
    if (path.startsWith('/roundhouse.v1.Shards/')) return
    // The caller is not authenticated yet, so the error does not name this cluster.
    if (requireJoined(ours || null) !== expectedId)
      throw new RemoteError(
        'WRONG_CLUSTER',
        "wrong cluster: this node does not belong to the client's cluster",
      )
  }
}
