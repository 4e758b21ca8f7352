import { RoundhouseError } from '../../../base/errors.ts'
import type { Member } from '../../../core/raft/member.ts'
import { localLongRunner } from '../jobs/local-long-runner.ts'
import type { ReplicaRecovery } from '../ports.ts'
import {
  blankConfiguration,
  type Configuration,
  encodeConfiguration,
  initialConfiguration,
  initialPosition,
} from '../replica/configuration.ts'
import { busyMs, Replica } from '../replica/replica.ts'
import type { ReplicaOptions } from '../replica/replica-options.ts'
import { Backlog } from './backlog.ts'
import { spaceOf } from './full-disk.ts'
import type { HostOptions, Loop } from './host-options.ts'
import type { JournalWriter } from './journal-writer.ts'

/** The initial state of a replica: its state as of index `applied`, and Raft's term and vote. */
export type StartingPoint = Pick<ReplicaOptions<Replica>, 'id' | 'configuration' | 'applied' | 'hardState'>

/** A replica that must never participate again. `group` is null if its configuration is lost. */
export interface Quarantined {
  readonly group: number | null
  readonly shardEpoch: number
  readonly reason: string
}

/** A replica, in any state, of a shard that has been doubled. */
export type Parent = Pick<Replica, 'id' | 'group' | 'shardEpoch'>

export interface Unreadable {
  readonly group: number | null
  readonly shardEpoch: number
  readonly recovery: ReplicaRecovery
  readonly why: string
}

interface ReplicasOptions extends Pick<ReplicaOptions<Replica>, 'prefetcher' | 'snapshotFor' | 'loadImage'> {
  readonly host: HostOptions
  readonly loop: Loop
  readonly journal: JournalWriter
  readonly onHalt: (replica: Replica) => void
}

/**
 * The replicas of this node. They are created and destroyed only as the meta shard directs. A message never creates
 * one, because a destroyed replica that returned with an empty log could vote twice.
 */
export class Replicas {
  private readonly options: ReplicasOptions
  private readonly backlog: Backlog
  private readonly byId = new Map<number, Replica>()
  /** The replicas for which `isCurrent` is true, and the newest of them in each group. */
  private readonly currentById = new Map<number, Replica>()
  private readonly byGroup = new Map<number, Replica>()
  /** The shard epoch that the node's metadata shows. */
  shardEpoch = 0
  readonly quarantined = new Map<number, Quarantined>()
  /** Replicas whose files were unreadable at startup. They are retried (recovery.ts). */
  readonly unreadable = new Map<number, Unreadable>()
  /** The replicas whose snapshot install has run out of space and is being retried, with the first cause. */
  readonly uninstalled = new WeakMap<Replica, string>()

  constructor(options: ReplicasOptions) {
    this.options = options
    this.backlog = new Backlog(options.host.clock, Math.max(busyMs, options.host.timeoutMsMax ?? 0))
  }

  get(id: number): Replica | undefined {
    return this.byId.get(id)
  }

  /** This node's replica of a group, the newest if there are two. */
  ofGroup(group: number, shardEpoch = this.shardEpoch): Replica | undefined {
    if (shardEpoch === this.shardEpoch) return this.byGroup.get(group)
    return [...this.all()].findLast(each => each.group === group && each.shardEpoch === shardEpoch)
  }

  /** Whether a replica's group number has the meaning that it has in the node's metadata. System groups never double. */
  isCurrent({ group, shardEpoch }: Pick<Quarantined, 'group' | 'shardEpoch'>): boolean {
    return (
      shardEpoch === this.shardEpoch ||
      group === null ||
      this.options.host.freeSpace?.isOfUsers(group) === false
    )
  }

  /** The replicas that serve calls. The others are parents, or children of a doubling that the node's metadata does not show yet. */
  current(): Iterable<Replica> {
    return this.currentById.values()
  }

  parents(): Parent[] {
    if (this.shardEpoch === 0) return []
    const unopened = [...this.quarantined, ...this.unreadable].flatMap(([id, { group, shardEpoch }]) =>
      group === null || this.byId.has(id) ? [] : [{ id, group, shardEpoch }],
    )
    return [...this.all(), ...unopened].filter(
      each => each.shardEpoch < this.shardEpoch && !this.isCurrent(each),
    )
  }

  /** Whether a parent on this node has the slots of the shard. Null stands for any shard. */
  hasAncestor(shard: number | null): boolean {
    return this.parents().some(
      each => shard === null || shard >> (this.shardEpoch - each.shardEpoch) === each.group,
    )
  }

  /** Makes the replicas of that shard epoch the current ones. */
  setShardEpoch(shardEpoch: number): void {
    if (shardEpoch === this.shardEpoch) return
    this.shardEpoch = shardEpoch
    this.currentById.clear()
    this.byGroup.clear()
    for (const replica of this.all()) this.index(replica)
  }

  private index(replica: Replica): void {
    if (!this.isCurrent(replica)) return
    this.currentById.set(replica.id, replica)
    const sibling = this.byGroup.get(replica.group)
    if (sibling === undefined || sibling.id < replica.id) this.byGroup.set(replica.group, replica)
  }

  get size(): number {
    return this.byId.size
  }

  all(): Iterable<Replica> {
    return this.byId.values()
  }

  /** Whether this node has the replica, in any state. */
  has(id: number): boolean {
    return this.byId.has(id) || this.quarantined.has(id) || this.unreadable.has(id)
  }

  /** Creates the only voter of a new group. Resolves when it is durable. */
  async found(group: number, id: number): Promise<void> {
    const configuration = initialConfiguration(group, { replica: id, node: this.options.host.nodeId })
    const replica = await this.start(id, configuration, initialPosition(configuration))
    replica.raft.campaign()
    this.options.loop.touch(replica)
  }

