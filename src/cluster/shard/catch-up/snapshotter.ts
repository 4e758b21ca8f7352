import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import type { Durations } from '../../../base/lib/durations.ts'
import type { Snapshot as RaftSnapshot } from '../../../core/raft/types.ts'
import { acceptsSnapshot } from '../loop/full-disk.ts'
import type { HostOptions } from '../loop/host-options.ts'
import type { Snapshot } from '../ports.ts'
import { decodeConfiguration } from '../replica/configuration.ts'
import type { Replica } from '../replica/replica.ts'
import type { Offer } from './snapshot-receiver.ts'

/**
 * Sends snapshots. Raft carries only the metadata (MsgSnap), and the receiver pulls the rows (snapshot-receiver.ts).
 *
 * Raft requests a snapshot for a follower whose next entries are compacted. The snapshotter waits for a checkpoint
 * whose configuration includes that follower, takes a copy of it, and offers the manifest in MsgSnap. The copy is retained
 * until its receivers no longer need it, or until the log no longer continues from its end. catch-up.ts retains that log.
 */
interface SnapshotterOptions extends Pick<HostOptions, 'nodeId' | 'clock' | 'log' | 'freeSpace'> {
  readonly touch: (replica: Replica) => void
  readonly durations: Durations
}

/** The state of one follower's snapshot, from Raft's request until the follower has acknowledged it. */
export interface TransferProgress {
  /** The follower will need the entries after this index. */
  readonly index: number
  readonly bytesLeft: number
  /** The copy is being made, or the follower is downloading or installing it. */
  readonly isActive: boolean
}

/** A copy as one receiver gets it. Several transfers may share a copy. */
interface Transfer {
  /** Each receiver reads under an ID of its own, which shows whose download is progressing. */
  readonly id: string
  readonly snapshot: Snapshot
  /** The size of the replica when the transfer started. */
  readonly storedBytes: number
  bytesLeft: number
  /** When the copy was last offered or read, on the monotonic clock. */
  usedAtMs: number
  /** Until then, silence means that the receiver is still working. */
  activeUntilMs: number
  /** The parts whose start the receiver has read. */
  readonly started: Set<string>
  /** The checksum so far of a part that it is reading again. */
  reread: { readonly part: string; position: number; crc: number } | null
}

interface Sender {
  /** By receiver. */
  readonly transfers: Map<number, Transfer>
  /** The receivers that wait for a copy. */
  readonly waiting: Set<number>
  /** The index of the checkpoint that is being copied, or null. */
  copyingIndex: number | null
}

/** After this long without use, a copy is offered again to a waiting follower, or released by a replica that no longer leads. */
export const idleMsMax = 5_000
/** A leader keeps a copy for this long, so that a receiver that restarts can resume. */
const unusedMsMax = 300_000
/** A copy that is not being read is replaced once its replica has shrunk to this share. */
const shrunkShare = 0.9
/** A receiver reads nothing while it reuses, verifies or installs data. It gets this long, plus a second per MiB. */
const silentMsMin = 30_000
const silentMsPerByte = 1_000 / 2 ** 20
/** Raft asks for a failed copy again at every heartbeat, but a replica's failures are logged only this often. */
const warningIntervalMs = 60_000

export class Snapshotter {
  private readonly options: SnapshotterOptions
  /** Hands work back to the loop. */
  private readonly complete: (work: () => void) => void
  private readonly senders = new Map<Replica, Sender>()
  /** Copies that no longer match their manifest, or that the store has abandoned. Their receivers get new ones. */
  private readonly damaged = new WeakSet<Snapshot>()
  /** Why the replica's last snapshot could not be made. */
  readonly failures = new WeakMap<Replica, string>()
  private readonly quietUntilMs = new WeakMap<Replica, number>()
  /** The total size of the copies so far, and what their replicas occupied on disk. */
  private readonly sizes = { copiedBytes: 1, storedBytes: 1 }
  readonly counters = { sent: 0, bytesSent: 0 }

  constructor(options: SnapshotterOptions, complete: (work: () => void) => void) {
    this.options = options
    this.complete = complete
  }

