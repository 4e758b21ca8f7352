/** Which passwords are in use in the cluster, so that an operator knows when an old one can be removed. */

import type { ClusterParts } from '../cluster-parts.ts'
import { queryNodes } from '../every-node.ts'
import type { PasswordUse } from './ports.ts'

export interface ClusterPasswordUse {
  /** By user, with the old password first. */
  readonly passwords: readonly (PasswordUse & { readonly nodes: readonly string[] })[]
  /** The members that did not respond. */
  readonly missing: readonly string[]
}

const requestTimeoutMs = 2_000

export async function passwordUse({ options, nodes, context }: ClusterParts): Promise<ClusterPasswordUse> {
  const members = [options.nodeId, ...nodes.others].sort()
  const own = options.passwordUse?.() ?? []
  const { responses, missing } = await queryNodes(context, 'passwords', {}, requestTimeoutMs, own, members)
  const merged = new Map<string, ClusterPasswordUse['passwords'][number]>()
  for (const [node, report] of responses)
    for (const { user, id, isOld, connections, usedMs } of report) {
      const known = merged.get(`${user} ${id}`)
      merged.set(`${user} ${id}`, {
        user,
        id,
        isOld: isOld || known?.isOld === true,
        connections: connections + (known?.connections ?? 0),
        usedMs: Math.max(usedMs, known?.usedMs ?? 0),
        nodes: [...(known?.nodes ?? []), node],
      })
    }
  const passwords = [...merged.values()].sort(
    (a, b) => a.user.localeCompare(b.user, 'en') || Number(b.isOld) - Number(a.isOld),
  )
  return { passwords, missing }
}