  /**
   * Creates a replica that waits for its group's leader. Given the group's `first` replica, it starts from the initial
   * configuration. It then needs no snapshot if the group's log is still uncompacted, as in a new cluster.
   */
  async create(group: number, id: number, first: Member | null = null, shardEpoch = 0): Promise<void> {
    if (this.has(id)) return
    // The log of a child starts at its parent's last entry, so it always needs a snapshot.
    const configuration =
      first === null || shardEpoch > 0
        ? blankConfiguration(group, shardEpoch)
        : initialConfiguration(group, first)
    await this.start(id, configuration, initialPosition(configuration))
  }

  /** Records a new replica whose log starts after `applied`, and opens it. Its initial rows, if any, must already be in a checkpoint. */
  async start(
    id: number,
    configuration: Configuration,
    applied: StartingPoint['applied'],
    term = applied.term,
  ): Promise<Replica> {
    const hardState = { term, vote: 0, commit: applied.index }
    const reset = applied.index > 0 ? { reset: applied } : {}
    const bytes = encodeConfiguration(configuration)
    await this.options.journal.persist({
      replica: id,
      hardState,
      entries: [],
      configuration: bytes,
      ...reset,
    })
    return this.byId.get(id) ?? this.open({ id, configuration, applied, hardState })
  }

  /** Starts a replica that is already durable. */
  open({ id, configuration, applied, hardState }: StartingPoint): Replica {
    const { host, loop, snapshotFor, loadImage, onHalt } = this.options
    const { journal, state, clock, random, raft, clusterMs, tableOf, log, freeSpace } = host
    const replica = new Replica({
      id,
      journal,
      state: state.open(id),
      table: tableOf(configuration.group),
      clock,
      random,
      log,
      longRunner: host.longRunner ?? localLongRunner(tableOf(configuration.group), host.schedule),
      prefetcher: this.options.prefetcher,
      delays: loop.delays,
      backlog: this.backlog,
      touch: each => loop.touch(each),
      raft,
      tickMs: host.tickMs,
      timeoutMsMax: host.timeoutMsMax,
      subscribers: host.subscribers,
      hardState,
      configuration,
      applied,
      onHalt: (halted, why, isPermanent) => {
        if (isPermanent) this.quarantine(id, halted.configuration, why)
        else this.reportQuarantine(halted.group, id, why)
        onHalt(halted)
      },
      snapshotFor,
      loadImage,
      clusterMs,
      level: host.level,
      shardCount: host.shardCount,
      ...(freeSpace?.isOfUsers(configuration.group)
        ? { spaceOf: current => spaceOf(current, freeSpace, host.nodeId) }
        : {}),
    })
    this.byId.set(id, replica)
    this.index(replica)
    loop.touch(replica)
    return replica
  }

  /** Permanently excludes a replica. It never sends messages or votes again, even after a restart. */
  quarantine(id: number, configuration: Configuration | null, reason: string): void {
    const group = configuration?.group ?? null
    this.reportQuarantine(group, id, reason)
    this.unreadable.delete(id)
    this.quarantined.set(id, { group, shardEpoch: configuration?.doublings ?? 0, reason })
    if (configuration === null || configuration.quarantined !== undefined) return
    const bytes = encodeConfiguration({ ...configuration, quarantined: reason })
    this.options.journal.add({ replica: id, hardState: null, entries: [], configuration: bytes })
    this.options.loop.wake()
  }

  private reportQuarantine(group: number | null, replica: number, why: string): void {
    const { log, onNotice } = this.options.host
    log.error('replica is quarantined', { group, replica, why })
    onNotice?.({ kind: 'quarantine', group, replica, why })
  }

  /** See `MemberDetails`. */
  get failures(): string[] {
    const [unreadable] = this.unreadable.values()
    const [uninstalled] = [...this.all()].flatMap(replica => this.uninstalled.get(replica) ?? [])
    return [
      ...(unreadable === undefined ? [] : [`cannot read a replica: ${unreadable.why}`]),
      ...(uninstalled === undefined ? [] : [`has no space to install a snapshot: ${uninstalled}`]),
    ]
  }

  /** Destroys a replica that has left its group. A durable mark precedes the deletion, so a crash only delays it. */
  async destroy(id: number): Promise<void> {
    const replica = this.byId.get(id)
    const known = replica ?? this.quarantined.get(id) ?? this.unreadable.get(id)
    if (known === undefined) return
    this.quarantined.delete(id)
    this.unreadable.delete(id)
    if (replica !== undefined) {
      replica.close(new RoundhouseError('NOT_LEADER', { shard: replica.group, leader: null, address: null }))
      this.byId.delete(id)
      this.currentById.delete(id)
      if (this.byGroup.get(replica.group) === replica) this.byGroup.delete(replica.group)
    }
    await this.markDestroyed(id, known.group ?? 0)
    await this.erase(id)
  }

  /** Until `start` replaces this mark, a restart deletes whatever is stored under the ID. */
  markDestroyed(id: number, group: number): Promise<void> {
    const configuration = encodeConfiguration({
      ...blankConfiguration(group),
      quarantined: 'it was being destroyed',
      isDestroyed: true,
    })
    return this.options.journal.persist({ replica: id, hardState: null, entries: [], configuration })
  }

  /** Deletes a replica that is marked as destroyed. The tombstone comes last, because it also removes the mark. */
  async erase(id: number): Promise<void> {
    const { journal, state } = this.options.host
    // Deleting the rows may wait for a checkpoint or for disk space, and the entries must not hold journal segments meanwhile.
    const last = journal.lastIndex(id)
    journal.compact(id, last, journal.term(id, last) ?? 0)
    await state.destroy(id)
    await this.options.journal.remove(id)
  }
}