  /** Returns a snapshot for follower `to`. Returns null while one is prepared, and calls Raft's `retry` when it is ready. */
  offer(replica: Replica, to: number): RaftSnapshot | null {
    const sender = this.senders.get(replica) ?? {
      transfers: new Map(),
      waiting: new Set(),
      copyingIndex: null,
    }
    this.senders.set(replica, sender)
    const transfer = this.transferFor(replica, sender, to)
    if (transfer === null) {
      if (!this.fits(replica, to, this.expectedBytesOf(replica))) return null
      sender.waiting.add(to)
      this.copyIfCheckpointed(replica, sender)
      return null
    }
    transfer.usedAtMs = this.options.clock.now()
    const { manifest } = transfer.snapshot
    const configuration = toUtf8(manifest.configuration)
    const offer: Offer = {
      node: this.options.nodeId,
      manifest: { ...manifest, id: transfer.id, configuration },
    }
    const { confState } = decodeConfiguration(manifest.configuration)
    const meta = { index: manifest.index, term: manifest.term, confState }
    return { meta, data: fromUtf8(JSON.stringify(offer)) }
  }

  /** Prefers the copy that the receiver has already been offered, because it may have downloaded a part of it. */
  private transferFor(replica: Replica, sender: Sender, to: number): Transfer | null {
    const own = sender.transfers.get(to)
    if (own !== undefined && this.isUsable(replica, own.snapshot)) return own
    this.end(sender, to)
    const shared = [...sender.transfers.values()].find(({ snapshot }) => this.suits(replica, snapshot, to))
    return shared === undefined ? null : this.start(replica, sender, to, shared.snapshot)
  }

  private start(replica: Replica, sender: Sender, to: number, snapshot: Snapshot): Transfer {
    const nowMs = this.options.clock.now()
    const transfer: Transfer = {
      id: `${snapshot.manifest.id.slice(0, -8)}${(to >>> 0).toString(16).padStart(8, '0')}`,
      snapshot,
      storedBytes: replica.state.storedBytes,
      bytesLeft: bytesFrom(snapshot, 0),
      usedAtMs: nowMs,
      activeUntilMs: nowMs + idleMsMax,
      started: new Set(),
      reread: null,
    }
    sender.waiting.delete(to)
    sender.transfers.set(to, transfer)
    return transfer
  }

  private end({ transfers }: Sender, to: number): void {
    const snapshot = transfers.get(to)?.snapshot
    transfers.delete(to)
    if (![...transfers.values()].some(each => each.snapshot === snapshot)) snapshot?.release()
  }

  /** Null if the follower needs no snapshot, or has not been responding since it needs one. */
  transferTo(replica: Replica, to: number): TransferProgress | null {
    const sender = this.senders.size === 0 ? undefined : this.senders.get(replica)
    if (sender === undefined || !needsSnapshot(replica, to)) return null
    const transfer = sender.transfers.get(to)
    if (transfer !== undefined) {
      const { snapshot, bytesLeft, activeUntilMs } = transfer
      return { index: snapshot.manifest.index, bytesLeft, isActive: this.options.clock.now() < activeUntilMs }
    }
    if (!sender.waiting.has(to)) return null
    // The copy will be of this checkpoint or a later one.
    const index = sender.copyingIndex ?? replica.state.checkpointed?.index ?? 0
    return { index, bytesLeft: this.expectedBytesOf(replica), isActive: true }
  }

  /** Estimates the size of a copy. Rows take less space in it than in pages, by about as much as in earlier copies. */
  expectedBytesOf(replica: Replica): number {
    return Math.round(
      replica.state.storedBytes * Math.min(1, this.sizes.copiedBytes / this.sizes.storedBytes),
    )
  }

  /** Whether the replica needs a checkpoint soon, regardless of its memtable size. */
  wantsCheckpoint(replica: Replica): boolean {
    const sender = this.senders.size === 0 ? undefined : this.senders.get(replica)
    return sender !== undefined && sender.waiting.size > 0 && sender.copyingIndex === null
  }

