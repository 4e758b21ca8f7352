/**
 * The leader of each shard, as far as this client knows. The client fetches a map of all shards when it connects and
 * after failures. Between two maps, redirects take precedence. Without a map, as when the nodes deny it,
 * the client learns the leader of each slot from redirects.
 */

import { shardOfDatabase } from '../../base/api/databases.ts'
import { addressesIn } from '../../base/api/next-map.ts'
import { isShardCount, shardOfSlot, slotCount, slotOf } from '../../base/api/slot.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'

interface Member {
  readonly nodeId: string
  readonly address: string
  readonly clientAddress: string
}

interface Hint {
  readonly address: string
  /** When the hint was received, as a position in this client's sequence of events. */
  readonly at: number
}

const goneStates = ['dead', 'left']

export class ShardMap {
  /** The addresses that the caller gave. */
  seeds: readonly string[]
  private readonly seen = { clusterId: '', epoch: 0n, shardCount: 0, shardEpoch: 0, events: 0 }
  private members: readonly Member[] = []
  /** The members that the last map reports as dead. They may be alive, because a node that is cut off reports all others as dead. */
  private dead: readonly Member[] = []
  /** The seeds whose nodes have left. Such an address may soon belong to another cluster. */
  private departed: readonly string[] = []
  /** The leader's address for each shard, or null. */
  private leaders: readonly (string | null)[] = []
  /** Keyed by `shardOf`, so there is at most one per slot. */
  private readonly hints = new Map<number, Hint>()
  /** True if the seeds are peer addresses. The other nodes are then reached by their peer addresses too. */
  private usesPeerAddresses = false

  constructor(seeds: readonly string[]) {
    this.seeds = seeds
  }

  get isKnown(): boolean {
    return this.seen.shardCount > 0
  }

  /** Two shard numbers can be compared only if they were computed in the same shard epoch. */
  get shardEpoch(): number {
    return this.seen.shardEpoch
  }

  /** Returns the unit of routing for a key: its shard, or its slot if there is no map. */
  shardOf(key: Uint8Array): number {
    const slot = slotOf(key)
    return this.isKnown ? shardOfSlot(slot, this.seen.shardCount) : slot
  }

  /** Returns the unit of routing for all keys of a database other than 0. Without a map, it is a number above all slots. */
  shardOfDatabase(database: number): number {
    return this.isKnown ? shardOfDatabase(database, this.seen) : slotCount
  }

  /** Returns `host:port`, or null if the leader is unknown. */
  leaderOf(shard: number): string | null {
    return this.hints.get(shard)?.address ?? this.leaders[shard] ?? null
  }

  /** Returns the live members, followed by the seeds. It is never empty. */
  addresses(): string[] {
    const { members, departed } = this
    const seeds = members.length === 0 ? this.seeds : this.seeds.filter(seed => !departed.includes(seed))
    return [...new Set([...members.map(member => this.addressOf(member)), ...seeds])]
  }

  /** The addresses to try when no other responds. */
  lastResorts(): string[] {
    return [...this.dead.map(member => this.addressOf(member)), ...this.departed]
  }

  /** The addresses of the members, dead or alive, and the seeds at which a member has responded. */
  ownAddresses(hasResponded: (seed: string) => boolean): string[] {
    const seeds = this.seeds.filter(seed => hasResponded(seed) && !this.departed.includes(seed))
    return [...[...this.members, ...this.dead].map(member => this.addressOf(member)), ...seeds]
  }

  also(addresses: readonly string[]): void {
    this.seeds = [...new Set([...this.seeds, ...addresses])]
  }

  /** Records a redirect to `address`, which may be a client address or a peer address. */
  learn(shard: number, address: string): string {
    const member = this.members.find(each => each.clientAddress === address || each.address === address)
    const known = member === undefined ? address : this.addressOf(member)
    this.hints.set(shard, { address: known, at: ++this.seen.events })
    return known
  }

  /** Records that `address` is not the leader or does not respond. */
  forget(shard: number, address: string): void {
    if (this.hints.get(shard)?.address === address) this.hints.delete(shard)
    if (this.leaders[shard] === address) this.leaders = this.leaders.with(shard, null)
  }

  /**
   * Call this before requesting a map and pass the result to `take`: hints that arrive meanwhile are newer than the
   * map.
   */
  mark(): number {
    return this.seen.events
  }

  /** Returns false if the map is older than the current one. */
  take(map: MapResponse, requestedAt: number): boolean {
    const { clusterId, epoch, shardCount, doublings = 0, nodes, leaders } = map
    // The epochs of a cluster that replaces a lost one start over.
    if (!isShardCount(shardCount) || (clusterId === this.seen.clusterId && epoch < this.seen.epoch))
      return false
    this.seen.clusterId = clusterId
    if (shardCount !== this.seen.shardCount) this.hints.clear()
    this.seen.epoch = epoch
    this.seen.shardCount = shardCount
    this.seen.shardEpoch = doublings
    const before = [...addressesIn([...this.members, ...this.dead]), ...this.departed]
    const now = addressesIn(nodes.filter(({ state }) => state !== 'left'))
    this.departed = this.seeds.filter(seed => before.includes(seed) && !now.includes(seed))
    this.members = nodes.filter(({ state }) => !goneStates.includes(state))
    this.dead = nodes.filter(({ state }) => state === 'dead')
    const isOf = (kind: 'address' | 'clientAddress') => nodes.some(node => this.seeds.includes(node[kind]))
    // If no member has a seed's address, as after all the original nodes were replaced, the earlier choice stays.
    if (isOf('address') || isOf('clientAddress')) this.usesPeerAddresses = !isOf('clientAddress')
    const byId = new Map(nodes.map(node => [node.nodeId, this.addressOf(node)]))
    this.leaders = leaders.map(id => byId.get(id) ?? null)
    for (const [shard, hint] of this.hints) if (hint.at <= requestedAt) this.hints.delete(shard)
    return true
  }

  private addressOf({ address, clientAddress }: Member): string {
    return this.usesPeerAddresses || clientAddress === '' ? address : clientAddress
  }
}
