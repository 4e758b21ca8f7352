/**
 * Keeps a node that has lost its data directory from serving an empty cluster in place of its former one.
 *
 * The former cluster keeps sending heartbeats, which list this node's ID with another store. A node that receives one creates no
 * cluster. If the others were silent while it waited, and it has created one, it stops as soon as they are back. It remembers
 * the caller durably in both cases, because a supervisor restarts it, and the others may be silent again by then.
 *
 * The exception is a cluster that has been started over, and of which one node was left running that serves nothing (`isLeftover`).
 */
import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import type { MemberRecord } from '../../../core/gossip/member.ts'
import type { ClusterMetadata } from '../../../core/metadata/metadata.ts'
import type { NodeOptions } from '../node-options.ts'
import type { Heartbeat } from '../ports.ts'

type Options = Pick<
  NodeOptions,
  'nodeId' | 'storeId' | 'peerAddress' | 'seeds' | 'isBootstrap' | 'startsEmpty' | 'formerPeer' | 'log'
>

/** With fewer lost directories, every shard of three replicas still has a copy, so the cluster can be recovered. */
const emptiedNodesMin = 3

export class FormerCluster {
  /** The address of one of its members, or null if none has called. */
  address: string | null
  /** The address of a leftover node that led a shard at its last heartbeat, or null. No cluster may be created beside it. */
  servingLeftover: string | null = null
  private readonly options: Options
  /** The members that have called since this node has had a cluster of its own. They are fewer than that cluster's. */
  private readonly callers = new Set<string>()
  private hasReportedLeftover = false

  constructor(options: Options) {
    this.options = options
    if (options.startsEmpty === true) options.formerPeer?.keep(null)
    this.address = options.formerPeer?.load() ?? null
  }

  /** Checks a heartbeat that a node without a cluster has received. */
  observeAsNew({ view }: Heartbeat): void {
    if (!this.options.isBootstrap || this.formerSelfIn(view) === undefined) return
    const { peerAddress, leads } = view[0]!
    if (!this.isLeftover(view)) this.remember(peerAddress)
    // This is not stored, because a leader without a quorum steps down within seconds. Only a sole voter does not.
    else this.servingLeftover = leads.length > 0 ? peerAddress : null
  }

  /** A seed that rejects the join of a node without a cluster for its store lists it too. */
  observeRejection(seed: string, error: unknown): void {
    const { isBootstrap, startsEmpty } = this.options
    if (isBootstrap && startsEmpty !== true && hasCode(error, 'STORE_MISMATCH')) this.remember(seed)
  }

  /** Checks a heartbeat that a member has received. Sets `address` if the node must stop. */
  observeAsMember({ clusterId, view }: Heartbeat, own: ClusterMetadata): void {
    // Unrelated clusters may have the same node IDs, and late DNS can lead one to the other.
    if (clusterId === own.clusterId || this.formerSelfIn(view)?.peerAddress !== this.options.peerAddress)
      return
    const { nodeId, storeId, peerAddress } = view[0]!
    // A member that has just started withholds its cluster's ID, and may not know yet that this node was replaced.
    if (own.nodes.some(node => node.storeId === storeId || node.lostStoreId === storeId)) return
    if (this.isLeftover(view) && view[0]!.leads.length === 0) {
      this.reportLeftover(view[0]!)
      return
    }
    // The operator has declared the other cluster lost by restoring into this one.
    if ((own.restore?.note ?? '') !== '' || own.restoresEnded !== undefined) return
    // A few survivors of a lost cluster must not stop its larger replacement.
    const memberCount = own.nodes.filter(({ state }) => state !== 'left').length
    if (this.callers.add(nodeId).size >= memberCount) this.remember(peerAddress)
  }

  /** Why a node that has a cluster must not run, or null. */
  get error(): RoundhouseError | null {
    const { address, options } = this
    return address === null ? null : new RoundhouseError('FORMER_CLUSTER', { node: options.nodeId, address })
  }

  /** Must be called before the node records its cluster. */
  forget(): void {
    if (this.address !== null) this.options.formerPeer?.keep(null)
    this.address = null
  }

  /**
   * Whether the sender of this view is the only member of its cluster besides this node and its seeds. The node creates a cluster only
   * once every seed has responded that it has none, so all the others have then lost their directories. A minority is not enough:
   * any two nodes can be the quorum of a shard, and would keep serving it beside the new cluster.
   */
  private isLeftover(view: readonly MemberRecord[]): boolean {
    const { peerAddress, seeds } = this.options
    const isOwn = (member: MemberRecord) =>
      member.peerAddress === peerAddress || seeds.includes(member.peerAddress)
    const others = view.slice(1).filter(({ state }) => state !== 'left')
    return !isOwn(view[0]!) && others.length >= emptiedNodesMin && others.every(isOwn)
  }

  private reportLeftover({ nodeId, peerAddress }: MemberRecord): void {
    if (this.hasReportedLeftover) return
    this.hasReportedLeftover = true
    this.options.log.warn(
      'a node of an earlier cluster is still running and cannot join this one; to add it, restart it with an empty data directory',
      { caller: nodeId, address: peerAddress },
    )
  }

  private formerSelfIn(view: readonly MemberRecord[]): MemberRecord | undefined {
    const { nodeId, storeId, startsEmpty } = this.options
    if (startsEmpty === true) return undefined
    return view.find((each, i) => i > 0 && each.nodeId === nodeId && each.storeId !== storeId)
  }

  private remember(address: string): void {
    if (this.address !== null) return
    this.address = address
    this.options.formerPeer?.keep(address)
  }
}
