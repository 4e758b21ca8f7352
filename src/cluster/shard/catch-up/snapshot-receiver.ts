import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Durations } from '../../../base/lib/durations.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { downloadStaged } from '../../../base/transfer/download.ts'
import { type Chunk, isTransfer } from '../../../base/transfer/parts.ts'
import type { Message, Snapshot as RaftSnapshot } from '../../../core/raft/types.ts'
import { acceptsSnapshot, spaceForSnapshot } from '../loop/full-disk.ts'
import type { HostOptions } from '../loop/host-options.ts'
import type { SnapshotManifest, StagedSnapshot } from '../ports.ts'
import { initialIndex } from '../replica/configuration.ts'
import type { Replica } from '../replica/replica.ts'
import { PullPace } from './pull-pace.ts'

/**
 * Receives snapshots. On MsgSnap, the receiver downloads, verifies and syncs all chunks. Only then does it step the
 * message, so Raft never acknowledges a snapshot that is not stored locally. The install follows when a Ready requests
 * it.
 *
 * Records that this node already has are not downloaded: those of the replica's own logs, and those that an unfinished attempt
 * has left. Such leftovers are deleted once the replica has caught up.
 */
interface SnapshotReceiverOptions
  extends Pick<
    HostOptions,
    | 'nodeId'
    | 'freeSpace'
    | 'clock'
    | 'log'
    | 'fetch'
    | 'fetchBytesPerSecond'
    | 'isHurried'
    | 'pace'
    | 'reportFailure'
    | 'onNotice'
  > {
  readonly durations: Durations
  readonly touch: (replica: Replica) => void
}

/** The payload of MsgSnap. */
export interface Offer {
  readonly node: string
  readonly manifest: Omit<SnapshotManifest, 'configuration'> & { readonly configuration: string }
}

interface Incoming {
  readonly replica: Replica
  readonly staged: StagedSnapshot
  readonly message: Message
  /** The disk space that it takes until it is installed. */
  readonly spaceBytes: number
  isCanceled: boolean
  /** True once Raft's log starts after this snapshot. No other snapshot may replace it then, from any leader. */
  isTaken: boolean
}

/** The most concurrent downloads. Each holds one chunk in memory. */
export const incomingMax = 16

export class SnapshotReceiver {
  private readonly options: SnapshotReceiverOptions
  /** Hands work back to the loop. */
  private readonly complete: (work: () => void) => void
  private readonly incoming = new Map<number, Incoming>()
  private readonly pace: PullPace
  /** Replicas that may have leftovers, and the index from which they no longer need them. */
  private readonly leftovers = new Map<Replica, number>()
  /** The chunks that have been asked for, including those that wait for their turn. Each download has at most one. */
  private pulling = 0
  /** Why the replica has rejected its last offer, if waiting for other snapshots would not help. */
  readonly rejections = new WeakMap<Replica, string>()
  readonly counters = { received: 0, bytesReceived: 0, bytesReused: 0 }

  constructor(options: SnapshotReceiverOptions, complete: (work: () => void) => void) {
    this.options = options
    this.complete = complete
    this.pace = new PullPace(options.clock, options.fetchBytesPerSecond)
  }

  get isHurried(): boolean {
    return [...this.incoming.values()].some(({ replica }) => this.options.isHurried(replica.group))
  }

  /** The number of snapshots that wait for each stage. */
  get stages(): { readonly bandwidth: number; readonly network: number; readonly install: number } {
    const bandwidth = this.pace.overBandwidth
    return { bandwidth, network: this.pulling - bandwidth, install: this.incoming.size - this.pulling }
  }

  /** The previous process may have been receiving a snapshot for the replica. */
  recovered(replica: Replica): void {
    this.leftovers.set(replica, 0)
  }

  discardLeftovers(): void {
    for (const [replica, index] of this.leftovers) {
      if (this.incoming.has(replica.id) || !replica.isFresh || replica.appliedIndex < index) continue
      this.leftovers.delete(replica)
      replica.state.discardStaged()
    }
  }

  forget(replica: Replica): void {
    const incoming = this.incoming.get(replica.id)
    if (incoming !== undefined) this.cancel(replica, incoming)
    this.leftovers.delete(replica)
  }

