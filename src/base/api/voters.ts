/** How many voters a group has, and whether a zone or machine must hold a majority of them. Placement and readiness share this. */

/**
 * The largest odd number ≤ min(replicationFactor, members), because one more voter would tolerate no more failures. But two replicas
 * both vote, or a single disk would acknowledge writes.
 */
export function votersFor(replicationFactor: number, members: number): number {
  const replicas = Math.min(replicationFactor, members)
  if (replicas === 2) return 2
  return replicas === 0 ? 0 : replicas - ((replicas + 1) % 2)
}

/** With fewer machines or zones, one of them always holds a majority. */
export const machinesMin = 3

/** Whether `voterCount` of the nodes can be chosen so that no label has a majority. `labels` has one per node. */
export function canSpread(labels: readonly string[], voterCount: number): boolean {
  const sizes = new Map<string, number>()
  for (const label of labels) sizes.set(label, (sizes.get(label) ?? 0) + 1)
  const max = Math.floor(voterCount / 2)
  return [...sizes.values()].reduce((sum, size) => sum + Math.min(size, max), 0) >= voterCount
}

/** Lowers an odd number of voters until no machine needs a majority. Three on three machines are safer than five of which one has three. */
export function votersOnMachines(machines: readonly string[], voterCount: number): number {
  for (let count = voterCount; count >= machinesMin; count -= 2) if (canSpread(machines, count)) return count
  return voterCount
}
