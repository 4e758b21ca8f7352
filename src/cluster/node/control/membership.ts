import { hasCode, isTransient, notReady, RoundhouseError } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { thisRelease } from '../../../core/commands/machine/release.ts'
import type { BootstrapRequest, JoinRequest, UnfitResponse } from '../../../core/metadata/commands.ts'
import { levelIn, levelOfNode } from '../../../core/metadata/feature-level.ts'
import {
  type ClusterMetadata,
  differencesOf,
  metaGroup,
  type NodeRecord,
} from '../../../core/metadata/metadata.ts'
import type { Host } from '../../shard/loop/host.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { NodeOptions } from '../node-options.ts'
import { Component } from '../part.ts'
import { callPeer } from '../peer-methods.ts'
import type { Heartbeat } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Controller } from './controller.ts'
import { FormerCluster } from './former-cluster.ts'
import type { NodeTable } from './node-table.ts'
import type { ProcessGuard } from './process-guard.ts'

/**
 * How a node enters a cluster (it bootstraps one, joins one, or is already a member) and how it learns of its removal.
 * A directory's cluster is chosen once and recorded durably before the node votes or acknowledges anything in it.
 */

/** How often a member checks whether it was removed while it was down. A leaving node checks with every heartbeat. */
const heartbeatsBetweenRemovalChecks = 10
const joinPauseMs = 300
const backupsPauseMs = 2_000
const requestTimeoutMs = 3_000
const firstMetaReplica = 1
const firstShardReplica = 2

export interface MembershipOptions extends Pick<NodeContext, 'host' | 'onFatal'> {
  readonly node: NodeOptions
  readonly controller: Controller
  readonly phase: { readonly isStopping: boolean }
  readonly processGuard: Pick<ProcessGuard, 'mayAnnounce'>
  readonly nodes: Pick<NodeTable, 'knownAddresses' | 'note'>
  readonly onLeft: () => void
}

export class Membership extends Component<MembershipOptions> {
  clusterId: string | null = this.options.node.clusterId
  /** Whether the membership was confirmed since this node started. If not, a removal predates the start, and the node may rejoin. */
  wasMember = false
  private readonly node: NodeOptions = this.options.node
  private readonly host: Host = this.options.host
  private readonly controller: Controller = this.options.controller
  private readonly former = new FormerCluster(this.options.node)
  /** The address of a caller that has sent a heartbeat for this node's ID, and was not admitted. */
  private deniedCaller: string | null = null
  private isAnnouncing = false
  /** The addresses from the last successful lookup of the cluster's DNS name. */
  private resolved: readonly string[] = []
  private lookups = 0
  /** A lower bound of the cluster's feature level, learned from rejected registrations. */
  private levelReached = 1
  /** The cluster's replication factor when it was last compared with this node's setting. */
  private factorReported = 0

  async enter(): Promise<void> {
    const { log } = this.node
    // A directory without a cluster may be given a replica ID that it has used before, so the unfinished deletions must end first.
    if (this.clusterId === null) await Promise.all(this.host.recovery.erasures)
    if (this.clusterId === null && this.node.isBootstrap && (await this.mayBootstrap())) {
      const awaitsRestore = this.node.awaitsRestore === true || (await this.hasBackups())
      if (this.options.phase.isStopping) return
      if (this.former.address === null) return await this.bootstrap(awaitsRestore)
    }
    if (this.former.address !== null && this.node.isBootstrap)
      log.warn(
        'this node has been a member of another cluster, so it joins that one and creates none; if that cluster is lost, stop its nodes and start this one once with --start-empty',
        { address: this.former.address },
      )
    const hadCluster = this.clusterId !== null
    // Replicas from an unfinished bootstrap have no place in the cluster that this node is about to join.
    if (!hadCluster) await this.discard(replica => replica.configuration.index > 0)
    const node = await this.join()
    if (node === null) return
    const metaReplica =
      hadCluster && node.state !== 'joining' ? await this.usableMetaReplica(node) : node.metaReplica
    await this.host.replicas.create(metaGroup, metaReplica)
    log.info('joined', { cluster: this.clusterId, metaReplica })
  }

  /** Checks whether a heartbeat comes from a cluster that this node belonged to before it lost its directory. */
  observe(heartbeat: Heartbeat): void {
    const { metadata } = this.controller
    if (this.clusterId === null) this.former.observeAsNew(heartbeat)
    else if (metadata !== null) this.former.observeAsMember(heartbeat, metadata)
    const { error } = this.former
    if (this.clusterId !== null && error !== null) this.options.onFatal(error)
  }

