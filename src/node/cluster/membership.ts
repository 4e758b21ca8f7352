import { thisRelease } from '../../commands/machine/release.ts'
import { hasCode, isTransient, RoundhouseError } from '../../errors.ts'
import { sleep } from '../../lib/clock.ts'
import type { FoundRequest, JoinRequest, UnfitAnswer } from '../../metadata/commands.ts'
import { levelOfNode } from '../../metadata/feature-level.ts'
import { differencesOf, metaGroup, type RegisteredNode } from '../../metadata/metadata.ts'
import type { Host } from '../../shard/host.ts'
import type { NodeOptions } from '../node-options.ts'
import { callPeer } from '../peer-methods.ts'
import type { Controller } from './controller.ts'

/**
 * How a node comes into a cluster: it founds one, joins one, or is a member already; and how it learns of its removal. Which
 * cluster a directory belongs to is decided once and noted durably before anything is promised in it.
 */

/** A member asks now and then whether it was removed while it was down; a leaving one with every heartbeat. */
const heartbeatsBetweenRemovalChecks = 10
const joinPauseMs = 300
const askTimeoutMs = 3_000
const firstMetaReplica = 1
const firstShardReplica = 2

export interface MembershipOptions {
  readonly node: NodeOptions
  readonly host: Host
  readonly controller: Controller
  readonly isStopping: () => boolean
  /** False while another process may be running with a copy of this data directory. */
  readonly mayAnnounce: () => boolean
  /** Of nodes that this one has heard of. */
  readonly addresses: () => readonly string[]
  /** Who the members are and where: until the register is here, these are the ways to the others. */
  readonly onMembers: (nodes: readonly RegisteredNode[]) => void
  readonly onLeft: () => void
  readonly onFatal: (error: Error) => void
}

export class Membership {
  clusterId: string | null
  /** Another node has said so since this one was started. Its own copy of the register may be an old one. */
  wasMember = false
  private readonly options: NodeOptions
  private readonly host: Host
  private readonly controller: Controller
  private readonly parent: MembershipOptions
  private isAnnouncing = false
  /** Addresses that the cluster's DNS name had when it last resolved. */
  private resolved: readonly string[] = []
  private looks = 0
  /** A lower bound of the cluster's feature level, learned from rejected registrations. */
  private levelReached = 1

  constructor(options: MembershipOptions) {
    this.parent = options
    this.options = options.node
    this.host = options.host
    this.controller = options.controller
    this.clusterId = options.node.clusterId
  }

  async enter(): Promise<void> {
    const { log } = this.options
    if (this.clusterId === null && this.options.isBootstrap && (await this.mayFound())) {
      await this.found()
      return
    }
    const hadCluster = this.clusterId !== null
    // What an unfinished founding left leads nothing in the cluster that is joined now.
    if (!hadCluster) for (const replica of [...this.host.all()]) await this.host.destroy(replica.id)
    const node = await this.join()
    if (node === null) return
    const metaReplica =
      hadCluster && node.state !== 'joining' ? await this.anotherMetaReplica(node) : node.metaReplica
    await this.host.create(metaGroup, metaReplica)
    log.info('joined', { cluster: this.clusterId, metaReplica })
  }

  /**
   * A start that takes long without having seen the register. After a crash in the middle of joining it knows no other node:
   * the node that is asked again names the addresses. And the replica of the meta shard may have been found damaged only after it
   * was brought back: without the register nothing else would ask for another one.
   */
  async enterAgain(): Promise<void> {
    const node = await this.join()
    if (node === null || this.host.group(metaGroup)?.halted == null) return
    await this.host.create(metaGroup, await this.anotherMetaReplica(node))
  }

  /**
   * The seeds of a member must belong to its cluster; otherwise the data directory is another cluster's. A seed that does not
   * answer is ignored, and so is a foreign one beside one of this cluster: addresses are reused.
   */
  async checkSeeds(): Promise<void> {
    const asked = this.seeds().map(seed => callPeer(this.options.peers, seed, 'cluster', {}, askTimeoutMs))
    const answers = await Promise.allSettled(asked)
    const ours = this.clusterId
    let stranger: string | null = null
    for (const answer of answers) {
      if (answer.status === 'rejected') return
      const theirs = answer.value.clusterId
      if (theirs === ours) return
      stranger ??= theirs
    }
    if (ours !== null && stranger !== null)
      this.parent.onFatal(new RoundhouseError('WRONG_CLUSTER', { ours, theirs: stranger }))
  }

  /** The seeds, and the addresses behind the cluster's DNS name now: members may be there. */
  async findSeeds(): Promise<readonly string[]> {
    await this.resolveName(this.looks++)
    return this.seeds()
  }

