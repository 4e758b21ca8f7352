/**
 * Keeps a client with the first cluster that it reaches, although any of its addresses may pass to another.
 *
 * Every call names the cluster, and a node of another one rejects it (wire/grpc/cluster-check.ts). Each new connection also
 * requests a map first (node-link.ts). That shows who has the address now, from
 * which this class recognizes the replacement of a lost cluster.
 */
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'

/** Beyond this, the address that has been silent for longest is forgotten. */
const addressesMax = 4_096
/** A seed may be a balancer with one wrong target, so it has passed to another cluster only after this many maps in a row. */
export const sightingsMin = 10

interface OtherCluster {
  readonly id: string
  /** It was seen awaiting or running a restore. */
  isRestored: boolean
}

interface Occupant {
  /** Whether the client's cluster has ever responded at the address. */
  readonly wasOwn: boolean
  readonly other: OtherCluster | null
  /** The number of maps in a row that this cluster has sent from the address. */
  readonly sightings: number
}

export class ClusterIdentity {
  /** Null until a node has reported it. */
  id: string | null = null
  /** A program that makes one call leaves this off, which saves a round trip. */
  isEnforced = false
  /** An application continues with a replacement. A tool that copies data must not, because its positions are void there. */
  followsReplacement = false
  private readonly occupants = new Map<string, Occupant>()
  /** These clusters have run beside a majority of the client's, so they are no replacement for it. */
  private readonly unrelatedIds = new Set<string>()

  /** Records a map that `address` has sent, and returns whether it is of the client's cluster. */
  note(address: string, { clusterId, nodes, restore }: MapResponse): boolean {
    if (!this.isEnforced) return true
    if (clusterId === '') return this.id === null
    this.id ??= clusterId
    const { occupants, unrelatedIds } = this
    const others = [...occupants.values()].flatMap(({ other }) => other ?? [])
    let other: OtherCluster | null = null
    if (clusterId !== this.id) {
      other = others.find(({ id }) => id === clusterId) ?? {
        id: clusterId,
        isRestored: false,
      }
      other.isRestored ||= restore !== undefined
    } else if (hasMajority(nodes)) for (const each of others) unrelatedIds.add(each.id)
    while (unrelatedIds.size > addressesMax) unrelatedIds.delete(unrelatedIds.keys().next().value!)
    const last = occupants.get(address)
    const wasOwn = other === null || this.wasOwn(address)
    occupants.delete(address)
    occupants.set(address, { wasOwn, other, sightings: last?.other === other ? last.sightings + 1 : 1 })
    if (occupants.size > addressesMax) occupants.delete(occupants.keys().next().value!)
    return other === null
  }

  wasOwn(address: string): boolean {
    return this.occupants.get(address)?.wasOwn === true
  }

  isForeign(address: string): boolean {
    return this.occupants.get(address)?.other != null
  }

  /**
   * Returns the ID of the cluster that has replaced the client's, provided that no node of that responds. `connected` are those of its
   * addresses that accept connections, and `seeds` all that the caller gave. A single address may have been reused by accident during
   * an outage, so it takes a restore, or all seeds: a restarted client would then choose the same cluster.
   */
  replacementAmong(connected: readonly string[], seeds: readonly string[]): string | null {
    const at = (address: string) => (connected.includes(address) ? this.occupants.get(address)?.other : null)
    const hasSeeds = (other: OtherCluster) =>
      seeds.length > 0 &&
      seeds.every(seed => at(seed) === other && this.occupants.get(seed)!.sightings >= sightingsMin)
    return (
      connected
        .map(at)
        .find(other => other && !this.unrelatedIds.has(other.id) && (other.isRestored || hasSeeds(other)))
        ?.id ?? null
    )
  }

  adopt(id: string): void {
    this.id = id
    for (const [address, { other }] of this.occupants)
      this.occupants.set(
        address,
        other?.id === id
          ? { wasOwn: true, other: null, sightings: 0 }
          : { wasOwn: false, other, sightings: 0 },
      )
  }
}

function hasMajority(nodes: MapResponse['nodes']): boolean {
  const members = nodes.filter(({ state }) => state !== 'left')
  return 2 * members.filter(({ state }) => state === 'alive').length > members.length
}