  /**
   * Called if a caller that was not admitted lists this node as a member. A node that has lost its directory no longer knows its members'
   * addresses, and may have lost the peer secret too. The caller has proved nothing, so nothing is stored: it only keeps this process from
   * creating a cluster.
   */
  observeDenied(caller: string): void {
    const { isBootstrap, startsEmpty, log } = this.node
    if (this.clusterId !== null || !isBootstrap || startsEmpty === true || this.deniedCaller !== null) return
    this.deniedCaller = caller
    log.error(
      'a caller that this node does not admit lists it as a member, so the node creates no cluster; give it the --trusted-networks or the credentials of that cluster, or start it once with --start-empty',
      { caller },
    )
  }

  /** Throws if a heartbeat of the node's former cluster has stopped an earlier process. */
  rejectFormerMember(): void {
    const { error } = this.former
    if (this.clusterId !== null && error !== null) throw error
  }

  /** Destroys replicas that were created before the directory had a cluster. No other node has seen them. */
  private async discard(isLeftover: (replica: Replica) => boolean): Promise<void> {
    for (const { id } of [...this.host.all()].filter(isLeftover)) await this.host.destroy(id)
  }

  /**
   * Joins again when a start has not seen the metadata for a long time. After a crash during a join, the node knows no
   * other members, and the response supplies their addresses. The meta replica may also have turned out to be corrupt
   * after it was opened, and without metadata nothing else would request a replacement.
   */
  async enterAgain(): Promise<void> {
    const node = await this.join()
    if (node === null || this.host.group(metaGroup)?.halted == null) return
    await this.host.replicas.create(metaGroup, await this.usableMetaReplica(node))
  }

  /**
   * Stops the node if all of its seeds belong to another cluster, which means that it has the wrong data directory. One
   * foreign seed is not enough if another is silent or belongs to this cluster, because addresses are reused. For the
   * same reason, the other members count too if the seeds are members' addresses.
   */
  async checkSeeds(): Promise<void> {
    const seeds = this.seeds()
    let theirs = await this.otherClusterAt(seeds)
    if (theirs !== null && seeds.every(seed => this.options.nodes.knownAddresses.includes(seed))) {
      this.node.log.warn('the seeds belong to another cluster; check --data-dir, --seed and DNS', {
        seeds,
        theirs,
      })
      theirs = await this.otherClusterAt(this.contacts())
    }
    const ours = this.clusterId
    if (ours !== null && theirs !== null)
      this.options.onFatal(new RoundhouseError('WRONG_CLUSTER', { ours, theirs }))
  }

  /** The ID of another cluster, or null if any of the addresses is silent or belongs to this one. */
  private async otherClusterAt(addresses: readonly string[]): Promise<string | null> {
    const requests = addresses.map(address =>
      callPeer(this.node.peers, address, 'cluster', {}, requestTimeoutMs),
    )
    let foreign: string | null = null
    for (const response of await Promise.allSettled(requests)) {
      if (response.status === 'rejected' || response.value.clusterId === this.clusterId) return null
      foreign ??= response.value.clusterId
    }
    return foreign
  }

  /** The seeds and the current addresses behind the cluster's DNS name. */
  async findSeeds(): Promise<readonly string[]> {
    await this.resolveName(this.lookups++)
    return this.seeds()
  }

  /** Returns the ID of the meta replica for a member that could not open its own. A corrupt one is replaced. */
  private async usableMetaReplica({ nodeId, metaReplica }: NodeRecord): Promise<number> {
    const unfit = this.host.replicas.quarantined
    // If the configuration is lost too, the group is unknown and only the ID identifies the replica.
    const isCorrupt = unfit.has(metaReplica) || [...unfit.values()].some(({ group }) => group === metaGroup)
    // Its files were unreadable at startup and will be retried, so nothing is lost yet.
    if (!isCorrupt && this.host.replicas.has(metaReplica)) return metaReplica
    // There is no trace of the replica. The journal is lost, along with votes and acknowledged entries.
    if (!isCorrupt) {
      const why = `the replica of the meta shard is missing; to rebuild this node from the others, run "roundhouse replace ${nodeId} ${nodeId}", then start it with an empty directory`
      throw new RoundhouseError('STORAGE_FAILED', { what: 'journal', why })
    }
    // An earlier process requested the replacement and exited before it created it.
    if (!this.host.replicas.has(metaReplica)) return metaReplica
    const request = { group: metaGroup, replica: metaReplica }
    const response = await this.retry(() => this.controller.execute<UnfitResponse>('META.UNFIT', request))
    return response?.metaReplica ?? metaReplica
  }

