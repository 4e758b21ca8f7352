import { RoundhouseError } from '../errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../lib/bytes.ts'
import type { Clock } from '../lib/clock.ts'
import type { Durations } from '../lib/durations.ts'
import type { Logger } from '../lib/logger.ts'
import type { Snapshot as RaftSnapshot } from '../raft/types.ts'
import { decodeConfiguration } from './configuration.ts'
import type { FreeSpace, Journal, Snapshot } from './ports.ts'
import type { Replica } from './replica.ts'
import type { Offer } from './snapshot-receiver.ts'

/**
 * Sends snapshots. Raft carries only the metadata (MsgSnap), and the receiver pulls the rows (snapshot-receiver.ts).
 *
 * Raft requests a snapshot for a follower whose next entries are compacted. The snapshotter waits for a checkpoint
 * whose configuration includes that follower, copies it to files, and offers the manifest in MsgSnap. The copy and the
 * journal entries after it are retained until the follower has caught up or stopped requesting chunks.
 */
interface SnapshotterOptions {
  readonly nodeId: string
  readonly clock: Clock
  readonly log: Logger
  readonly touch: (replica: Replica) => void
  readonly find: (replica: number) => Replica | undefined
  readonly journal: Pick<Journal, 'bytesAfter'>
  readonly durations: Durations
  readonly freeSpace?: FreeSpace
}

/**
 * Retains the journal entries after a copy, beyond the journal's budget, from the start of copying until the receiver
 * has caught up. The pin is lifted if it gets too old or too large, or if the disk fills up. The copy remains usable
 * while the log still continues from its end; after that, a new copy is made.
 */
interface Pin {
  readonly index: number
  readonly sinceMs: number
  /** The time of the last read of the copy, or of the start of copying. */
  usedAtMs: number
  isLifted: boolean
}

interface Outgoing {
  readonly snapshot: Snapshot
  readonly pin: Pin
  /** When the copy was last offered or read, on the monotonic clock. */
  usedAtMs: number
  readonly createdAtMs: number
  readonly receivers: Set<number>
}

/** After this long without use, a copy is offered again to waiting followers, or discarded. */
const idleMsMax = 5_000
/** The longest that an unread copy pins the journal, and the age after which an idle copy is not offered again. */
const ageMsMax = 600_000
/** The most journal bytes that a replica may pin. */
export const pinnedBytesMax = 1024 * 1024 * 1024
/** Interval between checks of pinned copies. */
const pinCheckMs = 1_000
export class Snapshotter {
  private readonly options: SnapshotterOptions
  /** Hands work back to the loop. */
  private readonly complete: (work: () => void) => void
  /** Copies by replica, oldest first. An older copy is retained while a receiver downloads it. */
  private readonly outgoing = new Map<number, readonly Outgoing[]>()
  /** Replicas that need a copy, with its receivers. The host checkpoints them. */
  private readonly wanted = new Map<Replica, Set<number>>()
  /** Replicas that were destroyed on this node. */
  private readonly gone = new WeakSet<Replica>()
  /** Copies being made, by replica. */
  private readonly taking = new Map<number, Pin>()
  private nextPinCheckMs = 0
  readonly counters = { sent: 0, bytesSent: 0 }

  constructor(options: SnapshotterOptions, complete: (work: () => void) => void) {
    this.options = options
    this.complete = complete
  }

  /**
   * Returns a snapshot for follower `to`. Returns null while one is prepared, and calls Raft's `retry` when it is
   * ready.
   */
  offer(replica: Replica, to: number): RaftSnapshot | null {
    const ready = this.newestGoodFor(replica, to)
    if (ready !== null) {
      ready.receivers.add(to)
      ready.usedAtMs = this.options.clock.now()
      const { manifest } = ready.snapshot
      const configuration = toUtf8(manifest.configuration)
      const offer: Offer = { node: this.options.nodeId, manifest: { ...manifest, configuration } }
      const { confState } = decodeConfiguration(manifest.configuration)
      const meta = { index: manifest.index, term: manifest.term, confState }
      return { meta, data: fromUtf8(JSON.stringify(offer)) }
    }
    const waiting = this.wanted.get(replica)
    if (waiting === undefined) this.wanted.set(replica, new Set([to]))
    else waiting.add(to)
    this.takeIfCheckpointed(replica)
    return null
  }

  /** A copy must include the receiver in its configuration, or Raft ignores it. The log must continue from its end. */
  private newestGoodFor(replica: Replica, to: number): Outgoing | null {
    for (const outgoing of [...this.outgoingOf(replica.id)].reverse()) {
      const { configuration, index } = outgoing.snapshot.manifest
      if (namesReplica(configuration, to) && replica.raft.firstIndex <= index + 1) return outgoing
    }
    return null
  }

  private outgoingOf(replica: number): readonly Outgoing[] {
    return this.outgoing.get(replica) ?? []
  }

  /** Whether the replica needs a checkpoint soon, regardless of its memtable size. */
  wantsCheckpoint(replica: Replica): boolean {
    return this.wanted.size > 0 && this.wanted.has(replica) && !this.taking.has(replica.id)
  }

  /** The host finished a checkpoint. */
  checkpointed(replica: Replica): void {
    const receivers = this.wanted.get(replica)
    if (receivers === undefined) return
    // A replica that has left the configuration needs no snapshot.
    for (const to of receivers)
      if (!replica.configuration.members.some(each => each.replica === to)) receivers.delete(to)
    if (receivers.size === 0) this.wanted.delete(replica)
    else this.takeIfCheckpointed(replica)
  }

