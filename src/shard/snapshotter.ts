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
 * Sends snapshots. Raft moves only the metadata (MsgSnap); the receiver pulls the rows (snapshot-receiver.ts).
 *
 * Raft asks for a snapshot for a follower whose next entries are compacted → a checkpoint that names the follower → a copy of
 * it in files → MsgSnap with the manifest. Until the follower has caught up or stopped asking, the copy lives and the journal
 * behind it is kept.
 */
interface SnapshotterOptions {
  readonly nodeId: string
  readonly clock: Clock
  readonly log: Logger
  readonly touch: (replica: Replica) => void
  readonly find: (replica: number) => Replica | undefined
  readonly journal: Pick<Journal, 'bytesAfter'>
  readonly durations: Durations
  readonly room?: FreeSpace
}

/**
 * The journal keeps what is behind a copy, outside of its budget, while the copy is made and until its receiver has caught
 * up: not for ever, nor on a disk that fills up. Then the pin is lifted. The copy is of use as long as the log still goes
 * on where it ends; where it does not, another is taken.
 */
interface Pin {
  readonly index: number
  readonly sinceMs: number
  /** When somebody last read of the copy; until it is made, when that began. */
  usedAtMs: number
  isLifted: boolean
}

interface Outgoing {
  readonly snapshot: Snapshot
  readonly pin: Pin
  /** When somebody last asked for it or for a chunk of it, on the monotonic clock. */
  usedAtMs: number
  readonly madeAtMs: number
  readonly receivers: Set<number>
}

/** A copy that nobody asked for this long is given up, and the follower is probed again. */
const idleMsMax = 5_000
/** The longest that the journal behind a copy is kept while nobody reads it, and one that nobody asks for is offered again. */
const ageMsMax = 600_000
/** The most that is kept of it, a replica. */
export const pinnedBytesMax = 1024 * 1024 * 1024
/** Interval between checks of pinned copies. */
const pinLookMs = 1_000
export class Snapshotter {
  private readonly options: SnapshotterOptions
  /** Hands work back to the loop. */
  private readonly complete: (work: () => void) => void
  /** By replica, the oldest first. An older copy lives on while somebody pulls it. */
  private readonly outgoing = new Map<number, readonly Outgoing[]>()
  /** Replicas of which a copy is wanted, and for whom; the host checkpoints them. */
  private readonly wanted = new Map<Replica, Set<number>>()
  /** Destroyed here. */
  private readonly gone = new WeakSet<Replica>()
  /** Copies being made, by replica. */
  private readonly taking = new Map<number, Pin>()
  private nextPinLookMs = 0
  readonly counters = { sent: 0, bytesSent: 0 }

  constructor(options: SnapshotterOptions, complete: (work: () => void) => void) {
    this.options = options
    this.complete = complete
  }

  /** Raft's question: a snapshot for that follower, or null: it is being prepared, and `onReady` will tell. */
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

  /** It must name the receiver (Raft ignores one that does not), and the log must go on where it ends. */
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

  /** The host checkpoints these soon, whatever their memtables hold. */
  wantsCheckpoint(replica: Replica): boolean {
    return this.wanted.size > 0 && this.wanted.has(replica) && !this.taking.has(replica.id)
  }

  /** The host finished a checkpoint. */
  checkpointed(replica: Replica): void {
    const receivers = this.wanted.get(replica)
    if (receivers === undefined) return
    // Whom the configuration does not name any more needs no snapshot.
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
    const beganMs = this.options.clock.now()
    const pin: Pin = { index: meta.index, sinceMs: beganMs, usedAtMs: beganMs, isLifted: false }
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
            // The log went on without it: whom it was for must not wait for ever.
            snapshot.release()
            for (const to of receivers) this.offer(replica, to)
            this.options.touch(replica)
            return
          }
          const now = this.options.clock.now()
          const outgoing = { snapshot, pin, usedAtMs: now, madeAtMs: now, receivers: new Set<number>() }
          this.outgoing.set(replica.id, [...this.outgoingOf(replica.id), outgoing])
          this.counters.sent++
          this.options.durations.observe('make', now - beganMs)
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

  /** Bytes of a copy that this node holds. */
  read(id: string, part: string, position: number, length: number): Bytes {
    for (const each of this.outgoing.values()) {
      const outgoing = each.find(({ snapshot }) => snapshot.manifest.id === id)
      if (outgoing === undefined) continue
      outgoing.usedAtMs = this.options.clock.now()
      // However slow the pull is, it gets on: the journal behind it is kept, up to `pinnedBytesMax`.
      outgoing.pin.usedAtMs = outgoing.usedAtMs
      const bytes = outgoing.snapshot.read(part, position, length)
      this.counters.bytesSent += bytes.length
      return bytes
    }
    throw new RoundhouseError('NO_SUCH_TRANSFER', { id })
  }

  /** The index behind which the journal must keep the replica's entries, null when nothing is on its way. */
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
    const { clock, journal, log, nodeId, room } = this.options
    const now = clock.now()
    if (now < this.nextPinLookMs) return
    this.nextPinLookMs = now + pinLookMs
    for (const replica of new Set([...this.taking.keys(), ...this.outgoing.keys()])) {
      for (const pin of this.pinsOf(replica)) {
        if (pin.isLifted) continue
        const bytes = journal.bytesAfter(replica, pin.index)
        const isTooMuch = bytes > pinnedBytesMax || now - pin.usedAtMs > ageMsMax
        if (!isTooMuch && room?.isNearlyFull(nodeId) !== true) continue
        pin.isLifted = true
        log.warn('the journal behind a snapshot is kept no longer', {
          ...{ replica, index: pin.index, bytes, ms: Math.round(now - pin.sinceMs) },
        })
      }
    }
  }

  /** A receiver could not get what was offered: its leader probes it anew, and offers again. */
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
        const { madeAtMs, receivers, snapshot } = outgoing
        // Raft still waits for a receiver: the offer or its answer was lost, or it installs for long. It is offered the
        // copy again (a receiver that has it already ignores that), and so the copy lives on.
        const waiting = [...receivers].filter(to => replica?.raft.progressOf(to)?.state === 'snapshot')
        if (replica !== undefined && waiting.length > 0 && now - madeAtMs < ageMsMax) {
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