  /** Handles MsgSnap, which is stepped once its data is synced. Further offers from the same term are dropped. */
  receive(replica: Replica, message: Message): void {
    const { snapshot } = message
    if (snapshot === null || snapshot === undefined) return
    const running = this.incoming.get(replica.id)
    if (running !== undefined) {
      if (running.isTaken) return
      // A later term's offer replaces the first, which Raft would now ignore and whose sender may be gone.
      if (message.term <= running.message.term) return
      this.cancel(replica, running)
    }
    // A replica that has halted never installs its snapshot, and is removed only when its successor has got one.
    for (const each of this.incoming.values()) if (each.replica.halted !== null) this.forget(each.replica)
    if (this.incoming.size >= incomingMax || snapshot.meta.index <= replica.appliedIndex) {
      // At the download limit, the sender will offer again. For a stale snapshot, Raft responds with its position.
      if (snapshot.meta.index <= replica.appliedIndex) replica.step(message)
      return
    }
    const offer = parseOffer(snapshot.data)
    if (offer === null) {
      this.options.log.warn('malformed snapshot offer', { group: replica.group, from: message.from })
      return
    }
    const manifest = { ...offer.manifest, configuration: fromUtf8(offer.manifest.configuration) }
    const spaceBytes = spaceForSnapshot(manifest.parts, replica.state.storedBytes)
    if (!this.hasSpaceFor(replica, manifest, spaceBytes)) return
    const staged = this.stage(replica, manifest)
    if (staged === null) return
    const incoming: Incoming = {
      replica,
      staged,
      message,
      spaceBytes,
      isCanceled: false,
      isTaken: false,
    }
    this.incoming.set(replica.id, incoming)
    this.options.log.debug('snapshot pull', {
      group: replica.group,
      replica: replica.id,
      index: manifest.index,
    })
    void this.pull(replica, offer.node, incoming)
  }

  /** An install cannot be abandoned once Raft has taken the snapshot, so its space must be there before the download starts. */
  private hasSpaceFor(replica: Replica, { parts }: SnapshotManifest, spaceBytes: number): boolean {
    const { freeSpace, nodeId, log } = this.options
    const { group } = replica
    if (freeSpace === undefined || !freeSpace.isOfUsers(group)) return true
    const freeBytes = freeSpace.freeBytes()
    const others = [...this.incoming.values()]
    if (others.length === 0 && spaceBytes > freeBytes) {
      const why = `it needs ${bytesText(spaceBytes)} of free disk space, and has ${bytesText(freeBytes)}`
      if (!this.rejections.has(replica)) log.warn('a snapshot does not fit on the disk', { group, why })
      this.rejections.set(replica, why)
      // What an earlier attempt has left may be in the way.
      replica.state.discardStaged()
      return false
    }
    if (others.reduce((sum, other) => sum + other.spaceBytes, spaceBytes) > freeBytes) return false
    this.rejections.delete(replica)
    if (!freeSpace.isFull()) return true
    // A full disk takes one snapshot at a time. After deletions that this node has missed, that is how it gets their space.
    const bytes = parts.reduce((sum, part) => sum + part.bytes, 0)
    return others.length === 0 && acceptsSnapshot(freeSpace, group, nodeId, bytes)
  }

  /** Returns null if the disk is full or the manifest is invalid. The sender then offers again. */
  private stage(replica: Replica, manifest: SnapshotManifest): StagedSnapshot | null {
    try {
      return replica.state.stage(manifest)
    } catch (error) {
      const why = (error as Error).message
      this.options.log.warn('snapshot could not be staged', {
        group: replica.group,
        replica: replica.id,
        why,
      })
      return null
    }
  }