  private takeIfCheckpointed(replica: Replica): void {
    const meta = replica.state.checkpointed
    const receivers = this.wanted.get(replica)
    if (meta === null || receivers === undefined || this.taking.has(replica.id)) return
    if (![...receivers].some(to => namesReplica(meta.configuration, to))) return
    if (replica.raft.firstIndex > meta.index + 1) return
    this.wanted.delete(replica)
    const startedMs = this.options.clock.now()
    const pin: Pin = { index: meta.index, sinceMs: startedMs, usedAtMs: startedMs, isLifted: false }
    this.taking.set(replica.id, pin)
    replica.state.takeSnapshot().then(
      snapshot =>
        this.complete(() => {
          this.taking.delete(replica.id)
          if (this.isGone(replica)) {
            snapshot.release()
            return
          }
          if (replica.raft.firstIndex > snapshot.manifest.index + 1) {
            // The log was compacted past this copy. Start another, so that the receivers do not wait forever.
            snapshot.release()
            for (const to of receivers) this.offer(replica, to)
            this.options.touch(replica)
            return
          }
          const now = this.options.clock.now()
          const outgoing = { snapshot, pin, usedAtMs: now, createdAtMs: now, receivers: new Set<number>() }
          this.outgoing.set(replica.id, [...this.outgoingOf(replica.id), outgoing])
          this.counters.sent++
          this.options.durations.observe('make', now - startedMs)
          for (const to of receivers) replica.raft.retry(to)
          this.options.touch(replica)
        }),
      (error: Error) =>
        this.complete(() => {
          this.taking.delete(replica.id)
          this.options.log.warn('snapshot failed', {
            group: replica.group,
            replica: replica.id,
            error: error.message,
          })
        }),
    )
  }

  private isGone(replica: Replica): boolean {
    return this.gone.has(replica)
  }

  /** Reads a chunk of a local copy. */
  read(id: string, part: string, position: number, length: number): Bytes {
    for (const each of this.outgoing.values()) {
      const outgoing = each.find(({ snapshot }) => snapshot.manifest.id === id)
      if (outgoing === undefined) continue
      outgoing.usedAtMs = this.options.clock.now()
      // Keep the pin while the download makes any progress, up to `pinnedBytesMax`.
      outgoing.pin.usedAtMs = outgoing.usedAtMs
      const bytes = outgoing.snapshot.read(part, position, length)
      this.counters.bytesSent += bytes.length
      return bytes
    }
    throw new RoundhouseError('NO_SUCH_TRANSFER', { id })
  }

  /** The index after which the journal must retain the replica's entries, or null if nothing is pinned. */
  pinnedIndex(replica: Replica): number | null {
    const indexes = this.pinsOf(replica.id)
      .filter(({ isLifted }) => !isLifted)
      .map(({ index }) => index)
    return indexes.length === 0 ? null : Math.min(...indexes)
  }

  private pinsOf(replica: number): Pin[] {
    const taking = this.taking.get(replica)
    return [...this.outgoingOf(replica).map(({ pin }) => pin), ...(taking === undefined ? [] : [taking])]
  }

  private liftPins(): void {
    const { clock, journal, log, nodeId, freeSpace } = this.options
    const now = clock.now()
    if (now < this.nextPinCheckMs) return
    this.nextPinCheckMs = now + pinCheckMs
    for (const replica of new Set([...this.taking.keys(), ...this.outgoing.keys()])) {
      for (const pin of this.pinsOf(replica)) {
        if (pin.isLifted) continue
        const bytes = journal.bytesAfter(replica, pin.index)
        const isTooMuch = bytes > pinnedBytesMax || now - pin.usedAtMs > ageMsMax
        if (!isTooMuch && freeSpace?.isNearlyFull(nodeId) !== true) continue
        pin.isLifted = true
        log.warn('the journal no longer retains the entries after a snapshot', {
          replica,
          index: pin.index,
          bytes,
          ms: Math.round(now - pin.sinceMs),
        })
      }
    }
  }

  /** Handles a failed download: the leader probes the receiver and offers again. */
  failed(replica: Replica, receiver: number): void {
    replica.raft.reportSnapshot(receiver, false)
    replica.raft.retry(receiver)
    this.options.touch(replica)
  }

  tick(): void {
    this.liftPins()
    const now = this.options.clock.now()
    for (const [id, each] of this.outgoing) {
      const idle = each.filter(({ usedAtMs }) => now - usedAtMs >= idleMsMax)
      if (idle.length === 0) continue
      const replica = this.options.find(id)
      for (const outgoing of idle) {
        const { createdAtMs, receivers, snapshot } = outgoing
        // Raft is still waiting for a receiver: the offer or its response was lost, or the install is slow. Keep the
        // copy and offer it again. A receiver that already has it ignores the offer.
        const waiting = [...receivers].filter(to => replica?.raft.progressOf(to)?.state === 'snapshot')
        if (replica !== undefined && waiting.length > 0 && now - createdAtMs < ageMsMax) {
          outgoing.usedAtMs = now
          for (const to of waiting) this.failed(replica, to)
          continue
        }
        snapshot.release()
        const left = this.outgoingOf(id).filter(other => other !== outgoing)
        if (left.length === 0) this.outgoing.delete(id)
        else this.outgoing.set(id, left)
      }
    }
  }

  forget(replica: Replica): void {
    const { id } = replica
    this.gone.add(replica)
    for (const { snapshot } of this.outgoingOf(id)) snapshot.release()
    this.outgoing.delete(id)
    this.wanted.delete(replica)
  }
}

function namesReplica(configuration: Bytes, replica: number): boolean {
  return decodeConfiguration(configuration).members.some(member => member.replica === replica)
}
