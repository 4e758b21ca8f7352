/**
 * The slot map for Redis Cluster clients. Any node can serve any key, so the map may lag: a new leader appears only
 * after it has been stable for a while. Clients need not follow every election, and misdirected commands are forwarded.
 * Here, a node that borrows a shard (lent-shards.ts) counts as its leader.
 */
import { createHash } from 'node:crypto'
import { inherited, shardOfSlot } from '../../base/api/slot.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Clock } from '../../base/lib/clock.ts'
import type { NodeStatus, ShardStatus } from '../../cluster/node/control/ports.ts'
import type { NodeAddresses } from '../shared/advertised.ts'
import { isCutOff } from '../shared/cut-off.ts'
import type { NodeView } from '../shared/options.ts'
import { FormerShards } from './former-shards.ts'
import { lentShards } from './lent-shards.ts'
import { MapHistory } from './map-history.ts'

/** How long a new leader waits to appear in the map. It appears immediately if its predecessor is down or stopping. */
const settledMs = 2_000
/** Minimum interval between reads of the cluster status. */
export const freshMs = 100
/** Replaces `freshMs` for a command that this node serves itself. Serving it is correct however old the map is. */
const servedFreshMs = 500
/** How long other nodes may take to learn that a borrower has become the leader of some shard. */
const loanEndMs = 10_000

export interface MapNode extends NodeAddresses {
  /** The Roundhouse node ID, and a Redis-style ID of 40 hexadecimal digits. */
  readonly nodeId: string
  readonly redisId: string
  readonly port: number
  readonly isUp: boolean
  /** When this node last received anything from it, in ms since 1970. 0 for this node itself, or if unknown. */
  readonly lastContactAtMs: number
  /** Half-open, non-adjacent slot ranges. */
  readonly ranges: readonly (readonly [from: number, to: number])[]
  /** Whether clients must know the node even if it has no slots. */
  readonly isContact: boolean
}

interface Lead {
  shown: string | null
  /** The current leader, if it differs from `shown`. `sinceMs` is when it was first seen. */
  next: string | null
  sinceMs: number
}

/** The steps of this node's stop (redirect-clients.ts). */
type StopStep = 'announcing' | 'redirecting'

export class ClusterMap {
  private readonly service: NodeView
  private readonly clock: Clock
  private readonly isStopping: (nodeId: string) => boolean
  private stopStep: StopStep | null = null
  /** The nodes that clients should leave, and are never redirected to. */
  private avoided = new Set<string>()
  private reachable: readonly string[] = []
  private readonly former: FormerShards
  private leads = new Map<number, Lead>()
  /**
   * The shard that this node borrowed last. Until `untilMs`, this node does not redirect for it, because the other node might still send
   * the client back.
   */
  private loan = { shard: -1, untilMs: 0 }
  private nodes: readonly MapNode[] = []
  private byId = new Map<string, MapNode>()
  private readMs = Number.NEGATIVE_INFINITY
  readonly history: MapHistory
  shardCount = 0
  shardEpoch = 0
  epoch = 0

  constructor(service: NodeView, clock: Clock, isStopping: (nodeId: string) => boolean = () => false) {
    this.isStopping = isStopping
    this.service = service
    this.clock = clock
    this.former = new FormerShards(clock)
    this.history = new MapHistory(clock)
  }

  /** Starts to record the shards that this node loses, and returns the function that stops it. */
  followLeaders(countKeys: () => Promise<number>): () => void {
    const { service, clock, isStopping, former, history } = this
    former.follow({
      assigned: () => {
        this.followDoublings()
        // A new map shows each leader at once.
        const map = new ClusterMap(service, clock, isStopping)
        const own = map.ownShards()
        const masters = map.nodes.filter(({ ranges }) => ranges.length > 0).map(({ nodeId }) => nodeId)
        history.note(own, masters)
        return { all: map.shardsWhere(({ shown }) => shown !== null), own }
      },
      countKeys,
    })
    return () => former.stop()
  }

  /** Gives this node's slots to others, except those of shards that it still leads. */
  leave(step: StopStep): void {
    this.stopStep = step
    this.refresh(0)
  }

  get isLeaving(): boolean {
    return this.stopStep !== null
  }

  /** Returns the nodes that have a Redis Cluster port, this node first. */
  all(): readonly MapNode[] {
    this.refresh()
    return this.nodes
  }