  /**
   * Returns true once every seed has reported that it belongs to no cluster, and no former cluster has called in time. The node
   * waits for a silent seed, which may be a member of the cluster that this node belonged to before it lost its volume.
   */
  private async mayBootstrap(): Promise<boolean> {
    const { clock, bootstrapWaitMs = 0, startsEmpty } = this.node
    const earliestMs = clock.now() + (startsEmpty === true ? 0 : bootstrapWaitMs)
    const withoutCluster = new Set<string>()
    for (let round = 0; !this.options.phase.isStopping && this.former.address === null; round++) {
      const isResolved = await this.resolveName(round)
      const seeds = this.seeds()
      for (const seed of seeds) {
        if (withoutCluster.has(seed)) continue
        try {
          const { clusterId } = await callPeer(this.node.peers, seed, 'cluster', {}, requestTimeoutMs)
          if (clusterId !== null) return false
          withoutCluster.add(seed)
        } catch (error) {
          if (round % 20 === 0)
            this.node.log.info('waiting for a seed before bootstrapping a cluster', {
              seed,
              why: (error as Error).message,
            })
        }
      }
      // A DNS name without addresses counts as a silent seed.
      const leftMs = earliestMs - clock.now()
      const { servingLeftover } = this.former
      if (servingLeftover !== null && round % 20 === 19)
        this.node.log.warn(
          'a node of an earlier cluster still leads shards, so this node creates no cluster; to start over, stop that node and restart this one',
          { address: servingLeftover },
        )
      const isUnopposed =
        this.deniedCaller === null &&
        servingLeftover === null &&
        seeds.every(seed => withoutCluster.has(seed))
      if (isResolved && isUnopposed && leftMs <= 0) return true
      await sleep(clock, leftMs > 0 ? Math.min(Math.ceil(leftMs), joinPauseMs) : joinPauseMs)
    }
    return false
  }

  /** Whether the backup directory shows that a cluster has existed. Storage that fails may hide one, so the node waits for it. */
  private async hasBackups(): Promise<boolean> {
    const { findBackup, startsEmpty, log, clock } = this.node
    if (findBackup === undefined || startsEmpty === true) return false
    for (let round = 0; !this.options.phase.isStopping && this.former.address === null; round++) {
      try {
        const path = await findBackup()
        if (path !== null)
          log.warn(
            'the backup directory has backups of another cluster, so the new one rejects clients until "roundhouse restore" has finished; to serve it empty, run "roundhouse restore --give-up"',
            { path },
          )
        return path !== null
      } catch (error) {
        if (round % 10 === 0)
          log.error(
            'cannot create a cluster until the backup directory can be checked for backups of an earlier one; fix it, or start once with --start-empty',
            { why: (error as Error).message },
          )
      }
      await sleep(clock, backupsPauseMs)
    }
    return false
  }

  /** Resolves the cluster's DNS name. Returns false if it has no addresses. A failed lookup keeps the previous ones. */
  private async resolveName(round: number): Promise<boolean> {
    const { discoverSeeds, log } = this.node
    if (discoverSeeds === undefined) return true
    try {
      this.resolved = await discoverSeeds()
      return this.resolved.length > 0
    } catch (error) {
      if (round % 20 === 0)
        log.info('waiting for the DNS name of the cluster to resolve', { why: (error as Error).message })
      return false
    }
  }

  private seeds(): string[] {
    const { seeds, peerAddress } = this.node
    return [...new Set([...seeds, ...this.resolved])].filter(seed => seed !== peerAddress)
  }

  private async bootstrap(awaitsRestore: boolean): Promise<void> {
    const { node: options, host } = this
    const clusterId = Buffer.from(options.random.bytes(16)).toString('hex')
    const { shardCount } = options.cluster
    const shards = Array.from({ length: shardCount }, (_, group) => ({
      group,
      replica: firstShardReplica + group,
    }))
    const groups = [{ group: metaGroup, replica: firstMetaReplica }, ...shards]
    // An unfinished join leaves a blank meta replica.
    await this.discard(replica => replica.configuration.index === 0)
    // A crash at this point leaves replicas without a cluster ID, and the next start resumes from there.
    await Promise.all(
      groups
        .filter(({ replica }) => host.replica(replica) === undefined)
        .map(each => host.replicas.found(each.group, each.replica)),
    )
    const { expected: _, ...self } = this.joinRequest()
    const request: BootstrapRequest = {
      clusterId,
      settings: options.cluster,
      firstReplica: firstShardReplica,
      ...(awaitsRestore && { awaitsRestore }),
      ...(options.isShardCountAuto === true && { isShardCountAuto: true }),
      node: { ...self, metaReplica: firstMetaReplica },
    }
    await this.retry(() => this.controller.execute('META.FOUND', request))
    while (this.controller.metadata === null && !this.options.phase.isStopping)
      await sleep(this.node.clock, 5)
    this.setCluster(this.controller.metadata?.clusterId ?? clusterId)
    options.log.info('bootstrapped a cluster', { cluster: this.clusterId, shards: shardCount })
  }

