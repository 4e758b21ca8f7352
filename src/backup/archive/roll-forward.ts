/**
 * Applies an archive to the shards of a backup, up to a moment, without a cluster.
 *
 * Each shard applies its entries up to the first one whose timestamp is after the moment. A write gets its timestamp after it has started
 * and before it is acknowledged. So the result includes all writes that were acknowledged by the moment, and none that started after it. An
 * entry also waits for the entries of other shards that it depends on (causality.ts). All shards therefore advance together, one block at a
 * time. They also double together, at the first file of a doubling's children.
 */

import { notReady } from '../../base/errors.ts'
import { Malformed } from '../../base/lib/byte-reader.ts'
import { emptyBytes } from '../../base/lib/bytes.ts'
import { inParallel } from '../../base/lib/in-parallel.ts'
import {
  type Excerpt,
  entriesOf,
  type LogPosition,
  timestampOf,
} from '../../cluster/shard/archive/excerpts.ts'
import type { ReplicaState, StateStore } from '../../cluster/shard/ports.ts'
import { encodeEnvelope } from '../../core/commands/machine/envelope.ts'
import { clockEnvelope, StateMachine } from '../../core/commands/machine/machine.ts'
import { splitLimits } from '../../core/commands/machine/split-batch.ts'
import { commands } from '../../core/commands/table.ts'
import { finish } from '../../core/commands/transactions/commands.ts'
import { encodeFinish } from '../../core/commands/transactions/messages.ts'
import type { AwaitedLoad } from '../../core/keyspace/rows/image.ts'
import { MetadataReader, metaCommands } from '../../core/metadata/commands.ts'
import { type ClusterMetadata, metaGroup } from '../../core/metadata/metadata.ts'
import type { Entry } from '../../core/raft/types.ts'
import type { Storage } from '../objects/storage.ts'
import { Causality, mayDepend } from './causality.ts'
import { type ArchiveFile, errorIn, type Header, readImage } from './format.ts'
import { imageName, type Logs } from './names.ts'
import { readFiles } from './read-files.ts'
import { splitShard } from './split-shard.ts'

export interface RollForwardOptions {
  readonly atMs: number
  /** By log: the rows as of a backup whose timestamps are all at or before the moment. Nothing else may use them meanwhile. */
  readonly states: readonly ReplicaState[]
  /** The store that holds `states`. Shard n is its replica n + 1, until a doubling replaces the replicas. */
  readonly store: Pick<StateStore, 'open' | 'destroy' | 'images'>
  readonly storage: Storage
  /** Consecutive files of the backup's run, from one that starts at or before the backup. */
  readonly files: readonly ArchiveFile[]
  readonly signal?: AbortSignal
  /** Called with the time through which the archive has been applied. */
  readonly onProgress?: (throughMs: number) => void
  readonly memtablesBytesMax?: number
  /** The memory for entries that wait for other shards. */
  readonly waitingBytesMax?: number
}

const memtablesBytesDefault = 96 * 1024 * 1024
const waitingBytesDefault = 128 * 1024 * 1024
const entryOverheadBytes = 200

interface Waiting {
  readonly entries: readonly Entry[]
  readonly bytes: number
  next: number
  readonly mayBeLate: boolean
  readonly mayDepend: boolean
}

class Shard {
  readonly replica: number
  readonly state: ReplicaState
  readonly machine: StateMachine
  /** The last entry that was applied, and the last that was read. */
  applied: LogPosition
  read: LogPosition
  readonly waiting: Waiting[] = []
  waitingBytes = 0
  /**
   * While too many of the shard's entries are waiting, its excerpts are skipped. This is the index of the file in which skipping started.
   */
  skipsFrom: number | null = null
  /** True once the shard has reached an entry after the moment. */
  isComplete = false

  constructor(replica: number, state: ReplicaState, isMeta: boolean) {
    this.replica = replica
    this.state = state
    this.machine = new StateMachine(state, isMeta ? metaCommands : commands)
    this.applied = state.checkpointed!
    this.read = this.applied
  }

  /** The memory that a checkpoint frees. */
  get unwrittenBytes(): number {
    return this.state.memtableBytes + this.machine.unwrittenBytes
  }