  /** Returns the node to redirect to, or null if this node serves the slot. */
  elsewhere(slot: number): MapNode | null {
    this.refresh(servedFreshMs)
    if (this.redirectOf(slot) === null) return null
    this.refresh()
    return this.stopStep === null && this.isStopInProgress() ? null : this.redirectOf(slot)
  }

  /**
   * A redirect makes node-redis fetch the map. If a node has no slots left, node-redis then closes the connection to it, even with calls in
   * flight. While a node is stopping, only that node therefore redirects, and only once that is safe (redirect-clients.ts).
   */
  private isStopInProgress(): boolean {
    return this.reachable.some(nodeId => this.isStopping(nodeId))
  }

  private redirectOf(slot: number): MapNode | null {
    if (this.shardCount === 0 || this.stopStep === 'announcing') return null
    const shard = shardOfSlot(slot, this.shardCount)
    if (shard === this.loan.shard && this.readMs < this.loan.untilMs && this.stopStep === null) return null
    const lead = this.leads.get(shard)
    if (lead?.shown == null || lead.shown === this.service.nodeId || this.avoided.has(lead.shown)) return null
    return lead.next === null || this.stopStep !== null ? (this.byId.get(lead.shown) ?? null) : null
  }

  /** True if the map assigns the slot to this node. */
  isOwn(slot: number): boolean {
    this.refresh()
    return this.leads.get(shardOfSlot(slot, this.shardCount))?.shown === this.service.nodeId
  }

  /** The node to which the map assigns the shard. */
  masterOf(shard: number): string | null {
    this.refresh()
    return this.leads.get(shard)?.shown ?? null
  }

  /** The shards whose slots the map assigns to this node, in ascending order. */
  ownShards(): readonly number[] {
    return this.shardsWhere(({ shown }) => shown === this.service.nodeId)
  }

  /** Like `ownShards`, plus the shards that this node is about to take over. */
  expectedShards(): readonly number[] {
    return this.shardsWhere(lead => this.isExpected(lead))
  }

  /**
   * Like `expectedShards`, plus the shards that this node has lost (former-shards.ts). With this overlap,
   * a scan of all nodes may repeat a shard that moves, but does not miss it.
   */
  scannedShards(): readonly number[] {
    return this.shardsWhere((lead, shard) => this.isExpected(lead) || this.former.has(shard))
  }

  private isExpected({ shown, next }: Lead): boolean {
    return shown === this.service.nodeId || next === this.service.nodeId
  }

  private shardsWhere(isWanted: (lead: Lead, shard: number) => boolean): readonly number[] {
    this.refresh()
    return [...this.leads].flatMap(([shard, lead]) => (isWanted(lead, shard) ? [shard] : []))
  }

  /** Passes what is known about each shard on to its children. */
  followDoublings(): void {
    const times = this.service.sharding().shardEpoch - this.shardEpoch
    if (times === 0) return
    this.shardEpoch += times
    this.shardCount <<= times
    this.leads = new Map([...inherited(this.leads, times)].map(([shard, lead]) => [shard, { ...lead }]))
    this.former.double(times)
    this.history.double(times)
  }

