import { invalid, isError, notReady, overloaded, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { pollUntil, sleep } from '../../../base/lib/clock.ts'
import { Leases } from '../../../base/transfer/leases.ts'
import type { RestoreRequest } from '../../../core/metadata/backups.ts'
import {
  type BackupRecord,
  type BackupTarget,
  metaGroup,
  type RestoreRecord,
} from '../../../core/metadata/metadata.ts'
import type { Snapshot } from '../../shard/ports.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component, every, type Part } from '../part.ts'
import { type BarrierStep, callNode, type LeaderBarrier } from '../peer-methods.ts'
import type { Session, Transfer } from '../ports.ts'
import { requireAddress, requireShard, requireSharding } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { confirmedIndex } from '../routing/own-reads.ts'
import type { Coordinator } from '../transactions/coordinator.ts'
import { BarrierCopies } from './barrier-copies.ts'
import type { ClusterBarrier, ShardBarrier, ShardCopy } from './ports.ts'

/** The most copies held or in progress at one node. Each can take as much disk space as its shard. */
const copiesMax = 16
/** A write pause ends by itself even if its coordinator dies. A barrier that takes longer is retried. */
const holdMsMax = 2_000
const barrierAttemptsMax = 3
/** Each of the two waits for transactions in flight takes at most this long, so that both end within their pause. */
const drainMsMax = 800
/** Between attempts, the calls that were paused proceed, and locks without a coordinator are resolved. */
const barrierRetryMs = 1_000
/** Time limit for the advance checkpoints, which keep those at the barrier short. */
const prepareMsMax = 10_000
/** A copy waits for its checkpoint, and pauses between its parts. */
const copyMsMax = 300_000
const pollMs = 10
export const copyReadBytesMax = 1024 * 1024

/** The error that makes the backup take a new barrier. */
const lostBarrier = (shard: number, index: number) =>
  new RoundhouseError('NO_SUCH_TRANSFER', { id: `shard ${shard} at entry ${index}` })

type Options = NodeContext & { readonly transactions: Pick<Coordinator, 'pause' | 'attempts'> }

/**
 * Shard copies for backups. The leader confirms its leadership as for a read, then copies a checkpoint that includes
 * everything it has applied. The copy therefore reflects one committed entry and contains every write acknowledged
 * before the request. The shard keeps serving, and its followers are not involved. The mechanism is the same as for a
 * new replica's snapshot.
 *
 * A *cut* is a barrier across all shards. Every node pauses new client calls. Once all have confirmed, each proposes a
 * VERIFY entry, at which replicas checkpoint, to the shards that it leads, and then all resume. The barrier respects
 * causality: no node accepts a new write while the entries are proposed, so a client that has seen a write after the
 * barrier also writes after it.
 *
 * Before that, the nodes pause transactions across shards and let those in flight finish, so that no shard has a prepared
 * piece at the barrier. The backup checks this in each copy (backup/dump/transactions.ts).
 */
export class ShardCopies extends Component<Options> implements Part {
  readonly periodic = [every(5_000, () => this.held.expire())]
  readonly onStop = { starting: () => this.stop() }
  readonly held: Leases<Snapshot> = new Leases({
    clock: this.options.clock,
    free: snapshot => snapshot.release(),
  })
  private readonly marked = new BarrierCopies(
    this.options.clock,
    (replica, index) => this.copyAt(replica, index),
    replica =>
      !replica.isLeader || replica.wantsCheckpoint || this.options.host.snapshotter.wantsCheckpoint(replica),
  )
  private making = 0
  private processId: string | undefined
  private isStopped = false

  /** Whether a backup is reading from this node, and would have to start over after a doubling. */
  get isInUse(): boolean {
    return this.held.size + this.making > 0 || this.marked.isInUse
  }

  /** Pauses writes to establish one consistent point across all shards. */
  async takeBarrier(): Promise<ClusterBarrier> {
    for (let attempt = 1; ; attempt++)
      try {
        return await this.tryBarrier()
      } catch (error) {
        // A leader may have changed during the attempt, or a transaction did not finish.
        if (attempt === barrierAttemptsMax) throw error
        await sleep(this.options.clock, barrierRetryMs)
      }
  }

  private async tryBarrier(): Promise<ClusterBarrier> {
    const { metadata, isDown, sharding, clock } = this.options
    const members = metadata()?.nodes.filter(({ nodeId, state }) => state !== 'left' && !isDown(nodeId)) ?? []
    const timeoutMsOf = (step: BarrierStep) => (step === 'prepare' ? 2 * prepareMsMax : holdMsMax)
    const all = (step: BarrierStep) =>
      Promise.all(
        members.map(({ nodeId }) =>
          nodeId === this.options.nodeId
            ? this.runBarrierStep(step)
            : callNode(this.options, nodeId, 'cut', { step }, timeoutMsOf(step)),
        ),
      )
    await all('prepare')
    const startedMs = clock.now()
    const mark = async () => {
      for (const step of ['pause', 'drain', 'hold'] as const) await all(step)
      return all('mark')
    }
    const marks = await mark().finally(() => all('release').catch(() => undefined))
    const heldMs = Math.ceil(clock.now() - startedMs)
    const led = new Map(marks.flat().map(({ shard, node, index }) => [shard, { node, index }]))
    const shards = Array.from({ length: sharding().shardCount }, (_, shard) => {
      const found = led.get(shard)
      if (found === undefined) throw new RoundhouseError('NO_LEADER', { shard })
      return found
    })
    return { shards, heldMs }
  }

  async runBarrierStep(step: BarrierStep): Promise<readonly LeaderBarrier[]> {
    const { host, nodeId, clock } = this.options
    // Two backups would otherwise replace each other's barriers until one aborts. The check at `prepare` avoids a needless write pause.
    if ((step === 'prepare' || step === 'mark') && this.marked.isInUse)
      throw new RoundhouseError('BARRIER_IN_USE', { node: nodeId })
    if (step === 'prepare') await host.checkpointer.checkpointAll(clock.now() + prepareMsMax)
    else if (step === 'pause') await this.pauseTransactions()
    else if (step === 'drain') await this.drainTransactions()
    else if (step === 'hold') host.hold(holdMsMax)
    else if (step === 'release') {
      host.release()
      this.options.transactions.pause.end('backup')
    }
    if (step !== 'mark') return []
    if (!host.isHolding) throw notReady('the write pause for the backup timed out')
    const marks = [...host.all()].flatMap(replica => {
      const index = replica.group === metaGroup ? null : replica.proposeVerify()
      return index === null ? [] : [{ replica, index }]
    })
    this.marked.mark(marks)
    for (const { replica } of marks) host.touch(replica)
    return marks.map(({ replica, index }) => ({ shard: replica.group, node: nodeId, index }))
  }

  /** An attempt that is still running afterward may only be waiting for a lock, so it is no reason to fail. */
  private async pauseTransactions(): Promise<void> {
    this.options.transactions.pause.start('backup', holdMsMax)
    await pollUntil(this.options.clock, () => this.options.transactions.attempts === 0, drainMsMax, pollMs)
  }

  private async drainTransactions(): Promise<void> {
    const isPrepared = ({ isLeader, locks }: Replica) =>
      isLeader && locks.holders.values().some(({ writeBytes }) => writeBytes > 0)
    const { host, clock } = this.options
    if (!(await pollUntil(clock, () => ![...host.all()].some(isPrepared), drainMsMax, pollMs)))
      throw notReady('a transaction did not finish in time for the backup')
  }

  /** Creates a copy with all writes acknowledged before the call or, given `barrier`, exactly those before that barrier. */
  async create(shard: number, barrier: ShardBarrier | null, expectedCount?: number): Promise<ShardCopy> {
    if (shard !== metaGroup) this.requireShardOf(shard, expectedCount)
    if (barrier !== null) {
      if (barrier.node === this.options.nodeId) return this.createLocally(shard, barrier.index)
      return callNode(this.options, barrier.node, 'copy-shard', { shard, index: barrier.index }, copyMsMax)
    }
    if (this.options.host.group(shard)?.isLeader) return this.createLocally(shard)
    const leader = this.options.leaderOf(shard)
    if (leader === null || leader === this.options.nodeId)
      throw new RoundhouseError('NOT_LEADER', { shard, leader: null, address: null })
    return callNode(this.options, leader, 'copy-shard', { shard }, copyMsMax)
  }

  /** Compares the shard count that the backup expects with this node's. Only a higher expected count is worth a retry. */
  private requireShardOf(shard: number, expectedCount?: number): void {
    const count = requireSharding(this.options).shardCount
    if ((expectedCount ?? count) > count) throw new RoundhouseError('DOUBLING', {})
    if ((expectedCount ?? count) < count)
      throw new RoundhouseError('NO_SUCH_TRANSFER', { id: `shard ${shard} of ${expectedCount}` })
    requireShard(shard, count)
  }

  /** Throws NO_SUCH_TRANSFER if the copy was dropped. */
  async read(node: string, { snapshot, part, position, length }: Omit<Transfer, 'shard'>): Promise<Bytes> {
    const { nodeId, host, peers, timeoutMsMax } = this.options
    if (!(length > 0 && length <= copyReadBytesMax && Number.isSafeInteger(position)))
      throw invalid(`length ${length}`, `1 to ${copyReadBytesMax} bytes of a part`)
    const transfer = { shard: 0, snapshot, part, position, length }
    if (node === nodeId)
      return host.images.read(0, snapshot, part, position, length) ?? this.readLocally(transfer)
    return peers.fetchChunk(requireAddress(node, this.options.addressOf(node)), transfer, timeoutMsMax)
  }

  async drop(node: string, id: string): Promise<void> {
    if (node !== this.options.nodeId)
      await callNode(this.options, node, 'drop-copy', { id }, 2 * this.options.timeoutMsMax)
    else this.held.release(id)
  }

  /** Records a scheduled backup of this node in the cluster metadata. */
  async note(backup: Omit<BackupRecord, 'nodeId'>): Promise<void> {
    await this.options.meta('META.BACKUP', { nodeId: this.options.nodeId, ...backup } satisfies BackupRecord)
  }

  async noteTarget(target: BackupTarget): Promise<void> {
    await this.options.meta('META.BACKUP.TARGET', target)
  }

  /** Records the progress of a restore, or only reads it if `request` is null. Returns null if no restore is in progress. */
  async restore(
    request: RestoreRequest | null,
    session: Session | null = null,
  ): Promise<RestoreRecord | null> {
    if (request !== null) await this.options.decide(session, () => ({ command: 'META.RESTORE', request }))
    return await this.options.meta('META.RESTORE.FIND', {})
  }

  async readLocally({ snapshot: id, part, position, length }: Transfer): Promise<Bytes> {
    const snapshot = this.held.use(id)
    const known = snapshot.manifest.parts.find(({ name }) => name === part)
    if (known === undefined || position + length > known.bytes)
      throw invalid(
        `part ${JSON.stringify(part)} from ${position}`,
        'a range within a part listed in the manifest',
      )
    this.marked.noteUse()
    await snapshot.load?.(part, position, length)
    // The copy may have been dropped meanwhile.
    return this.held.use(id).read(part, position, length)
  }

  stop(): void {
    this.isStopped = true
    this.marked.discardAll()
    for (const [id] of this.held.entries()) this.held.release(id)
  }

  async createLocally(shard: number, at: number | null = null): Promise<ShardCopy> {
    const { nodeId } = this.options
    if (this.held.size + this.making >= copiesMax) throw overloaded('shard copies', copiesMax)
    this.making++
    try {
      const snapshot = await (at === null
        ? this.copyNow(shard)
        : (this.marked.take(shard, this.options.sharding().shardEpoch, at) ?? this.copyAgain(shard, at)))
      if (this.isStopped) {
        snapshot.release()
        throw new RoundhouseError('SHUTTING_DOWN', {})
      }
      const { id, index, term, parts } = snapshot.manifest
      this.held.set(id, snapshot)
      this.processId ??= Buffer.from(this.options.random.bytes(8)).toString('hex')
      return { node: nodeId, processId: this.processId, id, index, term, parts }
    } catch (error) {
      if (!isError(error, 'NO_SPACE')) throw error
      const why = `it has no disk space for a checkpoint of shard ${shard} (${error.facts.why}); free some and run the command again`
      throw new RoundhouseError('BACKUP', { directory: `node ${nodeId}`, why })
    } finally {
      this.making--
    }
  }

  private async copyNow(shard: number): Promise<Snapshot> {
    const replica = this.options.host.group(shard)
    if (!replica?.isLeader)
      throw new RoundhouseError('NOT_LEADER', { shard, leader: this.options.leaderOf(shard), address: null })
    const index = await confirmedIndex(this.options, replica, this.options.timeoutMsMax)
    await this.options.host.checkpointer.cover(replica, index)
    return await replica.state.takeSnapshot()
  }

  /** Serves a repeated request, if the shard has had no later checkpoint. */
  private async copyAgain(shard: number, index: number): Promise<Snapshot> {
    const replica = this.options.host.group(shard)
    if (replica === undefined) throw lostBarrier(shard, index)
    return await this.copyAt(replica, index)
  }

  private async copyAt(replica: Replica, index: number): Promise<Snapshot> {
    const { host } = this.options
    try {
      if (host.replica(replica.id) !== replica) throw lostBarrier(replica.group, index)
      await host.checkpointer.cover(replica, index)
      // Another leader may have replaced the entries up to this index with writes from after the barrier.
      if (!replica.marks.isAt(index) || replica.state.checkpointed?.index !== index)
        throw lostBarrier(replica.group, index)
      const snapshot = await replica.state.takeSnapshot()
      if (snapshot.manifest.index === index && replica.marks.overtakenIndex < index) return snapshot
      snapshot.release()
      throw lostBarrier(replica.group, index)
    } finally {
      if (replica.copiedAt === index) replica.copiedAt = null
    }
  }
}
