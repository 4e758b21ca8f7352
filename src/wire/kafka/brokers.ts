/** The nodes as Kafka brokers. Every node serves every request, so a stale leader costs only a forwarded call. */
import { createHash } from 'node:crypto'
import { shardOfSlot, slotOf } from '../../base/api/slot.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { ClusterStatus, NodeStatus, ShardStatus } from '../../cluster/node/control/ports.ts'
import { inSyncReplicasOf } from '../../core/metadata/topic-configs.ts'

export interface Broker {
  readonly nodeId: number
  readonly host: string
  readonly port: number
  readonly rack: string | null
}

const numberedName = /^node(0|[1-9]\d{0,5})$/
const hashedIdMin = 1_000_000
const hashedIds = 2 ** 31 - hashedIdMin

const hashOf = (text: string) => createHash('sha256').update(text).digest().readUInt32BE()

/**
 * `node7` is broker 7, and any other name is hashed. An ID depends only on the name, so all nodes agree on it, across
 * restarts and membership changes. If two hashes collide, the later name in sort order is hashed again.
 */
export function brokerIds(names: readonly string[]): ReadonlyMap<string, number> {
  const ids = new Map<string, number>()
  const taken = new Set<number>()
  const hash = (text: string) => hashedIdMin + (hashOf(text) % hashedIds)
  for (const name of [...names].sort()) {
    let id = Number(numberedName.exec(name)?.[1] ?? hash(name))
    for (let attempt = 1; taken.has(id); attempt++) id = hash(`${name} ${attempt}`)
    taken.add(id)
    ids.set(name, id)
  }
  return ids
}

export class BrokerView {
  readonly status: ClusterStatus
  /** The node that responds. */
  readonly self: Broker
  /** The brokers that are up, in the order of their IDs. */
  readonly live: readonly Broker[]
  /** The members that are down. */
  readonly fenced: readonly Broker[]
  /** Where clients are sent while this node is cut off: to the members that it cannot reach. Otherwise empty. */
  private readonly beyond: readonly Broker[]
  private readonly ids: ReadonlyMap<string, number>
  /** The replicas that are not in sync, as `SHARD NODE`. */
  private readonly lagging: ReadonlySet<string>
  private readonly liveByName = new Map<string, Broker>()

  constructor(
    status: ClusterStatus,
    selfName: string,
    addressOf: (node: NodeStatus | null) => { readonly host: string; readonly port: number },
    isCutOff = false,
  ) {
    this.status = status
    this.lagging = new Set(status.lagging.map(({ shard, node }) => `${shard} ${node}`))
    this.ids = brokerIds([...new Set([selfName, ...status.nodes.map(node => node.nodeId)])])
    const brokerOf = (name: string, node: NodeStatus | null): Broker => ({
      nodeId: this.ids.get(name)!,
      ...addressOf(node),
      rack: node?.zone || null,
    })
    for (const node of status.nodes)
      if (isUp(node)) this.liveByName.set(node.nodeId, brokerOf(node.nodeId, node))
    this.self = brokerOf(selfName, status.nodes.find(node => node.nodeId === selfName) ?? null)
    this.liveByName.set(selfName, this.self)
    this.live = [...this.liveByName.values()].sort((a, b) => a.nodeId - b.nodeId)
    this.fenced = status.nodes
      .filter(({ nodeId, state }) => state !== 'left' && !this.liveByName.has(nodeId))
      .map(node => brokerOf(node.nodeId, node))
    this.beyond = isCutOff ? this.fenced : []
  }

  /** The brokers that clients should know. */
  get listed(): readonly Broker[] {
    return [...this.live, ...this.beyond]
  }

  /** The broker to which clients send administrative requests: the leader of the meta shard. */
  get controller(): Broker {
    return this.brokerFor(this.status.meta)
  }

  /** The number of voters per shard. */
  get voters(): number {
    return this.status.shards[0]?.voters.length ?? 1
  }

  /** The number of replicas that have every acknowledged record. */
  get inSyncReplicas(): number {
    return inSyncReplicasOf(this.status.shards)
  }

  /** The broker to which clients send the shard's requests. */
  leaderOf(shard: number): Broker {
    if (this.beyond.length > 0) return this.beyond[shard % this.beyond.length]!
    return this.brokerFor(this.status.shards[shard])
  }

  /**
   * The broker that metadata names for the shard's partitions. If one node leads all shards while another is stopping or down, the
   * shards are divided among the healthy voters, which forward. librdkafka counts a broker as down until it needs that broker again,
   * so without this it would find all brokers down by the end of a rolling restart, and kcat would exit.
   */
  partitionLeaderOf(shard: number, isStopping: (nodeId: string) => boolean): Broker {
    const { shards, nodes } = this.status
    const voters = shards[shard]?.voters ?? []
    const staying = voters.filter(name => this.liveByName.has(name) && !isStopping(name))
    const hasBadDisk = (name: string) =>
      nodes.some(({ nodeId, disk }) => nodeId === name && (disk === 'full' || disk === 'hung'))
    const fit = staying.filter(name => !this.lagging.has(`${shard} ${name}`) && !hasBadDisk(name)).sort()
    const isDivided =
      this.beyond.length === 0 &&
      fit.length > 0 &&
      staying.length < voters.length &&
      shards.every(({ leader }) => leader === shards[0]!.leader)
    return isDivided ? this.liveByName.get(fit[shard % fit.length]!)! : this.leaderOf(shard)
  }

  /**
   * One broker for a client, by rendezvous hashing. Every node chooses the same one, and the choice changes only
   * when that broker goes or a preferred one comes.
   */
  brokerOfClient(client: string): Broker {
    const weightOf = ({ nodeId }: Broker) => hashOf(`${nodeId} ${client}`)
    const candidates = this.beyond.length > 0 ? this.beyond : this.live
    return candidates.reduce((best, each) => (weightOf(each) > weightOf(best) ? each : best))
  }

  /** The shards whose groups and transactional IDs this node coordinates. */
  ownShards(): Set<number> {
    const { shardCount, shards } = this.status
    const all = Array.from({ length: shardCount }, (_, shard) => shard)
    return new Set(all.filter(shard => this.brokerFor(shards[shard]).nodeId === this.self.nodeId))
  }

  shardOf(key: Bytes): number {
    return shardOfSlot(slotOf(key), Math.max(1, this.status.shardCount))
  }

  /** Returns the broker IDs of the shard's voters: all of them, those that are up, and those of them that are in sync. */
  replicasOf(shard: number): Readonly<Record<'all' | 'live' | 'inSync', readonly number[]>> {
    const voters = this.status.shards[shard]?.voters ?? []
    const liveOf = (names: readonly string[]) =>
      names.flatMap(name => this.liveByName.get(name)?.nodeId ?? [])
    return {
      all: voters.flatMap(name => this.ids.get(name) ?? []),
      live: liveOf(voters),
      inSync: liveOf(voters.filter(name => !this.lagging.has(`${shard} ${name}`))),
    }
  }

  /** Returns the leader. During an election it returns a live voter or this node, where requests wait for the result. */
  private brokerFor(shard: ShardStatus | undefined): Broker {
    const name = [shard?.leader ?? '', ...(shard?.voters ?? [])].find(each => this.liveByName.has(each))
    return name === undefined ? this.self : this.liveByName.get(name)!
  }
}

function isUp({ state, isUnreachable }: NodeStatus): boolean {
  return (state === 'alive' || state === 'leaving') && isUnreachable !== true
}
