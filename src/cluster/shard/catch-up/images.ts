import { isError, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { damagedPart, downloadPart, type Source } from '../../../base/transfer/download.ts'
import { Leases } from '../../../base/transfer/leases.ts'
import { isPartName } from '../../../base/transfer/parts.ts'
import { type AwaitedLoad, type Image, imageParts } from '../../../core/keyspace/rows/image.ts'
import type { Entry, Message } from '../../../core/raft/types.ts'
import { imageOf } from '../archive/excerpts.ts'
import { type HostOptions, type Loop, noSpaceRetryMs } from '../loop/host-options.ts'
import type { Replicas } from '../loop/replicas.ts'
import type { ImageStore, ImageUpload } from '../ports.ts'
import type { Replica } from '../replica/replica.ts'
import type { Compactor } from '../upkeep/compactor.ts'

/** `storing` is an upload or a download. A `failed` image has no files, and may be fetched again after a pause. */
type State = 'storing' | 'complete' | 'failed' | 'leftover'

interface Held {
  state: State
  error: Error | null
  /** By replica: the highest index at which its log may have an entry for the image. */
  readonly entryIndexes: Map<number, number>
  /** The disk space that loading it takes, once `requireSpaceToLoad` has been called. */
  loadBytes: number
  /** When checkpoints first covered its entries, on the monotonic clock. */
  coveredMs?: number
}

/** Marks a request for an image among those for snapshots. */
const transferPrefix = 'image.'
/** `index` is that of the image's entry, or 0 if the reader is no replica that waits for it. */
export const imageTransfer = (id: string, index = 0) => `${transferPrefix}${id}.${index}`
const chunkBytes = 1024 * 1024
/** Rows take this much more space in the state than in an image. Record files are linked, with few exceptions. */
const loadFactor = 1.25
const retryMs = 1_000
const scanBytes = 4 * 1024 * 1024
/** How long an image is kept for an archive that does not reach its entry. */
const archiveMsMax = 30 * 60_000

/**
 * The images of this node (keyspace/rows/image.ts). An image is the payload of a log entry, stored outside the journal.
 *
 * Invariant: while a replica's log has an image entry that its checkpoint does not cover, the node has the image durably.
 * A leader proposes the entry only then, and a follower drops every append with it until then. So Raft's guarantees for the
 * entry hold for the image too: once it is committed, a majority has it, and so does every later leader.
 *
 * A follower downloads a missing image from the sender of the append. If the sender has deleted it, its checkpoint covers
 * the entry. It then compacts its log, and the follower receives a snapshot instead.
 */
export class Images {
  private readonly options: HostOptions
  private readonly loop: Loop
  private readonly replicas: Replicas
  private readonly compactor: Compactor
  private readonly held: Leases<Held>
  /** The replicas whose load waits for disk space. */
  private readonly shortOfSpace = new Map<Replica, Error>()

  constructor(options: HostOptions, loop: Loop, replicas: Replicas, compactor: Compactor) {
    this.options = options
    this.loop = loop
    this.replicas = replicas
    this.compactor = compactor
    this.held = new Leases({
      clock: options.clock,
      isInUse: ({ state, entryIndexes }) => state !== 'complete' || entryIndexes.size > 0,
      free: ({ state }, id) => state === 'complete' && this.discard(id),
    })
    for (const id of options.state.images?.list() ?? []) this.add(id, 'leftover')
  }

  get store(): ImageStore {
    const { images } = this.options.state
    if (images === null) throw new RoundhouseError('NOT_READY', { why: 'it has no disk for images' })
    return images
  }

  private add(id: string, state: State): Held {
    const held: Held = { state, error: null, entryIndexes: new Map(), loadBytes: 0 }
    this.held.set(id, held)
    return held
  }

  /**
   * Finds the images that the log of a replica from an earlier process needs. By the invariant, they are complete. One that only an
   * archive may need is complete unless its deletion was interrupted, and the next review then deletes the rest.
   */
  recovered(replica: Replica): void {
    if (this.held.size === 0) return
    const { journal, archivedIndex } = this.options
    const { log } = replica.raft.raft
    const note = (entries: readonly Entry[]) => {
      for (const entry of entries) {
        const held = this.held.get(imageOf(entry)?.id ?? '')
        if (held?.state === 'leftover') held.state = 'complete'
        if (held !== undefined) noteEntry(held, replica, entry.index)
      }
      return entries.length
    }
    const end = replica.appliedIndex + 1
    for (let next = end; next <= log.lastIndex(); ) {
      // Unlike `entriesFrom`, this waits for the disk instead of returning nothing.
      const entries = log.slice(next, log.lastIndex() + 1, scanBytes)
      // The log is corrupt, and the replica has halted.
      if (entries === null) return
      next += note(entries)
    }
    try {
      for (let next = Math.max(log.firstIndex(), archivedIndex?.(replica) ?? end); next < end; )
        next += note(journal.entries(replica.id, next, end, scanBytes))
    } catch (error) {
      // The replica does not need these entries, and an archive cannot read past the damage.
      if (!isError(error, 'CORRUPT')) throw error
    }
  }

  // --- Obtaining an image -------------------------------------------------------------------------------------------

  /** The caller reports the end with `stored` or `discard`. */
  startUpload(id: string): ImageUpload {
    const files = this.store.upload(id)
    // An upload with this ID has failed, or has started in an earlier process.
    if (this.held.get(id) !== undefined) throw new RoundhouseError('NO_SUCH_TRANSFER', { id })
    this.add(id, 'storing')
    return files
  }

  stored(id: string): void {
    this.held.use(id).state = 'complete'
  }

  /** The client needs the image no longer. */
  release(id: string): void {
    const held = this.held.get(id)
    if (held?.state === 'complete' && held.entryIndexes.size === 0) this.discard(id)
  }

  /** Deletes an image that no entry refers to. Its ID cannot be used until the files are gone. */
  discard(id: string, error: Error | null = null): void {
    const held = this.add(id, 'failed')
    held.error = error
    const { clock } = this.options
    // Files that remain are leftovers at the next start.
    const removed = this.store.remove(id).catch(() => undefined)
    void removed.then(() => clock.after(retryMs, () => this.held.release(id)))
  }

  /** Whether the image is complete here. It then stays until its lease expires or its entry is in a checkpoint. */
  has(id: string): boolean {
    if (this.held.get(id)?.state !== 'complete') return false
    this.held.use(id)
    return true
  }

  /**
   * Starts downloading the image if necessary, and returns the error of a recent failure. `index` is that of its entry, or 0
   * if it has none yet.
   */
  fetch(image: Image, group: number, node: string, index = 0): Error | null {
    const known = this.held.get(image.id)
    if (known?.state === 'failed')
      return known.error ?? new RoundhouseError('NO_SUCH_TRANSFER', { id: image.id })
    if (known !== undefined && known.state !== 'leftover') return null
    // The log of an unreadable replica may need the leftover.
    if (known !== undefined && this.replicas.unreadable.size > 0) return null
    this.add(image.id, 'storing')
    this.download(image, group, node, index).then(
      () => this.stored(image.id),
      (error: Error) => {
        this.options.log.warn('image download failed', { group, source: node, error: error.message })
        this.discard(image.id, error)
      },
    )
    return null
  }

  private async download(image: Image, group: number, node: string, index: number): Promise<void> {
    this.requireSpace()
    await this.store.remove(image.id)
    const snapshot = imageTransfer(image.id, index)
    const source: Source = {
      description: 'of an image',
      read: chunk => this.options.fetch(node, { shard: group, snapshot, ...chunk }),
      clock: this.options.clock,
      checkWanted: () => {
        if (this.loop.isStopped) throw new RoundhouseError('SHUTTING_DOWN', {})
        this.requireSpace()
      },
    }
    for (const part of image.parts) {
      const write = (bytes: Bytes, position: number) =>
        this.store.write(image.id, part.name, position, [bytes])
      if (!(await downloadPart(source, part, chunkBytes, write))) throw damagedPart(source, part.name)
    }
    await this.store.seal(image.id)
    if (image.kind === 'partitions') await this.store.index(image)
  }

  /** An image must not take the space that the node's other writes rely on. Throws NO_SPACE. */
  requireSpace(bytes = 0): void {
    const { freeSpace, nodeId } = this.options
    if (freeSpace === undefined || (!freeSpace.isNearlyFull(nodeId) && freeSpace.freeBytes() >= bytes)) return
    throw new RoundhouseError('NO_SPACE', {
      what: 'the data of a restore',
      why: `the disk of node ${nodeId} is nearly full`,
    })
  }

  /** Throws NO_SPACE unless a complete image and those in the logs can be loaded. A load that cannot would block its shard. */
  requireSpaceToLoad({ id, parts }: Image): void {
    const rows = parts.filter(({ name }) => name === imageParts.rows || name === imageParts.patch)
    const own = this.held.get(id)!
    own.loadBytes = loadFactor * rows.reduce((sum, { bytes }) => sum + bytes, 0)
    let bytes = 0
    for (const [, held] of this.held.entries())
      if (held === own || held.entryIndexes.size > 0) bytes += held.loadBytes
    this.requireSpace(bytes)
  }

  /** Serves a download. Returns null if `transfer` names no image. */
  read(group: number, transfer: string, part: string, position: number, length: number): Bytes | null {
    if (!transfer.startsWith(transferPrefix)) return null
    const [id = '', index] = transfer.slice(transferPrefix.length).split('.')
    if (this.has(id) && isPartName(part))
      return this.store.read(id, part, position, Math.min(length, chunkBytes))
    const replica = this.replicas.ofGroup(group)
    if (replica?.isLeader && Number(index) > 0) this.compactor.compactThrough(replica, Number(index))
    throw new RoundhouseError('NO_SUCH_TRANSFER', { id: transfer })
  }

  // --- The log ------------------------------------------------------------------------------------------------------

  /** Whether the replica may step an append from `node`. If not, the leader sends it again. */
  admits(replica: Replica, { entries, term }: Message, node: string): boolean {
    for (let i = 0; i < entries.length; i++) {
      const entry = entries[i]!
      const image = imageOf(entry)
      // Raft ignores entries that are committed here, and those of a deposed leader.
      if (image === null || entry.index <= replica.raft.raft.log.committed || term < replica.raft.term)
        continue
      if (!this.has(image.id)) {
        this.fetch(image, replica.group, node, entry.index)
        return false
      }
      noteEntry(this.held.get(image.id)!, replica, entry.index)
    }
    return true
  }

  /** Proposes the entry for an image that is complete here. Returns false if the replica cannot do that now. */
  propose(replica: Replica, image: Image): boolean {
    if (!this.has(image.id) || !replica.images.propose(image)) return false
    noteEntry(this.held.get(image.id)!, replica, replica.raft.lastIndex)
    this.loop.touch(replica)
    return true
  }

  /** Whether the replica's log has an entry for the image that is not applied. Throws NO_SPACE if that is the reason. */
  isPending(replica: Replica, id: string): boolean {
    const error = this.shortOfSpace.get(replica)
    if (error !== undefined) throw error
    const index = this.held.get(id)?.entryIndexes.get(replica.id) ?? 0
    return index > replica.appliedIndex && index <= replica.raft.lastIndex
  }

  /** Performs the load of the entry that the replica is applying. It is retried while the disk is full. */
  load(replica: Replica, load: AwaitedLoad, entry: Entry): void {
    const { clock, log, onFatal } = this.options
    // A snapshot may have superseded the entry.
    const isWanted = () =>
      !this.loop.isStopped && this.replicas.get(replica.id) === replica && replica.images.awaitedLoad === load
    const ended = (error: Error | null) => {
      this.shortOfSpace.delete(replica)
      if (!isWanted()) return
      if (error === null) replica.images.loaded()
      else if (isError(error, 'CORRUPT')) replica.halt(error.message)
      else if (!isError(error, 'NO_SPACE')) onFatal(error)
      else {
        log.warn('image load failed for lack of space', { group: replica.group, error: error.message })
        this.shortOfSpace.set(replica, error)
        clock.after(noSpaceRetryMs, () => (isWanted() ? start() : this.shortOfSpace.delete(replica)))
      }
      this.loop.touch(replica)
    }
    const start = () =>
      replica.state.load(load, replica.checkpointMetaAt(entry)).then(
        () => this.loop.complete(() => ended(null)),
        (error: Error) => this.loop.complete(() => ended(error)),
      )
    void start()
  }

  /** Deletes the images that no log and no archive needs anymore. */
  review(): void {
    if (this.held.size === 0) return
    this.held.expire()
    for (const [id, held] of this.held.entries()) {
      const { state, entryIndexes } = held
      if (state === 'leftover' && this.replicas.unreadable.size === 0) this.discard(id)
      if (state !== 'complete' || entryIndexes.size === 0 || !this.areCovered(entryIndexes)) continue
      held.loadBytes = 0
      if (!this.awaitsArchive(held)) this.discard(id)
    }
  }

  private awaitsArchive(held: Held): boolean {
    const { archivedIndex, clock, freeSpace, nodeId } = this.options
    held.coveredMs ??= clock.now()
    if (clock.now() - held.coveredMs > archiveMsMax || freeSpace?.isNearlyFull(nodeId) === true) return false
    return [...held.entryIndexes].some(([id, index]) => {
      const replica = this.replicas.get(id)
      if (replica === undefined || index < replica.raft.firstIndex) return false
      return index > (archivedIndex?.(replica) ?? index)
    })
  }

  /**
   * Only a checkpoint releases an image. If another leader has overwritten the entry, that may not be durable yet, and the
   * entry could return after a crash.
   */
  private areCovered(entryIndexes: ReadonlyMap<number, number>): boolean {
    let areCovered = true
    for (const [id, index] of entryIndexes) {
      const replica = this.replicas.get(id)
      if (replica === undefined || (replica.state.checkpointed?.index ?? 0) >= index) continue
      if (replica.appliedIndex >= index)
        replica.checkpointWantedAt = Math.max(replica.checkpointWantedAt, index)
      areCovered = false
    }
    return areCovered
  }
}

function noteEntry({ entryIndexes }: Held, { id }: Replica, index: number): void {
  entryIndexes.set(id, Math.max(index, entryIndexes.get(id) ?? 0))
}