  private async pull(replica: Replica, node: string, incoming: Incoming): Promise<void> {
    const { clock, durations } = this.options
    const startedMs = clock.now()
    try {
      await this.download(replica, node, incoming)
      this.complete(() => {
        if (incoming.isCanceled) return
        this.counters.received++
        this.options.log.debug('snapshot received', { group: replica.group, replica: replica.id })
        durations.observe('receive', clock.now() - startedMs)
        replica.step(incoming.message)
        this.options.touch(replica)
        // Raft ignores the snapshot if there is a newer leader or the log already covers it. No install follows then.
        // An earlier snapshot stays pending after its install, until the journal has recorded it. That one has a lower index,
        // because `receive` accepts only snapshots beyond the applied index.
        incoming.isTaken = replica.raft.pendingSnapshotIndex === incoming.staged.manifest.index
        if (!incoming.isTaken) return this.cancel(replica, incoming)
        this.options.onNotice?.({
          kind: 'snapshot',
          group: replica.group,
          from: node,
          bytes: incoming.staged.manifest.parts.reduce((sum, { bytes }) => sum + bytes, 0),
          durationMs: clock.now() - startedMs,
          isNew: replica.appliedIndex <= initialIndex,
        })
      })
    } catch (error) {
      this.complete(() => {
        if (incoming.isCanceled) return
        const { message } = error as Error
        this.options.log.warn('snapshot pull failed', {
          group: replica.group,
          replica: replica.id,
          node,
          error: message,
        })
        this.cancel(replica, incoming)
        this.options.reportFailure(node, replica.group, replica.id)
        this.options.onNotice?.({ kind: 'snapshot_failed', group: replica.group, from: node, why: message })
      })
    }
  }

  private download({ group }: Replica, node: string, incoming: Incoming): Promise<void> {
    const { clock, log, fetch, isHurried, pace } = this.options
    const { id } = incoming.staged.manifest
    const checkWanted = () => {
      if (incoming.isCanceled) throw new RoundhouseError('NO_SUCH_TRANSFER', { id })
    }
    const read = async (chunk: Chunk) => {
      const request = () => {
        checkWanted()
        return fetch(node, { shard: group, snapshot: id, ...chunk })
      }
      const share = pace.yieldsToClients ? () => pace.shareOf(node) : null
      this.pulling++
      try {
        const bytes = await (isHurried(group) ? request() : this.pace.pull(chunk.length, share, request))
        this.counters.bytesReceived += bytes.length
        return bytes
      } finally {
        this.pulling--
      }
    }
    const chunkBytesMax = () => (isHurried(group) ? Number.POSITIVE_INFINITY : this.pace.chunkBytesMax)
    const source = { description: 'of a snapshot', read, clock, checkWanted, chunkBytesMax }
    return downloadStaged(source, incoming.staged, {
      onReused: bytes => {
        this.counters.bytesReused += bytes
      },
      onDamaged: ({ message }) => log.warn('a snapshot part is fetched again', { group, error: message }),
    })
  }

  /** Replaces the replica's rows with the staged ones. `done` runs in the loop. */
  install(replica: Replica, snapshot: RaftSnapshot, done: (error: Error | null) => void): void {
    const incoming = this.incoming.get(replica.id)
    if (incoming === undefined || incoming.staged.manifest.index !== snapshot.meta.index) {
      done(
        new RoundhouseError('CORRUPT', {
          where: `replica ${replica.id}`,
          what: 'a snapshot to install was never staged',
        }),
      )
      return
    }
    const { clock, durations } = this.options
    const startedMs = clock.now()
    incoming.staged.install().then(
      () =>
        this.complete(() => {
          durations.observe('install', clock.now() - startedMs)
          this.incoming.delete(replica.id)
          done(null)
        }),
      (error: Error) => this.complete(() => done(error)),
    )
  }

  /** The staged data stays, for the next offer. */
  private cancel(replica: Replica, incoming: Incoming): void {
    incoming.isCanceled = true
    this.incoming.delete(replica.id)
    this.leftovers.set(replica, incoming.staged.manifest.index)
  }
}

function parseOffer(data: Bytes): Offer | null {
  try {
    const offer = JSON.parse(toUtf8(data)) as Offer
    const { manifest } = offer
    const fits =
      typeof offer.node === 'string' &&
      isTransfer(manifest) &&
      Number.isSafeInteger(manifest.index) &&
      Number.isSafeInteger(manifest.term) &&
      typeof manifest.configuration === 'string'
    return fits ? offer : null
  } catch {
    return null
  }
}