  private async join(): Promise<NodeRecord | null> {
    const { peers, log, discoverSeeds } = this.node
    if (this.clusterId === null && this.contacts().length === 0 && discoverSeeds === undefined)
      throw notReady(
        'this directory belongs to no cluster: start with --bootstrap to create one, or with --seed HOST:PORT to join one',
      )
    for (let round = 0; !this.options.phase.isStopping; round++) {
      await this.resolveName(round)
      for (const seed of this.contacts()) {
        const request = this.joinRequest()
        try {
          const { clusterId, node, nodes } = await callPeer(peers, seed, 'join', request, requestTimeoutMs)
          if (this.clusterId !== null && this.clusterId !== clusterId)
            throw new RoundhouseError('WRONG_CLUSTER', { ours: this.clusterId, theirs: clusterId })
          // The meta replica is durable before the cluster ID, so a member without one has lost it and its votes. It cannot
          // vote earlier, because a node without a cluster admits no peer. A crash in between repeats this join.
          if (this.clusterId === null) {
            await this.discard(replica => replica.id !== node.metaReplica)
            await this.host.replicas.create(metaGroup, node.metaReplica)
          }
          this.setCluster(clusterId)
          this.wasMember = true
          // The addresses are needed until the metadata arrives.
          this.options.nodes.note(nodes)
          return node
        } catch (error) {
          if (this.clusterId === null) this.former.observeRejection(seed, error)
          if (!isTransient(error) && !this.relaxHold(error, request)) throw error
          if (round % 20 === 0) log.info('waiting to join', { seed, why: (error as Error).message })
        }
      }
      await sleep(this.node.clock, joinPauseMs)
    }
    return null
  }

  /** The addresses to contact: the seeds and the nodes that have sent a heartbeat. */
  private contacts(): string[] {
    const known = this.options.nodes.knownAddresses.filter(address => address !== this.node.peerAddress)
    const { address } = this.former
    return [...new Set([...this.seeds(), ...known, ...(address === null ? [] : [address])])]
  }

  private joinRequest(): JoinRequest {
    const { nodeId, storeId, peerAddress, clientAddress, zone, machine, expected } = this.node
    const self = { nodeId, storeId, peerAddress, clientAddress, zone, level: this.allowedLevel }
    return { ...self, ...(machine !== undefined && { machine }), ...(expected && { expected }) }
  }

  /**
   * The level that this node registers. The cluster rises to the lowest registered level, so registering a lower one *holds* the cluster
   * back, even under a meta leader whose release does not know `feature_level_max`. A hold cannot lower the cluster's level.
   */
  private get allowedLevel(): number {
    const reached = Math.max(this.levelReached, levelIn(this.controller.metadata))
    return Math.min(this.level, Math.max(this.node.featureLevelMax ?? this.level, reached))
  }

  /** Returns true if only the hold made the cluster reject `request`. The next request then offers a higher level. */
  private relaxHold(error: unknown, { level = 1 }: JoinRequest): boolean {
    if (!hasCode(error, 'RELEASE_TOO_OLD') || level >= this.level) return false
    this.levelReached = Math.max(this.levelReached, level + 1)
    return true
  }

  /** Logs what `feature_level_max` does in this cluster. */
  reportHold(): void {
    const { featureLevelMax = this.level, log } = this.node
    if (featureLevelMax >= this.level) return
    const fields = { featureLevelMax, cluster: this.controller.metadata?.level, release: this.level }
    if (this.allowedLevel > featureLevelMax)
      log.warn('the cluster is already above feature_level_max and cannot be rolled back', fields)
    else log.info('feature_level_max holds the feature level until the upgrade is finalized', fields)
  }

  private get level(): number {
    return (this.node.release ?? thisRelease).level
  }