  /** A member comes in without its replica of the meta shard: it is damaged, and the cluster gives it another. */
  private async anotherMetaReplica({ nodeId, metaReplica }: RegisteredNode): Promise<number> {
    const unfit = this.host.quarantined
    // Where its configuration is lost as well, the group is unknown and only the id tells.
    const isDamaged = unfit.has(metaReplica) || [...unfit.values()].some(({ group }) => group === metaGroup)
    // Its files could not be read at the start and are tried again: nothing is lost yet.
    if (!isDamaged && this.host.knows(metaReplica)) return metaReplica
    // No trace of it: the journal is lost, and with it votes and acknowledged entries.
    if (!isDamaged) {
      const why = `its replica of the meta shard is gone; to rebuild the node from the others run "roundhouse replace ${nodeId} ${nodeId}", then start it with an empty directory`
      throw new RoundhouseError('STORAGE_FAILED', { what: 'journal', why })
    }
    // An earlier start has asked for the new replica, and ended before it was created.
    if (!this.host.knows(metaReplica)) return metaReplica
    const request = { group: metaGroup, replica: metaReplica }
    const answer = await this.retry(() => this.controller.execute<UnfitAnswer>('META.UNFIT', request))
    return answer?.metaReplica ?? metaReplica
  }

  /**
   * A cluster is founded only after every seed said that it knows of none. Without an answer the node waits: the seed may be
   * a member of the cluster that this node belonged to before it lost its volume.
   */
  private async mayFound(): Promise<boolean> {
    const knowNone = new Set<string>()
    for (let round = 0; !this.parent.isStopping(); round++) {
      const isResolved = await this.resolveName(round)
      const seeds = this.seeds()
      for (const seed of seeds) {
        if (knowNone.has(seed)) continue
        try {
          const { clusterId } = await callPeer(this.options.peers, seed, 'cluster', {}, askTimeoutMs)
          if (clusterId !== null) return false
          knowNone.add(seed)
        } catch (error) {
          if (round % 20 === 0)
            this.options.log.info('waiting for a seed before founding a cluster', {
              seed,
              why: (error as Error).message,
            })
        }
      }
      // A name without addresses is no answer either.
      if (isResolved && seeds.every(seed => knowNone.has(seed))) return true
      await sleep(this.options.clock, joinPauseMs)
    }
    return true
  }

  /** Resolves the cluster's DNS name. False when it has no addresses now; then those it had last still count. */
  private async resolveName(round: number): Promise<boolean> {
    const { discoverSeeds, log } = this.options
    if (discoverSeeds === undefined) return true
    try {
      this.resolved = await discoverSeeds()
      return this.resolved.length > 0
    } catch (error) {
      if (round % 20 === 0) log.info('waiting for the name of the cluster', { why: (error as Error).message })
      return false
    }
  }

  private seeds(): string[] {
    const { seeds, peerAddress } = this.options
    return [...new Set([...seeds, ...this.resolved])].filter(seed => seed !== peerAddress)
  }

  private async found(): Promise<void> {
    const { options, host } = this
    const clusterId = hex(options.random.bytes(16))
    const { shardCount } = options.cluster
    const groups = [
      { group: metaGroup, replica: firstMetaReplica },
      ...Array.from({ length: shardCount }, (_, shard) => ({
        group: shard,
        replica: firstShardReplica + shard,
      })),
    ]
    // A crash on the way leaves replicas without a cluster id; the next start goes on where this one was.
    await Promise.all(
      groups
        .filter(({ replica }) => host.replica(replica) === undefined)
        .map(each => host.found(each.group, each.replica)),
    )
    const request: FoundRequest = {
      clusterId,
      settings: options.cluster,
      firstReplica: firstShardReplica,
      node: { ...this.self(), metaReplica: firstMetaReplica },
    }
    await this.retry(() => this.controller.execute('META.FOUND', request))
    while (this.controller.register === null && !this.parent.isStopping()) await sleep(this.options.clock, 5)
    this.setCluster(this.controller.register?.clusterId ?? clusterId)
    options.log.info('founded a cluster', { cluster: this.clusterId, shards: shardCount })
  }

  private async join(): Promise<RegisteredNode | null> {
    const { options } = this
    if (this.clusterId === null && this.ways().length === 0 && options.discoverSeeds === undefined)
      throw new RoundhouseError('NOT_READY', {
        why: 'this directory belongs to no cluster: start with --bootstrap to found one, or with --seed HOST:PORT to join one',
      })
    for (let round = 0; !this.parent.isStopping(); round++) {
      await this.resolveName(round)
      for (const seed of this.ways()) {
        const request = this.joinRequest()
        try {
          const { clusterId, node, nodes } = await callPeer(
            options.peers,
            seed,
            'join',
            request,
            askTimeoutMs,
          )
          if (this.clusterId !== null && this.clusterId !== clusterId)
            throw new RoundhouseError('WRONG_CLUSTER', { ours: this.clusterId, theirs: clusterId })
          this.setCluster(clusterId)
          this.wasMember = true
          this.parent.onMembers(nodes)
          return node
        } catch (error) {
          if (!isTransient(error) && !this.relaxHold(error, request)) throw error
          if (round % 20 === 0) options.log.info('waiting to join', { seed, why: (error as Error).message })
        }
      }
      await sleep(this.options.clock, joinPauseMs)
    }
    return null
  }