  /** The host finished a checkpoint. */
  checkpointed(replica: Replica): void {
    const sender = this.senders.get(replica)
    if (sender !== undefined) this.copyIfCheckpointed(replica, sender)
  }

  private copyIfCheckpointed(replica: Replica, sender: Sender): void {
    const { clock, log, durations, touch } = this.options
    const meta = replica.state.checkpointed
    if (meta === null || sender.copyingIndex !== null || replica.raft.firstIndex > meta.index + 1) return
    if (![...sender.waiting].some(to => namesReplica(meta.configuration, to))) return
    const startedMs = clock.now()
    sender.copyingIndex = meta.index
    const copied = (snapshot: Snapshot) => {
      sender.copyingIndex = null
      this.failures.delete(replica)
      const isKnown = this.senders.get(replica) === sender
      const receivers = isKnown ? [...sender.waiting].filter(to => this.suits(replica, snapshot, to)) : []
      if (receivers.length === 0) {
        // Any receiver that still waits gets another copy when Raft asks again, at the next heartbeat.
        snapshot.release()
        return
      }
      this.counters.sent++
      this.sizes.copiedBytes += bytesFrom(snapshot, 0)
      this.sizes.storedBytes += replica.state.storedBytes
      durations.observe('make', clock.now() - startedMs)
      for (const to of receivers) this.start(replica, sender, to, snapshot)
      for (const to of receivers) replica.raft.retry(to)
      touch(replica)
    }
    const failed = ({ message }: Error) => {
      sender.copyingIndex = null
      sender.waiting.clear()
      this.failures.set(replica, message)
      if (clock.now() < (this.quietUntilMs.get(replica) ?? 0)) return
      this.quietUntilMs.set(replica, clock.now() + warningIntervalMs)
      log.warn('snapshot failed', { group: replica.group, replica: replica.id, error: message })
    }
    replica.state.takeSnapshot().then(
      snapshot => this.complete(() => copied(snapshot)),
      (error: Error) => this.complete(() => failed(error)),
    )
  }

  /** Throws NO_SUCH_TRANSFER. */
  snapshotOf(id: string): Snapshot {
    return this.find(id).snapshot
  }

  /** Reads a chunk of a local copy. */
  read(id: string, part: string, position: number, length: number): Bytes {
    const transfer = this.find(id)
    const { snapshot } = transfer
    const bytes = this.readChecked(transfer, part, position, length)
    // A receiver reads in the order of the manifest, and skips only what it has.
    const partIndex = snapshot.manifest.parts.findIndex(({ name }) => name === part)
    transfer.bytesLeft = Math.max(0, bytesFrom(snapshot, partIndex) - position - bytes.length)
    transfer.usedAtMs = this.options.clock.now()
    transfer.activeUntilMs = transfer.usedAtMs + silentMsMin + silentMsPerByte * bytesFrom(snapshot, 0)
    this.counters.bytesSent += bytes.length
    return bytes
  }

  private readChecked(transfer: Transfer, part: string, position: number, length: number): Bytes {
    try {
      const bytes = transfer.snapshot.read(part, position, length)
      checkReread(transfer, part, position, bytes)
      return bytes
    } catch (error) {
      if (hasCode(error, 'NO_SUCH_TRANSFER')) this.damaged.add(transfer.snapshot)
      if (hasCode(error, 'CORRUPT') && !this.damaged.has(transfer.snapshot)) {
        this.damaged.add(transfer.snapshot)
        this.options.log.warn('a snapshot is damaged on this disk and will be made again', {
          error: error.message,
        })
      }
      throw error
    }
  }

  private isUsable(replica: Replica, snapshot: Snapshot): boolean {
    return replica.raft.firstIndex <= snapshot.manifest.index + 1 && !this.damaged.has(snapshot)
  }

  /** A copy must include the receiver in its configuration, or Raft ignores it. */
  private suits(replica: Replica, snapshot: Snapshot, to: number): boolean {
    return this.isUsable(replica, snapshot) && namesReplica(snapshot.manifest.configuration, to)
  }

  private fits(replica: Replica, to: number, bytes: number): boolean {
    return acceptsSnapshot(this.options.freeSpace, replica.group, replica.nodeOf(to) ?? '', bytes)
  }

