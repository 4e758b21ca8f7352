import { get } from '../../commands/strings/strings.ts'
import { RoundhouseError } from '../../errors.ts'
import { type Bytes, emptyBytes } from '../../lib/bytes.ts'
import { sleep } from '../../lib/clock.ts'
import type { RestoreRecord, RestoreRequest } from '../../metadata/backups.ts'
import { metaGroup } from '../../metadata/metadata.ts'
import type { Snapshot } from '../../shard/ports.ts'
import type { Settled } from '../../shard/proposal.ts'
import type { Replica } from '../../shard/replica.ts'
import {
  type CutStep,
  callPeer,
  type LedCut,
  type PeerMethod,
  type PeerRequest,
  type PeerResponse,
} from '../peer-methods.ts'
import type { BackupRecord, ClusterCut, CopyService, ShardCopy, ShardCut, Transfer } from '../ports.ts'
import { requireAddress, requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'

interface Held {
  readonly snapshot: Snapshot
  usedAtMs: number
}

/** The most copies held or in progress at one node. Each takes as much disk space as its shard. */
const copiesMax = 16
/** A write pause ends by itself even if its coordinator dies. A barrier that takes longer is retried. */
const holdMsMax = 2_000
const cutAttemptsMax = 3
/** Time limit for the advance checkpoints, which keep those at the barrier short. */
const prepareMsMax = 10_000
/** A copy that is not read for this long is dropped. */
const idleMsMax = 60_000
/** A barrier's checkpoints are retained for this long, or until memory runs low. */
const copiedMsMax = 600_000
/** These are long because on a busy node checkpoints queue up, and a copy pauses between its parts. */
const checkpointMsMax = 60_000
const copyMsMax = 300_000
const pollMs = 10
export const copyReadBytesMax = 1024 * 1024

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
 */
export class ShardCopies implements CopyService {
  static readonly idleCheckMs = 5_000
  private readonly options: NodeContext
  private readonly copies = new Map<string, Held>()
  private making = 0
  private isStopped = false

  constructor(options: NodeContext) {
    this.options = options
  }

  async cut(): Promise<ClusterCut> {
    for (let attempt = 1; ; attempt++)
      try {
        return await this.tryToCut()
      } catch (error) {
        // A leader may have changed during the attempt.
        if (attempt === cutAttemptsMax) throw error
      }
  }

  private async tryToCut(): Promise<ClusterCut> {
    const { metadata, isDown, shardCount, clock } = this.options
    const members = metadata()?.nodes.filter(({ nodeId, state }) => state !== 'left' && !isDown(nodeId)) ?? []
    const all = (step: CutStep) =>
      Promise.all(
        members.map(({ nodeId }) =>
          nodeId === this.options.nodeId
            ? this.cutHere(step)
            : this.callOther(nodeId, 'cut', { step }, step === 'prepare' ? 2 * prepareMsMax : holdMsMax),
        ),
      )
    await all('prepare')
    const beganMs = clock.now()
    const marks = await (async () => {
      try {
        await all('hold')
        return await all('mark')
      } finally {
        await all('release').catch(() => undefined)
      }
    })()
    const heldMs = Math.ceil(clock.now() - beganMs)
    const led = new Map(marks.flat().map(({ shard, node, index }) => [shard, { node, index }]))
    const shards = Array.from({ length: shardCount() ?? 0 }, (_, shard) => {
      const found = led.get(shard)
      if (found === undefined) throw new RoundhouseError('NO_LEADER', { shard })
      return found
    })
    return { shards, heldMs }
  }

  async cutHere(step: CutStep): Promise<readonly LedCut[]> {
    const { host, nodeId, clock } = this.options
    if (step === 'prepare') await host.checkpointer.checkpointAll(clock.now() + prepareMsMax)
    else if (step === 'hold') host.hold(holdMsMax)
    else if (step === 'release') host.release()
    if (step !== 'mark') return []
    if (!host.isHolding)
      throw new RoundhouseError('NOT_READY', { why: 'the write pause for the backup timed out' })
    return [...host.all()].flatMap(replica => {
      if (replica.group === metaGroup) return []
      const index = replica.proposeVerify()
      if (index === null) return []
      replica.copiedAt = index
      host.touch(replica)
      clock.after(copiedMsMax, () => {
        if (replica.copiedAt === index) replica.copiedAt = null
      })
      return [{ shard: replica.group, node: nodeId, index }]
    })
  }

  make(shard: number, cut: ShardCut | null): Promise<ShardCopy> {
    const count = requireJoined(this.options.shardCount())
    if (!(Number.isInteger(shard) && shard >= 0 && shard < count))
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: `shard ${shard}`,
        accepted: `0 to ${count - 1}`,
      })
    if (cut !== null) {
      if (cut.node === this.options.nodeId) return this.makeHere(shard, cut.index)
      return this.callOther(cut.node, 'copy-shard', { shard, index: cut.index }, copyMsMax)
    }
    if (this.options.host.group(shard)?.isLeader) return this.makeHere(shard)
    return this.callOther(this.options.leaderOf(shard), 'copy-shard', { shard }, copyMsMax, shard)
  }

  async read(node: string, { snapshot, part, position, length }: Omit<Transfer, 'shard'>): Promise<Bytes> {
    const { nodeId, peers, timeoutMsMax } = this.options
    if (!(length > 0 && length <= copyReadBytesMax && Number.isSafeInteger(position)))
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: `length ${length}`,
        accepted: `1 to ${copyReadBytesMax} bytes of a part`,
      })
    if (node !== nodeId)
      return peers.fetchChunk(
        requireAddress(node, this.options.addressOf(node)),
        { shard: 0, snapshot, part, position, length },
        timeoutMsMax,
      )
    const bytes = this.held(snapshot, part, position, length)
    if (bytes === null) throw new RoundhouseError('NO_SUCH_TRANSFER', { id: snapshot })
    return bytes
  }

  async drop(node: string, id: string): Promise<void> {
    if (node !== this.options.nodeId)
      await this.callOther(node, 'drop-copy', { id }, 2 * this.options.timeoutMsMax)
    else this.release(id)
  }

  /** Records a scheduled backup of this node in the cluster metadata. */
  async note(backup: Omit<BackupRecord, 'nodeId'>): Promise<void> {
    await this.options.meta('META.BACKUP', { nodeId: this.options.nodeId, ...backup } satisfies BackupRecord)
  }

  async restore(request: RestoreRequest | null): Promise<string> {
    if (request !== null) await this.options.meta('META.RESTORE', request)
    return (await this.options.meta<RestoreRecord | null>('META.RESTORE.FIND', {}))?.note ?? ''
  }

  /** Reads from a copy held by this node. Returns null if there is no copy with this ID. */
  held(id: string, part: string, position: number, length: number): Bytes | null {
    const held = this.copies.get(id)
    if (held === undefined) return null
    const known = held.snapshot.manifest.parts.find(({ name }) => name === part)
    if (known === undefined || position + length > known.bytes)
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: `part ${JSON.stringify(part)} from ${position}`,
        accepted: 'a range within a part listed in the manifest',
      })
    held.usedAtMs = this.options.clock.now()
    return held.snapshot.read(part, position, length)
  }

  dropIdle(): void {
    const now = this.options.clock.now()
    for (const [id, { usedAtMs }] of this.copies) if (now - usedAtMs > idleMsMax) this.release(id)
  }

  stop(): void {
    this.isStopped = true
    for (const id of [...this.copies.keys()]) this.release(id)
  }

  release(id: string): void {
    this.copies.get(id)?.snapshot.release()
    this.copies.delete(id)
  }

  async makeHere(shard: number, at: number | null = null): Promise<ShardCopy> {
    const { host, nodeId, clock } = this.options
    const replica = host.group(shard)
    if (replica === undefined || (at === null && !replica.isLeader))
      throw new RoundhouseError('NOT_LEADER', { shard, leader: this.options.leaderOf(shard), address: null })
    if (this.copies.size + this.making >= copiesMax)
      throw new RoundhouseError('OVERLOADED', { what: 'shard copies', max: copiesMax })
    this.making++
    try {
      await this.checkpointed(replica, at ?? (await this.confirmed(replica)))
      const snapshot = await replica.state.takeSnapshot()
      if (this.isStopped) {
        snapshot.release()
        throw new RoundhouseError('SHUTTING_DOWN', {})
      }
      if (at !== null) {
        replica.copiedAt = null
        if (snapshot.manifest.index !== at) {
          snapshot.release()
          throw new RoundhouseError('NO_SUCH_TRANSFER', { id: `shard ${shard} at entry ${at}` })
        }
      }
      const { id, term, parts } = snapshot.manifest
      this.copies.set(id, { snapshot, usedAtMs: clock.now() })
      return { node: nodeId, id, index: snapshot.manifest.index, term, parts }
    } finally {
      this.making--
    }
  }

  /** Returns an applied index that covers every write acknowledged before the call. */
  private confirmed(replica: Replica): Promise<number> {
    const { host, clock, timeoutMsMax } = this.options
    return new Promise((resolve, reject) => {
      // The key is irrelevant: a linearizable read completes only after leadership is confirmed and the commit index is
      // applied.
      const settle = (result: Settled) => (result.ok ? resolve(replica.appliedIndex) : reject(result.error))
      replica.enqueueRead({ command: get, args: [emptyBytes], deadline: clock.now() + timeoutMsMax, settle })
      host.touch(replica)
    })
  }

  /** Resolves when the entry is in a durable checkpoint. */
  private async checkpointed(replica: Replica, index: number): Promise<void> {
    const { host, clock } = this.options
    const untilMs = clock.now() + checkpointMsMax
    replica.checkpointWantedAt = Math.max(replica.checkpointWantedAt, index)
    host.touch(replica)
    while ((replica.state.checkpointed?.index ?? 0) < index) {
      const isGone = replica.halted !== null || host.replica(replica.id) !== replica
      if (isGone || clock.now() > untilMs || this.isStopped)
        throw new RoundhouseError('NOT_READY', {
          why: `shard ${replica.group} did not complete a checkpoint`,
        })
      await sleep(clock, pollMs)
    }
  }

  private async callOther<Name extends PeerMethod>(
    node: string | null,
    method: Name,
    request: PeerRequest<Name>,
    ms: number,
    shard = 0,
  ): Promise<PeerResponse<Name>> {
    const { nodeId, peers } = this.options
    if (node === null || node === nodeId)
      throw new RoundhouseError('NOT_LEADER', { shard, leader: null, address: null })
    return callPeer(peers, requireAddress(node, this.options.addressOf(node)), method, request, ms)
  }
}