  private refresh(ageMsMax = freshMs): void {
    this.followDoublings()
    const nowMs = this.clock.now()
    if (nowMs - this.readMs < ageMsMax) return
    // The map is refreshed only when it is used. After an idle period its leaders may be long outdated, and keeping them would make it
    // disagree with the maps of other nodes.
    if (nowMs - this.readMs >= settledMs) this.leads.clear()
    this.readMs = nowMs
    const { nodes, shards, shardCount, epoch, level } = this.service.status()
    const speaking = nodes.filter(({ redisClusterPort = 0 }) => redisClusterPort > 0)
    const up = new Set(speaking.filter(isUp).map(({ nodeId }) => nodeId))
    const isAvoided = ({ nodeId, isUnreachable }: NodeStatus) =>
      nodeId === this.service.nodeId
        ? this.stopStep !== null
        : isUnreachable === true || this.isStopping(nodeId)
    this.avoided = new Set(speaking.filter(isAvoided).map(({ nodeId }) => nodeId))
    this.reachable = speaking.filter(node => isUp(node) && !node.isUnreachable).map(({ nodeId }) => nodeId)
    const slots = new Map<string, [number, number][]>()
    // A node of the previous release would redirect the calls of a lent shard back to its leader.
    const mayBorrow = (nodeId: string) =>
      level >= featureLevels.lentShards && up.has(nodeId) && !this.avoided.has(nodeId)
    const lent = lentShards({ nodes, shards }, mayBorrow)
    for (const shard of shards) {
      const borrower = lent.get(shard.shardId)
      if (borrower === this.service.nodeId) this.loan = { shard: shard.shardId, untilMs: nowMs + loanEndMs }
      const owner = this.ownerOf(shard, borrower ?? shard.leader, up, nowMs)
      if (owner === null) continue
      const own = slots.get(owner) ?? []
      slots.set(owner, own)
      const last = own.at(-1)
      if (last?.[1] === shard.slots[0]) last[1] = shard.slots[1]
      else own.push([...shard.slots])
    }
    this.shardCount = shardCount
    this.epoch = epoch
    // A client may forget every node that the map omits. If the usable nodes are a majority, listing them is enough, because every later
    // majority includes one of them. Otherwise all members are listed, because any of them may be the one that survives.
    const members = speaking.filter(({ state }) => state !== 'left')
    const usable = members.filter(({ nodeId }) => up.has(nodeId) && !this.avoided.has(nodeId))
    const contacts = new Set(isCutOff(this.service) || 2 * usable.length <= members.length ? members : usable)
    this.nodes = speaking
      .map(node =>
        mapNode(node, slots.get(node.nodeId) ?? [], contacts.has(node), this.lastContactAtMs(node)),
      )
      .sort((a, b) => Number(b.nodeId === this.service.nodeId) - Number(a.nodeId === this.service.nodeId))
    this.byId = new Map(this.nodes.map(node => [node.nodeId, node]))
  }

  private lastContactAtMs({ nodeId, silentMs = Number.NaN }: NodeStatus): number {
    return nodeId !== this.service.nodeId && Number.isFinite(silentMs)
      ? Math.round(this.clock.wall() - silentMs)
      : 0
  }

  /**
   * Every shard gets an owner as long as any live node has a Redis Cluster port. Even if the shard has no quorum, its owner is a node that
   * this node can reach, because node-redis waits for a connection to every owner, and fetches no other map meanwhile.
   */
  private ownerOf(
    { shardId, voters }: ShardStatus,
    leader: string | null,
    up: ReadonlySet<string>,
    nowMs: number,
  ): string | null {
    const lead = this.leads.get(shardId) ?? { shown: leader, next: null, sinceMs: nowMs }
    this.leads.set(shardId, lead)
    if (leader === null || leader === lead.shown || !up.has(leader)) lead.next = null
    else if (lead.next !== leader) {
      lead.next = leader
      lead.sinceMs = nowMs
    }
    const isUsable = (node: string | null) =>
      node !== null && up.has(node) && (node === leader || !this.avoided.has(node))
    if (lead.next !== null && (!isUsable(lead.shown) || nowMs - lead.sinceMs >= settledMs)) {
      lead.shown = lead.next
      lead.next = null
    } else if (!isUsable(lead.shown)) lead.shown = [...voters, ...up].find(isUsable) ?? [...up][0] ?? null
    return lead.shown
  }
}

/** The node's slots as `5` or `0-8191`. */
export function rangesText({ ranges }: MapNode): string[] {
  return ranges.map(([from, to]) => (to - from === 1 ? `${from}` : `${from}-${to - 1}`))
}

/** A node's ID in Redis's form: 40 hexadecimal digits. */
export function redisIdOf(nodeId: string): string {
  return createHash('sha1').update(nodeId).digest('hex')
}

function isUp({ state }: NodeStatus): boolean {
  return state === 'alive' || state === 'leaving'
}

function mapNode(
  node: NodeStatus,
  ranges: MapNode['ranges'],
  isContact: boolean,
  lastContactAtMs: number,
): MapNode {
  return {
    nodeId: node.nodeId,
    redisId: redisIdOf(node.nodeId),
    port: node.redisClusterPort!,
    address: node.address,
    clientAddress: node.clientAddress,
    isUp: isUp(node),
    lastContactAtMs,
    ranges,
    isContact,
  }
}