  private find(id: string): Transfer {
    for (const { transfers } of this.senders.values())
      for (const transfer of transfers.values()) if (transfer.id === id) return transfer
    throw new RoundhouseError('NO_SUCH_TRANSFER', { id })
  }

  /** Handles a failed download: the leader probes the receiver and offers again. */
  failed(replica: Replica, receiver: number): void {
    replica.raft.reportSnapshot(receiver, false)
    replica.raft.retry(receiver)
    this.options.touch(replica)
  }

  tick(): void {
    for (const [replica, sender] of this.senders) {
      const { waiting, transfers } = sender
      for (const to of waiting) if (!replica.isLeader || !needsSnapshot(replica, to)) waiting.delete(to)
      for (const [to, transfer] of [...transfers]) {
        const isOver = this.isOver(replica, to, transfer)
        if (isOver) this.end(sender, to)
        // Raft would wait forever if the offer or its response was lost. A receiver that has the offer ignores another.
        const isIdle = this.options.clock.now() - transfer.usedAtMs >= idleMsMax
        if ((isOver || isIdle) && replica.raft.progressOf(to)?.state === 'snapshot') this.failed(replica, to)
      }
      if (waiting.size + transfers.size === 0 && sender.copyingIndex === null) this.senders.delete(replica)
    }
  }

  private isOver(replica: Replica, to: number, transfer: Transfer): boolean {
    const { snapshot, storedBytes, usedAtMs, activeUntilMs } = transfer
    const { clock, freeSpace, nodeId } = this.options
    const nowMs = clock.now()
    if (!replica.isLeader) return nowMs - usedAtMs >= idleMsMax
    if (!needsSnapshot(replica, to) || !this.isUsable(replica, snapshot)) return true
    // Offers alone must not retain a snapshot, which keeps the space of deleted data in use.
    if (nowMs >= activeUntilMs && !this.fits(replica, to, bytesFrom(snapshot, 0))) return true
    // The receiver may lack the space for this one, and have it for a new one.
    if (nowMs >= activeUntilMs && replica.state.storedBytes < shrunkShare * storedBytes) return true
    const keptMs = freeSpace?.isNearlyFull(nodeId) === true ? 2 * idleMsMax : unusedMsMax
    return nowMs >= activeUntilMs && nowMs - usedAtMs >= keptMs
  }

  forget(replica: Replica): void {
    const sender = this.senders.get(replica)
    this.senders.delete(replica)
    if (sender !== undefined) for (const to of [...sender.transfers.keys()]) this.end(sender, to)
  }
}

/** False for a replica that has left the group, or whose log is known to reach the leader's. */
function needsSnapshot({ raft }: Replica, to: number): boolean {
  const progress = raft.progressOf(to)
  return progress !== undefined && progress.match + 1 < raft.firstIndex
}

/**
 * A receiver reads a part again if it did not match the manifest. If this node's copy is the cause, it never will, so the part is
 * then also checked here. Throws CORRUPT at its last chunk.
 */
function checkReread(transfer: Transfer, part: string, position: number, bytes: Bytes): void {
  if (position === 0) {
    transfer.reread = transfer.started.has(part) ? { part, position, crc: 0 } : null
    transfer.started.add(part)
  }
  const { reread, snapshot } = transfer
  if (reread?.part !== part || reread.position !== position) return
  reread.position += bytes.length
  reread.crc = crc32(bytes, reread.crc)
  const expected = snapshot.manifest.parts.find(({ name }) => name === part)!
  if (reread.position === expected.bytes && reread.crc !== expected.crc)
    throw new RoundhouseError('CORRUPT', { where: `snapshot part ${part}`, what: 'checksum mismatch' })
}

function namesReplica(configuration: Bytes, replica: number): boolean {
  return decodeConfiguration(configuration).members.some(member => member.replica === replica)
}

/** The size of the parts from the one at `first` on. */
function bytesFrom({ manifest }: Snapshot, first: number): number {
  return manifest.parts.reduce((sum, { bytes }, i) => (i < first ? sum : sum + bytes), 0)
}