  checkpoint(): Promise<void> {
    const { index, term } = this.applied
    this.machine.flush()
    return this.state.checkpoint({ index, term, configuration: emptyBytes })
  }
}

const heldBackFromMs = ({ waiting: [first] }: Shard) =>
  first === undefined ? Number.POSITIVE_INFINITY : timestampOf(first.entries[first.next]!)

export class RollForward {
  private readonly options: RollForwardOptions
  /** By log. */
  private readonly shards: Shard[]
  private readonly causality: Causality
  private readonly reader = new MetadataReader()
  private checkpointing: Promise<unknown> = Promise.resolve()
  private isCheckpointing = false
  /** A time from which entries were left out at a doubling, because of their dependencies. */
  private droppedMs = Number.POSITIVE_INFINITY

  constructor(options: RollForwardOptions) {
    const { states } = options
    this.options = options
    this.shards = states.map((state, log) => new Shard(log + 1, state, log === states.length - 1))
    this.causality = new Causality(this.shards, () => this.metadata)
  }

  /** By log, the last entry that was applied. */
  get positions(): readonly LogPosition[] {
    return this.shards.map(({ applied: { index, term } }) => ({ index, term }))
  }

  /** By shard, the replica in the store that has its rows. */
  get replicas(): readonly number[] {
    return this.shards.slice(0, -1).map(({ replica }) => replica)
  }

  get metadata(): ClusterMetadata {
    const { machine } = this.shards.at(-1)!
    return this.reader.read(key => {
      const result = machine.read(metaCommands.get('META.READ')!, [key], { wallNowMs: null })
      if (result.kind === 'rejected') throw result.error
      return result.kind === 'reply' && result.reply.kind === 'value' ? result.reply.value : undefined
    })!
  }

  /** The earliest timestamp of an entry that was left out because of its dependencies, or the moment itself. */
  get heldBackMs(): number {
    return Math.min(this.options.atMs, this.droppedMs, ...this.shards.map(heldBackFromMs))
  }

  /**
   * Leaves each shard exactly as its replicas were at `positions`. It stops at the first block that is complete through the moment,
   * so the result stays the same when the archive grows. Throws CORRUPT, and UNSUPPORTED_ENTRY for entries of a later release.
   */
  async apply(): Promise<void> {
    try {
      for (let first: number | null = 0; first !== null; ) first = await this.applyFrom(first)
    } finally {
      await this.checkpointing
    }
    for (const { machine } of this.shards) machine.flush()
  }

  /**
   * Returns null once the moment is reached, or else the file from which to read again. One log can be hours behind the others in the
   * archive, while its shard has no quorum or its image is copied. The entries that depend on that log are then read twice instead of held
   * in memory.
   */
  private async applyFrom(first: number): Promise<number | null> {
    const { storage, files, atMs, signal, onProgress } = this.options
    for (const shard of this.shards) shard.skipsFrom = null
    if (files[first]!.header.through_ms >= atMs) return null
    for await (const { position, file, block } of readFiles(storage, files, first)) {
      signal?.throwIfAborted()
      try {
        if (file.header.positions.length > this.shards.length) await this.double()
        for (const excerpt of block.excerpts) this.enqueue(excerpt, file.header, position)
        while (await this.advanceAll(file.header));
      } catch (error) {
        throw errorIn(storage, file, error)
      }
      const skipping = this.shards.filter(({ skipsFrom, isComplete }) => skipsFrom !== null && !isComplete)
      if (skipping.some(({ waiting }) => waiting.length === 0))
        return Math.min(...skipping.map(({ skipsFrom }) => skipsFrom!))
      const { throughMs } = block
      onProgress?.(throughMs)
      if (throughMs >= atMs) return null
    }
    throw storage.corrupt(files.at(-1)!.name, `it ends before ${new Date(atMs).toISOString()}`)
  }

