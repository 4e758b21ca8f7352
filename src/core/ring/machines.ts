/**
 * Finds the nodes that share a machine. Two facts show that: the machine's name, which a container does not know, and the host
 * that a node advertises, of which a machine may have several. Nodes that agree in either are on one machine.
 */
import { machinesMin } from '../../base/api/voters.ts'

export interface HostedNode {
  /** Absent until the node has registered it. */
  readonly machine?: string
  readonly peerAddress: string
}

/** The name of each node's machine. */
export function machinesOf(nodes: readonly HostedNode[]): string[] {
  const hosts = nodes.map(({ peerAddress }) => peerAddress.replace(/:\d+$/, ''))
  const names = nodes.map(({ machine }, i) => machine ?? hosts[i]!)
  const machines = joined(names, hosts)
  if (new Set(machines).size >= machinesMin) return machines
  // Machines may also be behind one address, or be clones with one name.
  if (new Set(names).size >= machinesMin) return names
  return new Set(names).size === 1 && new Set(hosts).size >= machinesMin ? hosts : machines
}

/** Joins the groups of `labels` that have members with the same link. A joined group has the least of their labels. */
export function joined(labels: readonly string[], links: readonly string[]): string[] {
  const parents = new Map<string, string>()
  const rootOf = (label: string): string => (parents.has(label) ? rootOf(parents.get(label)!) : label)
  const labelByLink = new Map<string, string>()
  for (const [i, label] of labels.entries()) {
    const [least, other] = [rootOf(label), rootOf(labelByLink.get(links[i]!) ?? label)].sort()
    if (least !== other) parents.set(other!, least!)
    labelByLink.set(links[i]!, label)
  }
  return labels.map(rootOf)
}