  /**
   * Throws if the cluster's feature level is above this release's, because the log may hold entries that it cannot
   * read.
   */
  rejectOlderRelease(): void {
    const { metadata } = this.controller
    if (metadata === null || metadata.level <= this.level) return
    const { nodeId: node } = this.node
    throw new RoundhouseError('RELEASE_TOO_OLD', { node, supported: this.level, level: metadata.level })
  }

  /**
   * Throws if a member was given settings that differ from the cluster's, as a join would. Otherwise the operator's
   * settings would be ignored silently, and after a rolling restart on every node.
   */
  async rejectOtherSettings(): Promise<void> {
    const { expected = {}, clock, log } = this.node
    for (let round = 0; !this.options.phase.isStopping; round++) {
      this.controller.refresh()
      const isFresh = this.host.group(metaGroup)?.isFresh === true
      const { metadata } = this.controller
      const differences = metadata && differencesOf(expected, metadata)
      if (metadata === null || differences === null) return
      // The replication factor may have changed while this node was down, so only current metadata can rule it out.
      const mayBeOutdated =
        !isFresh && differencesOf(expected, { ...metadata, hasFactorChanged: true }) === null
      if (!mayBeOutdated) throw new RoundhouseError('SETTINGS_DIFFER', { differences })
      if (round % 20 === 0) log.info('waiting for the current cluster metadata', { differences })
      await sleep(clock, joinPauseMs)
    }
  }

  /** Warns, once per change, if the cluster's replication factor is no longer the one in this node's settings. */
  reportOtherFactor(): void {
    const here = this.node.expected?.replicationFactor
    const cluster = this.controller.metadata?.settings.replicationFactor
    if (here === undefined || cluster === undefined || cluster === this.factorReported) return
    this.factorReported = cluster
    if (here === cluster) return
    const message =
      "replication_factor differs from the cluster's and is ignored; update or remove the setting"
    this.node.log.warn(message, { here, cluster })
  }

  private setCluster(clusterId: string): void {
    if (this.clusterId === null) this.former.forget()
    this.node.setClusterId(clusterId)
    this.clusterId = clusterId
  }

  /**
   * Updates the metadata if it has outdated addresses, zone, machine or feature level for this node. This runs after every
   * metadata change, because the local copy may have been stale at startup.
   */
  async announce(): Promise<void> {
    try {
      this.rejectOlderRelease()
    } catch (error) {
      this.options.onFatal(error as Error)
      return
    }
    const own = this.controller.metadata?.nodes.find(node => node.nodeId === this.node.nodeId)
    const request = this.joinRequest()
    if (own === undefined || this.isAnnouncing || !this.options.processGuard.mayAnnounce) return
    const isSame =
      own.peerAddress === request.peerAddress &&
      own.clientAddress === request.clientAddress &&
      own.zone === request.zone &&
      own.machine === (request.machine ?? own.machine) &&
      levelOfNode(own) === request.level
    if (isSame) return
    this.isAnnouncing = true
    try {
      await this.retry(() => this.controller.execute('META.JOIN', request))
    } catch (error) {
      // The node was removed while it was down, and its local metadata predates that.
      if (hasCode(error, 'NOT_MEMBER')) this.options.onLeft()
      else if (!this.relaxHold(error, request)) this.options.onFatal(error as Error)
    } finally {
      this.isAnnouncing = false
    }
  }

  private async retry<Result>(work: () => Promise<Result>): Promise<Result | null> {
    while (!this.options.phase.isStopping) {
      try {
        return await work()
      } catch (error) {
        if (!isTransient(error)) throw error
        await sleep(this.node.clock, 50)
      }
    }
    return null
  }

  /** Current metadata confirms the membership, but stale metadata does not. A leave can finish before `checkRemoval` has confirmed it. */
  confirm({ nodes }: ClusterMetadata): void {
    const own = nodes.find(node => node.nodeId === this.node.nodeId)
    if (own !== undefined && own.state !== 'left' && this.host.group(metaGroup)?.isFresh === true)
      this.wasMember = true
  }

  /** Polls for this node's removal. The node leaves the meta shard first, so it may never receive that entry. */
  checkRemoval(address: string, heartbeat: number): void {
    const own = this.controller.metadata?.nodes.find(node => node.nodeId === this.node.nodeId)
    if (own?.state !== 'leaving' && heartbeat % heartbeatsBetweenRemovalChecks !== 1) return
    callPeer(this.node.peers, address, 'cluster', {}, requestTimeoutMs).then(
      response => {
        if (response.hasLeft) this.options.onLeft()
        else if (response.clusterId === this.clusterId) this.wasMember = true
      },
      () => {
        // A later heartbeat tries another node.
      },
    )
  }
}