  /**
   * Replaces the shards by their children. At this point in the archive, all entries that a parent's entries depend on have been read. So a
   * parent that has not reached its last entry by now never will. Such a parent is split as it is, and its children get no entries.
   */
  private async double(): Promise<void> {
    const { store, signal, memtablesBytesMax = memtablesBytesDefault } = this.options
    const parents = this.shards.slice(0, -1)
    const ended = parents.filter(({ machine }) => machine.children !== null)
    this.droppedMs = Math.min(this.droppedMs, ...parents.map(heldBackFromMs))
    for (const parent of parents) {
      parent.isComplete = true
      parent.waiting.length = 0
    }
    // A shard that still has a prepared piece lacks that transaction's FINISH. In the cluster, no child existed while any shard had a
    // piece, so the entries of all children depend on that FINISH, and are left out too.
    if (ended.length === 0 || parents.some(({ machine }) => machine.locks.size > 0)) {
      this.droppedMs = Math.min(this.droppedMs, ...ended.map(({ machine }) => machine.logClockMs))
      return
    }
    const { shardCount, doublings } = ended[0]!.machine.children!
    const children: Shard[] = []
    await this.checkpointing
    for (const [shard, parent] of parents.entries()) {
      if (parent.state.checkpointed!.index < parent.applied.index) await parent.checkpoint()
      // Each shard count has its own range of replica IDs, above the IDs that the backup uses.
      const id = metaGroup + 2 * (shardCount + shard)
      const states = [store.open(id), store.open(id + 1)] as const
      await splitShard(
        parent.state,
        states,
        { shard, shardCount, shardEpoch: doublings },
        memtablesBytesMax / 2,
        signal,
      )
      await store.destroy(parent.replica)
      const isComplete = !ended.includes(parent)
      children.push(
        ...states.map((state, half) => Object.assign(new Shard(id + half, state, false), { isComplete })),
      )
    }
    this.shards.splice(0, parents.length, ...children)
  }

  /** Throws Malformed. */
  private enqueue(excerpt: Excerpt, { positions }: Header, file: number): void {
    const { atMs, waitingBytesMax = waitingBytesDefault } = this.options
    const isMeta = excerpt.log === positions.length - 1
    // The file has a different shard count. Its entries belong to ancestors, which the rows already include, or to children that were
    // created after the moment.
    if (!isMeta && positions.length !== this.shards.length) return
    const shard = this.shards.at(isMeta ? -1 : excerpt.log)!
    const { index, term } = shard.read
    if (shard.isComplete || excerpt.last.index < index) return
    if (excerpt.last.index > index && shard.waitingBytes > waitingBytesMax / this.shards.length)
      shard.skipsFrom ??= file
    if (shard.skipsFrom !== null) return
    // A view would keep the whole block in memory.
    const entries = entriesOf({ ...excerpt, entries: new Uint8Array(excerpt.entries) })
    const next = index + 1 - (entries[0]?.index ?? Number.POSITIVE_INFINITY)
    if (next < 0) throw new Malformed(`entry ${index + 1} of log ${excerpt.log} is missing`)
    if (next > 0 && entries[next - 1]!.term !== term)
      throw new Malformed(`entry ${index} of log ${excerpt.log} differs from that of the backup`)
    if (next === entries.length) return
    const bytes = excerpt.entries.length + entryOverheadBytes * entries.length
    shard.read = excerpt.last
    shard.waitingBytes += bytes
    shard.waiting.push({
      entries,
      bytes,
      next,
      mayBeLate: excerpt.clockMs > atMs,
      mayDepend: mayDepend(excerpt.entries),
    })
  }

  /** Returns whether another pass may get further. */
  private async advanceAll(logs: Logs): Promise<boolean> {
    let [hasApplied, hasWaiting] = [false, false]
    for (const [log, shard] of this.shards.entries()) {
      if (shard.waiting.length === 0) continue
      const before = shard.applied
      for (let need = this.advance(log); need !== null; need = this.advance(log)) {
        await (need === 'memory' ? this.freeMemory() : this.load(log, need, logs))
        this.options.signal?.throwIfAborted()
      }
      hasApplied ||= shard.applied !== before
      hasWaiting ||= shard.waiting.length > 0
    }
    if (hasApplied) await this.freeMemory()
    return hasApplied && hasWaiting
  }