  /** Whom to ask: the seeds, and who has sent a heartbeat. */
  private ways(): string[] {
    const heardOf = this.parent.addresses().filter(address => address !== this.options.peerAddress)
    return [...new Set([...this.seeds(), ...heardOf])]
  }

  private joinRequest(): JoinRequest {
    const { expected } = this.options
    return expected === undefined ? this.self() : { ...this.self(), expected }
  }

  private self(): Omit<JoinRequest, 'expected'> {
    const { nodeId, storeId, peerAddress, clientAddress, zone } = this.options
    return { nodeId, storeId, peerAddress, clientAddress, zone, level: this.allowedLevel }
  }

  /**
   * The level that this node registers. The cluster rises to the lowest registered level, so a lower one holds it back
   * even under a metadata leader whose release does not know the setting. A hold cannot lower the cluster's level.
   */
  private get allowedLevel(): number {
    const reached = Math.max(this.levelReached, this.controller.register?.level ?? 1)
    return Math.min(this.level, Math.max(this.options.featureLevelMax ?? this.level, reached))
  }

  /** Returns true if only the hold made the cluster reject `request`. The next request then offers a higher level. */
  private relaxHold(error: unknown, { level = 1 }: JoinRequest): boolean {
    if (!hasCode(error, 'RELEASE_TOO_OLD') || level >= this.level) return false
    this.levelReached = Math.max(this.levelReached, level + 1)
    return true
  }

  /** Logs what `feature_level_max` does in this cluster. */
  reportHold(): void {
    const { featureLevelMax = this.level, log } = this.options
    if (featureLevelMax >= this.level) return
    const fields = { featureLevelMax, cluster: this.controller.register?.level, release: this.level }
    if (this.allowedLevel > featureLevelMax)
      log.warn('the cluster is already above feature_level_max and cannot be rolled back', fields)
    else log.info('feature_level_max holds the feature level until the upgrade is finalized', fields)
  }

  private get level(): number {
    return (this.options.release ?? thisRelease).level
  }

  /** The others may have written what this release can't read: replicas that meet it stop, and so does the node. */
  refuseOlderRelease(): void {
    const { register } = this.controller
    if (register === null || register.level <= this.level) return
    const { nodeId: node } = this.options
    throw new RoundhouseError('RELEASE_TOO_OLD', { node, supported: this.level, level: register.level })
  }

  /**
   * A member that is started with other settings than its cluster has is refused as a joiner is: what a person wrote would
   * silently not be so, and on all nodes after a rolling restart.
   */
  refuseOtherSettings(): void {
    const { register } = this.controller
    if (register === null) return
    const differences = differencesOf(this.options.expected ?? {}, register.settings)
    if (differences !== null) throw new RoundhouseError('SETTINGS_DIFFER', { differences })
  }

  private setCluster(clusterId: string): void {
    this.clusterId = clusterId
    this.options.setClusterId(clusterId)
  }

  /**
   * Tells the register when this node's addresses, or what its release supports, are not what it holds; at each change of
   * it, for this node's copy may have been an old one at the start.
   */
  async announce(): Promise<void> {
    try {
      this.refuseOlderRelease()
    } catch (error) {
      this.parent.onFatal(error as Error)
      return
    }
    const own = this.controller.register?.nodes.find(node => node.nodeId === this.options.nodeId)
    const request = this.joinRequest()
    if (own === undefined || this.isAnnouncing || !this.parent.mayAnnounce()) return
    const isSame =
      own.peerAddress === request.peerAddress &&
      own.clientAddress === request.clientAddress &&
      own.zone === request.zone &&
      levelOfNode(own) === request.level
    if (isSame) return
    this.isAnnouncing = true
    try {
      await this.retry(() => this.controller.execute('META.JOIN', request))
    } catch (error) {
      // It was let go while it was down, and its copy of the register is older than that.
      if (hasCode(error, 'NOT_MEMBER')) this.parent.onLeft()
      else if (!this.relaxHold(error, request)) this.parent.onFatal(error as Error)
    } finally {
      this.isAnnouncing = false
    }
  }

  private async retry<Answer>(work: () => Promise<Answer>): Promise<Answer | null> {
    while (!this.parent.isStopping()) {
      try {
        return await work()
      } catch (error) {
        if (!isTransient(error)) throw error
        await sleep(this.options.clock, 50)
      }
    }
    return null
  }

  /** A node may never receive the entry that removes it, since it has left the meta shard by then. So it asks. */
  checkRemoval(address: string, heartbeat: number): void {
    const own = this.controller.register?.nodes.find(node => node.nodeId === this.options.nodeId)
    if (own?.state !== 'leaving' && heartbeat % heartbeatsBetweenRemovalChecks !== 1) return
    callPeer(this.options.peers, address, 'cluster', {}, askTimeoutMs).then(
      answer => {
        if (answer.hasLeft) this.parent.onLeft()
        else this.wasMember = true
      },
      () => {
        // The next heartbeat asks somebody else.
      },
    )
  }
}

function hex(bytes: Uint8Array): string {
  return Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('')
}
