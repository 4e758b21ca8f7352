/**
 * The zone rule: with three or more named zones, no zone holds a majority of a group's voters, so that the group survives
 * the loss of any one zone. Nodes without a zone count as one more zone.
 */
import type { ZoneLimits } from './bounds.ts'

/** With fewer zones, one of them always holds a majority. */
const zonesMin = 3

/**
 * The most voters that one zone may hold in a group of `voterCount`. `zones` has the zone of each available node. Returns
 * null if the rule does not apply, or if these nodes cannot satisfy it.
 */
export function votersPerZoneMax(zones: readonly string[], voterCount: number): number | null {
  const sizes = new Map<string, number>()
  for (const zone of zones) sizes.set(zone, (sizes.get(zone) ?? 0) + 1)
  if (sizes.size - Number(sizes.has('')) < zonesMin) return null
  const max = Math.floor(voterCount / 2)
  const capacity = [...sizes.values()].reduce((sum, size) => sum + Math.min(size, max), 0)
  return capacity >= voterCount ? max : null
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