  /** Applies what it can. Returns what it needs in order to continue: the load of an image, or a check of the memory. */
  private advance(log: number): AwaitedLoad | 'memory' | null {
    const shard = this.shards[log]!
    const { machine, waiting } = shard
    const bytesMax = shard.unwrittenBytes + splitLimits.incrementBytesMax
    for (let first = waiting[0]; first !== undefined; first = waiting[0]) {
      for (; first.next < first.entries.length; first.next++) {
        const entry = first.entries[first.next]!
        if (first.mayBeLate && timestampOf(entry) > this.options.atMs) {
          shard.isComplete = true
          waiting.length = 0
          return null
        }
        if (shard.unwrittenBytes > bytesMax) return 'memory'
        if (first.mayDepend && !machine.isSplit && !this.causality.allows(log, entry)) return null
        if (entry.kind === 'normal')
          do {
            machine.applyEntry(entry.index, entry.data, entry.term)
            if (machine.awaitedLoad !== null) return machine.awaitedLoad
          } while (machine.isPaused)
        if (entry.kind === 'normal' && machine.isSplit) return 'memory'
        shard.applied = { index: entry.index, term: entry.term }
      }
      shard.waitingBytes -= waiting.shift()!.bytes
    }
    return shard.unwrittenBytes > bytesMax ? 'memory' : null
  }

  private async load(log: number, load: AwaitedLoad, logs: Logs): Promise<void> {
    const { storage, store } = this.options
    const [shard, { images }] = [this.shards[log]!, store]
    const { image } = load
    if (images === null) throw notReady('it has no disk for images')
    const { entries, next } = shard.waiting[0]!
    const { index, term } = entries[next]!
    for await (const { part, position, bytes } of readImage(storage, imageName(logs, log, index), image))
      await images.write(image.id, part, position, [bytes])
    await images.seal(image.id)
    if (image.kind === 'partitions') await images.index(image)
    await this.checkpointing
    await shard.state.load(load, { index, term, configuration: emptyBytes })
    await images.remove(image.id)
    shard.machine.noteLoaded()
  }

  /** One round of checkpoints runs while entries are applied. Applying waits for it only at the memory limit. */
  private async freeMemory(): Promise<void> {
    const { memtablesBytesMax = memtablesBytesDefault } = this.options
    const total = () => this.shards.reduce((sum, shard) => sum + shard.unwrittenBytes, 0)
    while (total() > memtablesBytesMax / 2) {
      if (!this.isCheckpointing) {
        // This throws if the previous round has failed.
        await this.checkpointing
        const largest = this.shards.toSorted((a, b) => b.unwrittenBytes - a.unwrittenBytes)
        const some = largest.slice(0, Math.ceil(largest.length / 4)).filter(shard => shard.unwrittenBytes > 0)
        this.isCheckpointing = true
        // The promise rejects only once all checkpoints have ended, so that the store can be closed.
        this.checkpointing = inParallel(some, some.length, shard => shard.checkpoint()).finally(() => {
          this.isCheckpointing = false
        })
        this.checkpointing.catch(() => {})
      }
      if (total() <= memtablesBytesMax) return
      await this.checkpointing
    }
  }

  /**
   * Call this after `apply`. It does what the cluster would have done next by itself: it applies the prepared pieces of the transactions
   * that have committed, and advances the clocks to the moment. Other transactions stay prepared, and a restore ignores them. Finally it
   * checkpoints each shard.
   */
  async complete(): Promise<void> {
    const { level } = this.metadata
    const { atMs } = this.options
    const shards = this.shards.slice(0, -1)
    // All transactions are decided first, because the outcome of a parallel commit depends on the pieces of the other shards.
    const committed = shards.map(({ machine }, log) =>
      machine.locks.holders.keys().filter(id => this.causality.isCommitted(log, id)),
    )
    for (const [log, shard] of shards.entries()) {
      const { holders } = shard.machine.locks
      const finishing = committed[log]!.map(id => {
        const args = encodeFinish({ id, verdict: 'commit', revision: holders.get(id)!.revision })
        return { timestampMs: 0, session: null, operations: [{ command: finish.name, args }], level }
      })
      for (const envelope of [...finishing, clockEnvelope(atMs)]) {
        shard.applied = { index: shard.applied.index + 1, term: shard.applied.term }
        shard.machine.apply(shard.applied.index, encodeEnvelope(envelope), shard.applied.term)
      }
      await shard.checkpoint()
    }
  }
}
