/**
 * The zone rule: with three or more named zones, no zone holds a majority of a group's voters, so that the group survives
 * the loss of any one zone. Nodes without a zone count as one more zone. If nodes share a machine, the rule also holds for
 * machines: `layoutOf` chooses the domains that it is applied to in place of the zones.
 */
import { canSpread, machinesMin, votersOnMachines } from '../../base/api/voters.ts'
import type { ZoneLimits } from './bounds.ts'
import { joined } from './machines.ts'

export interface LocatedNode {
  /** Nodes in one zone may fail together. Nodes without a zone share the zone ''. */
  readonly zone: string
  /** Absent in all nodes if machines do not matter. */
  readonly machine?: string
}

/** The lists have one entry per node. */
export interface Layout {
  /** What the zone rule applies to. */
  readonly domains: readonly string[]
  /** A shard prefers to have replicas in many of these, even if they are too few for the rule. */
  readonly zones: readonly string[]
  readonly voterCount: number
}

/** The layout for groups that would have `votersWanted` voters if the machines allowed it. */
export function layoutOf(nodes: readonly LocatedNode[], votersWanted: number): Layout {
  const named = nodes.map(({ zone }) => zone)
  if (!dependsOnMachines(nodes)) return { domains: named, zones: named, voterCount: votersWanted }
  const machines = nodes.map(({ machine = '' }) => machine)
  const zones = new Set(named).size > 1 ? named : machines
  if (new Set(machines).size < machinesMin) return { domains: named, zones, voterCount: votersWanted }
  const voterCount = votersOnMachines(machines, votersWanted)
  // Each machine must lie within one domain. A node without a zone is in that of its machine, and zones that share a machine are one.
  const zoneByMachine = new Map(
    nodes.filter(({ zone }) => zone !== '').map(each => [each.machine, each.zone]),
  )
  const whole = joined(
    nodes.map(({ zone, machine }) => zone || (zoneByMachine.get(machine) ?? '')),
    machines,
  )
  return { domains: votersPerZoneMax(whole, voterCount) === null ? machines : whole, zones, voterCount }
}

/** Machines do not restrict the placement if each node has its own, or if there is only one. */
export function dependsOnMachines(nodes: readonly LocatedNode[]): boolean {
  const { size } = new Set(nodes.map(({ machine }) => machine))
  return size > 1 && size < nodes.length
}

/**
 * The most voters that one zone may hold in a group of `voterCount`. `zones` has the zone of each available node. Returns
 * null if the rule does not apply, or if these nodes cannot satisfy it.
 */
export function votersPerZoneMax(zones: readonly string[], voterCount: number): number | null {
  const applies = new Set(zones.filter(zone => zone !== '')).size >= machinesMin
  return applies && canSpread(zones, voterCount) ? Math.floor(voterCount / 2) : null
}

/** The replicas that the rule allows a zone to hold, or null if it does not apply. Learners are exempt. */
export function zoneLimitsFor(
  zones: readonly string[],
  shardCount: number,
  replicas: number,
  voterCount: number,
): ZoneLimits | null {
  const max = votersPerZoneMax(zones, voterCount)
  return max === null
    ? null
    : { zones, perZoneMax: shardCount * max, spare: shardCount * (replicas - voterCount) }
}

/**
 * Chooses `voterCount` candidates of which no zone holds a majority, preferring earlier ones. Returns null if that is
 * impossible.
 */
export function votersAcrossZones<Node>(
  candidates: readonly Node[],
  zoneOf: (node: Node) => string,
  voterCount: number,
): Node[] | null {
  const counts = new Map<string, number>()
  const allowed = candidates.filter(node => {
    const count = (counts.get(zoneOf(node)) ?? 0) + 1
    counts.set(zoneOf(node), count)
    return count <= voterCount / 2
  })
  return allowed.length < voterCount ? null : allowed.slice(0, voterCount)
}
