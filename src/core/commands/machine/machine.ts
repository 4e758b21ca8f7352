import { isError, type RoundhouseError } from '../../../base/errors.ts'
import { featureLevels, levelMin } from '../../../base/feature-levels.ts'
import { assert, BrokenInvariant } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { indexIn } from '../../../base/lib/short-list.ts'
import { type ChildMembers, decodeChildMembers, readChildMembers } from '../../keyspace/doubling/steps.ts'
import { DatabaseSizes } from '../../keyspace/eviction/size.ts'
import type { MovementRing } from '../../keyspace/geo/movements.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { limits } from '../../keyspace/limits.ts'
import { findOpenImage } from '../../keyspace/open-image.ts'
import { databaseOfRow, markDatabaseUsed, namespaceOfRow } from '../../keyspace/rows/database-rows.ts'
import { type AwaitedLoad, allRows, type Image } from '../../keyspace/rows/image.ts'
import { bytesOf, type RowValue } from '../../keyspace/rows/long-row.ts'
import { MemoryRows } from '../../keyspace/rows/memory-rows.ts'
import { Overlay, type RowMeter } from '../../keyspace/rows/overlay.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import {
  prefixes,
  readCount,
  readNumber,
  systemRows,
  writeCount,
  writeNumber,
} from '../../keyspace/rows/rows.ts'
import type { SessionCheck, SessionUsage, SessionUse } from '../../keyspace/sessions.ts'
import { PartitionLoads } from '../../keyspace/streams/partition-loads.ts'
import { lockOf, logStart, partitionLog } from '../../keyspace/streams/partitions.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import type { Locks } from '../../keyspace/transactions/locks.ts'
import type { ChangeRing } from '../../keyspace/watch/changes.ts'
import type { Command, CommandTable, Reply } from '../command.ts'
import { EffectsApplier } from '../effects/applier.ts'
import { WatchedChanges } from '../effects/watched-changes.ts'
import type { Supervisor } from '../scripts/supervision.ts'
import { clock } from '../server/clock.ts'
import { sweep } from '../server/sweep.ts'
import { verify } from '../server/verify.ts'
import { decodeResult, encodeResult, isPlainSuccess } from '../shared/entry-result.ts'
import { integerBytes } from '../shared/integer.ts'
import { commit, prepare } from '../transactions/commands.ts'
import { isLargeRequest, runAhead } from '../transactions/large-requests.ts'
import type { AnyPieceRequest } from '../transactions/messages.ts'
import { Participant } from '../transactions/participant.ts'
import { decodeEntry, type Envelope, isEffectsEntry, isImageEntry } from './envelope.ts'
import { countImage, decodeImageEntry, hasLoaded, isVacant } from './image-entry.ts'
import { Withdrawal } from './inner-calls.ts'
import { KeyEvents } from './key-events.ts'
import { type Applied, bytesOfReply, isFinal, OperationRunner, storedBytesMax } from './operations.ts'
import { draftSlices, isSlicedWrite } from './sliced-writes.ts'
import { readSplit, type Split, splitLimits, writeSplit } from './split-batch.ts'

export type { Applied }

export type ReadResult =
  | { readonly kind: 'reply'; readonly reply: Reply; readonly revision: number }
  | { readonly kind: 'rejected'; readonly error: RoundhouseError; readonly revision: number }
  /** The result depends on an expiry between the log clock and the wall clock. Commit a clock entry and read again. */
  | { readonly kind: 'clock-wanted' }

export interface ReadOptions {
  readonly wallNowMs: number | null
  readonly nowMs?: number
  readonly database?: number | undefined
  /** See `WriteLimit`. It bounds a sort without a supervisor. */
  readonly writeMebibytes?: number | undefined
  /** Whatever it throws ends the read. */
  readonly supervisor?: Supervisor | undefined
  /** Like `supervisor`, it can end the read by throwing. It is for a read that keeps its limits. */
  readonly meter?: RowMeter | undefined
}

/** Namespaces of the rows that determine when a sweep has work. */
const expiryCodes = [prefixes.due, prefixes.garbage, prefixes.receipt, prefixes.fence, prefixes.prepared].map(
  prefix => prefix.charCodeAt(0),
)

const partitionCode = prefixes.partition.charCodeAt(0)

/** Null stands for Raft's no-op. */
type Envelopes = readonly (Envelope | null)[]

const noOperation: Envelopes = [null]

/** How far the entry after the last applied one has come. */
type Progress =
  | { readonly kind: 'none' }
  /** The rows have the first writes of a batch (split-batch.ts). */
  | { readonly kind: 'split'; readonly split: Split }
  /** Work that precedes the writes and changes no row (sliced-writes.ts). It returns the command to run. */
  | { readonly kind: 'drafting'; readonly work: Pausable<Command>; readonly envelopes: Envelopes }
  /** Effects or a large step of a transaction are partly in the rows. `revision` is that of the entry before. */
  | { readonly kind: 'writing'; readonly work: Pausable<readonly Applied[]>; readonly revision: number }
  /** The caller must load an image. Then `finish` completes the entry. */
  | { readonly kind: 'loading'; readonly load: AwaitedLoad; readonly finish: () => void }
  | { readonly kind: 'loaded'; readonly finish: () => void }

const none: Progress = { kind: 'none' }

/**
 * The replicated state machine of one shard (Raft §2). It is deterministic: its only clock is the entries' timestamps,
 * it has no outside randomness, and its only state is its rows.
 *
 * Invariants: an envelope is applied atomically and has a revision of its own, and the log clock never decreases. An
 * envelope that this release does not understand throws and changes nothing. The replica must then stop, because skipping
 * it would make the replica diverge. It must not checkpoint either, because its rows may hold the first part of a batch.
 */
export class StateMachine {
  readonly sizes: DatabaseSizes
  /** Set by the last entry of a parent. The caller must apply no further entry. */
  children: ChildMembers | null = null
  /** Returns the request of a transaction's step that this replica has proposed at this position of an entry, or null. */
  proposedRequest: (index: number, term: number, position: number) => AnyPieceRequest | null = () => null
  private readonly base: RowStore
  private readonly rows: Overlay
  /** Records key changes for watches, if not null. */
  private readonly changes: ChangeRing | null
  private readonly events = new KeyEvents(true)
  private readonly operations: OperationRunner
  private readonly effects: EffectsApplier
  private progress: Progress = none
  private readonly watched: WatchedChanges
  /** Records geo object changes for watches, if not null. */
  private readonly movements: MovementRing | null
  private readonly keyspace: Keyspace
  private readonly table: CommandTable
  private readonly participant: Participant
  /** Raft index of the last entry applied. */
  private lastIndex = 0
  /** How far revisions are ahead of Raft indexes, because of batches and restores (keyspace/keys.ts). */
  private raised = 0
  private markedIndex = 0
  private clockMs = 0
  private isClockUnwritten = false
  /**
   * A database that is known to be marked as used in the rows, or 0. It stays valid when a snapshot replaces them, because
   * a snapshot is a later state and no mark is ever removed.
   */
  private usedDatabase = 0
  /** Cache for `nextExpiry`. Undefined after a write to one of `expiryCodes`. */
  private knownExpiry: number | null | undefined
  /** An upper bound on the sweeping that the writes applied so far can cause, in rows (shard/upkeep/sweep-debt.ts). */
  rowsWritten = 0
  private readonly beforeCommit = (row: string, value: RowValue | null) => this.noteWrite(row, value)

  constructor(
    rows: RowStore,
    table: CommandTable,
    changes: ChangeRing | null = null,
    movements: MovementRing | null = null,
  ) {
    this.base = rows
    this.sizes = new DatabaseSizes(rows)
    this.rows = new Overlay(rows)
    this.changes = changes
    this.movements = movements
    this.keyspace = new Keyspace(this.rows)
    this.table = table
    this.participant = new Participant(this.keyspace, this.rows, table, this.events)
    this.operations = new OperationRunner(this.rows, table, this.events, this.participant)
    this.watched = new WatchedChanges(rows, this.keyspace.flushes, changes, movements)
    this.effects = new EffectsApplier({
      base: rows,
      rows: this.rows,
      keyspace: this.keyspace,
      watched: this.watched,
      startWrite: (revision, timestampMs, term) => this.startEffects(revision, timestampMs, term),
      noteRow: (row, value) => this.noteRow(row, value),
    })
    if (changes !== null)
      this.keyspace.keys.onKey = (row, kind, events) => this.events.note(row, kind, events)
    this.reload()
  }

  /** Discards cached state after a snapshot has replaced the rows. */
  reload(): void {
    this.watched.clear()
    this.rows.discard()
    this.rows.forgetGaps()
    this.keyspace.sessions.store.clear()
    const bytes = this.rows.get(systemRows.clock)
    this.clockMs = bytes === undefined ? 0 : readNumber(bytes, 0)
    this.lastIndex = bytes === undefined ? 0 : readNumber(bytes, 8)
    this.raised = readCount(this.rows, systemRows.raised)
    const split = readSplit(this.base)
    this.progress = split === null ? none : { kind: 'split', split }
    this.knownExpiry = undefined
    this.keyspace.flushes.reload()
    this.keyspace.geoObjects.reload()
    this.keyspace.partitions.changed.noteAll()
    this.effects.reload()
    this.sizes.reload()
    this.participant.reload(this.revision)
    this.operations.gate.reload(this.rows)
    this.children = readChildMembers(this.rows)
    this.changes?.reset(this.revision)
    this.movements?.reset(this.revision)
  }

  /** The revision of the last applied write. It increases with each write and is never below the Raft index. */
  get revision(): number {
    // A partly written batch may have raised the revisions already. A watch would skip those revisions before their changes are recorded.
    return this.progress.kind === 'writing' ? this.progress.revision : this.lastIndex + this.raised
  }

  get locks(): Locks {
    return this.participant.locks
  }

  /** See `HoldGate`. */
  get closedBy(): number | null {
    return this.operations.gate.closedBy
  }

  /** The live table of `Removals`. */
  get removals(): Float64Array {
    return this.participant.removals.revisions
  }

  /** Whether a key of database 0 may have changed or expired since an earlier revision and log clock. */
  hasChanged(key: string, sinceRevision: number, sinceMs: number): boolean {
    return this.participant.hasChanged(key, sinceRevision, sinceMs, this.clockMs)
  }

  /** Raft index of the last VERIFY entry applied by this instance, or 0. */
  get marked(): number {
    return this.markedIndex
  }

  /** The highest timestamp applied, in ms since 1970, or 0. New entries are stamped with at least this. */
  get logClockMs(): number {
    return this.clockMs
  }

  /** See `Overlay.endOfGap`. */
  endOfGap(from: string): string {
    return this.rows.endOfGap(from)
  }

  /**
   * Applies one entry, whose index must be above all earlier ones, and returns the result of its last write. Empty bytes
   * are Raft's no-op. Throws UNSUPPORTED_ENTRY or CORRUPT.
   */
  apply(index: number, bytes: Bytes, term = 0): Applied {
    let results = this.applyEntry(index, bytes, term)
    while (this.progress !== none) results = this.applyEntry(index, bytes, term)
    this.flush()
    return results.at(-1)!
  }

  /**
   * Like `apply`, but returns the result of each write, and defers the clock row to `writeClock` and the rows of sessions to `flush`. The
   * rows must not be checkpointed until then. While `isPaused` or `isSplit` is true afterward, the caller must call this method again with
   * the same entry. For a split batch, each call returns the results of the writes that it has applied.
   */
  applyEntry(index: number, bytes: Bytes, term: number): readonly Applied[] {
    // Not `assert`: this is a hot path, and the message closure would be allocated on every call.
    if (index <= this.lastIndex) throw new BrokenInvariant(`entry ${index} applied after ${this.lastIndex}`)
    const { progress } = this
    switch (progress.kind) {
      case 'none':
        return this.startEntry(index, bytes, term)
      case 'split': {
        const { split } = progress
        // The batch was committed, so only a forced recovery can have put another entry in its place. A roll-forward ends with a single
        // write of its own, which may have the index and term of a batch that the roll-forward has left out.
        const envelopes = split.index === index && split.term === term ? envelopesOf(bytes) : []
        if (envelopes.length > split.writes) return this.applyWrites(index, term, envelopes, split.writes)
        this.endSplit()
        return this.startEntry(index, bytes, term)
      }
      case 'drafting': {
        const { done, value } = progress.work.next()
        if (done !== true) return []
        this.progress = none
        return this.applyWrites(index, term, progress.envelopes, 0, value)
      }
      case 'writing': {
        const { done, value } = progress.work.next()
        if (done !== true) return []
        this.progress = none
        return value
      }
      case 'loading':
        throw new BrokenInvariant('an image entry continues before its load')
      case 'loaded':
        progress.finish()
        this.progress = none
        return []
    }
  }

  /** Applies an ordinary entry at once. For an entry that needs increments, runs the first one. */
  private startEntry(index: number, bytes: Bytes, term: number): readonly Applied[] {
    if (isImageEntry(bytes)) {
      this.progress = this.startImage(index, bytes, term)
      return []
    }
    if (isEffectsEntry(bytes))
      this.progress = {
        kind: 'writing',
        work: this.applyEffects(index, bytes, term),
        revision: this.revision,
      }
    else {
      const envelopes = envelopesOf(bytes)
      this.progress = this.incrementsOf(index, term, envelopes)
      if (this.progress === none) return this.applyWrites(index, term, envelopes, 0)
    }
    return this.applyEntry(index, bytes, term)
  }

  private incrementsOf(index: number, term: number, envelopes: Envelopes): Progress {
    // A batch never pauses, because watches could then read its earlier writes before the shard has their revisions.
    const only = envelopes.length === 1 ? envelopes[0] : null
    if (only == null) return none
    if (isSlicedWrite(only, this.table)) {
      const command = this.operations.commandOf(only.operations[0]!.command)
      const position = {
        revision: index + this.raised,
        nowMs: Math.max(this.clockMs, only.timestampMs),
        term,
      }
      return {
        kind: 'drafting',
        work: draftSlices(this.rows, this.keyspace, command, only, position),
        envelopes,
      }
    }
    if (!this.isLargeStep(only)) return none
    return { kind: 'writing', work: this.applyLargeStep(index, term, only), revision: this.revision }
  }

  /** Applies the writes from position `first` on, until the entry ends or must be split. `standIn` replaces the command of a single write. */
  private applyWrites(
    index: number,
    term: number,
    envelopes: Envelopes,
    first: number,
    standIn?: Command,
  ): Applied[] {
    this.effects.interrupt(envelopes.length === 1 ? envelopes[0] : null)
    const count = envelopes.length - first
    const results = new Array<Applied>(count)
    this.rows.readBytes = 0
    let bytesMax = count > 1 ? this.usedBytes + splitLimits.incrementBytesMax : 0
    for (let i = 0; i < count; i++) {
      const envelope = envelopes[first + i]!
      // Once the batch has been split, the proposer has only the remaining writes, so the positions no longer match.
      const request = first === 0 && hasPiece(envelope) ? this.proposedRequest(index, term, i) : null
      const result = this.applyWrite(index, index + this.raised + i, term, envelope, request, standIn)
      results[i] = result
      if (i + 1 === count) break
      if (result.kind === 'replies') for (const reply of result.replies) bytesMax -= bytesOfReply(reply)
      if (this.usedBytes < bytesMax) continue
      const split = { index, term, writes: first + i + 1 }
      this.progress = { kind: 'split', split }
      writeSplit(this.base, split)
      // This gives the shard the revision of the last applied write. The remaining writes get the same revisions as without a split.
      this.endEntry(index - 1, i + 1)
      return results.slice(0, i + 1)
    }
    if (first > 0) this.endSplit()
    this.endEntry(index, count - 1)
    return results
  }

  private get usedBytes(): number {
    return (this.base.memtableBytes ?? 0) + this.rows.readBytes
  }

  /** The rows have only the first writes of the next entry (split-batch.ts). */
  get isSplit(): boolean {
    return this.progress.kind === 'split'
  }

  private endSplit(): void {
    this.progress = none
    this.base.delete(systemRows.split)
  }

  private endEntry(index: number, furtherRevisions: number): void {
    if (furtherRevisions > 0) {
      // The next entry must start above the revisions of this one, also after a restart and in a snapshot.
      this.raised += furtherRevisions
      writeCount(this.base, systemRows.raised, this.raised)
    }
    this.lastIndex = index
    this.isClockUnwritten = true
  }

  /** A large write is only partly in the rows. Until it is complete, they must not be read or checkpointed. */
  get isPartial(): boolean {
    return this.isPaused && this.progress.kind !== 'drafting'
  }

  /** The next entry has started, but has no result yet. */
  get isPaused(): boolean {
    return this.progress !== none && !this.isSplit
  }

  /** What a paused image entry needs from its image. The caller loads it, and then calls `noteLoaded`. */
  get awaitedLoad(): AwaitedLoad | null {
    return this.progress.kind === 'loading' ? this.progress.load : null
  }

  noteLoaded(): void {
    assert(this.progress.kind === 'loading', 'a load that no entry awaits')
    this.progress = { kind: 'loaded', finish: this.progress.finish }
  }

  private *applyEffects(index: number, data: Bytes, term: number): Pausable<readonly Applied[]> {
    const revisionMin = index + this.raised
    const { results, revision } = yield* this.effects.apply({ index, term, data }, revisionMin)
    this.endEntry(index, revision - revisionMin)
    return results
  }

  /** Whether an entry for the image would load it, if it were applied at this time. */
  accepts(image: Image, timestampMs: number): boolean {
    return (
      // The timestamps in a partition never decrease, and the log clock stamps the next record.
      image.lastRecordMs <= Math.max(this.clockMs, timestampMs) &&
      !image.streams.some(stream => this.keyspace.partitions.isGone(stream)) &&
      // A second entry for a restore must not bring back keys that were deleted after the first.
      !hasLoaded(this.base, image) &&
      (image.kind !== 'keys' ||
        findOpenImage(this.base, Math.max(this.clockMs, timestampMs))?.revision === image.revision) &&
      isVacant(this.base)
    )
  }

  /** The rows stay those of the previous entry until the load replaces them all, so a failed load can be repeated. */
  private startImage(index: number, bytes: Bytes, term: number): Progress {
    const { timestampMs, image } = decodeImageEntry(bytes)
    this.effects.interrupt(null)
    if (image.kind === 'partitions') return this.startPartitions(index, term, timestampMs, image)
    // Replicas write their sessions at different times, but must all decide on the same rows.
    this.flush()
    if (!this.accepts(image, timestampMs)) {
      this.applyWrite(index, index + this.raised, term, null)
      this.endEntry(index, 0)
      return none
    }
    // New collections and partitions are named after their revision, which must differ from all in the image.
    const revision = Math.max(index + this.raised, image.revision + 1)
    const rows = new MemoryRows()
    for (const [key, value] of this.base.range(...allRows)) rows.put(key, value)
    countImage(rows, image, Math.max(this.clockMs, timestampMs))
    writeCount(rows, systemRows.raised, revision - index)
    rows.put(systemRows.clock, clockRow(Math.max(this.clockMs, timestampMs), index))
    return { kind: 'loading', load: { image, revision, rows }, finish: () => this.reload() }
  }

  /** Nothing refers to the new logs until the rows are written, so a failed load can be repeated. */
  private startPartitions(index: number, term: number, timestampMs: number, image: Image): Progress {
    const revision = index + this.raised
    const loads = new PartitionLoads(this.keyspace.keys)
    // A partition that is locked by a prepared append is skipped, because that append has been promised the first offset.
    const added = loads.awaited(image).filter(each => !this.locks.keys.has(lockOf(each)))
    const logs = added
      .filter(each => logStart(each) < each.end)
      .map(each => ({
        from: partitionLog(each, each.birth),
        to: partitionLog(each, revision),
        start: logStart(each),
        end: each.end,
      }))
    const finish = () => {
      const level = featureLevels.imageKinds
      const nowMs = this.startWrite(revision, term, { timestampMs, session: null, operations: [], level })
      for (const partition of added) loads.complete(partition)
      this.commitWrite(revision, nowMs, false)
      this.endEntry(index, 0)
    }
    return { kind: 'loading', load: { image, logs }, finish }
  }

  /** Whether the write is applied in increments, provided that it has an entry of its own. */
  isIncremental(envelope: Envelope): boolean {
    return isSlicedWrite(envelope, this.table) || this.isLargeStep(envelope)
  }

  private isLargeStep({ operations, database = 0 }: Envelope): boolean {
    return operations.length === 1 && database === 0 && isLargeRequest(operations[0]!, this.locks)
  }

  /** Has the same effect as `applyWrite`, but pauses between increments. */
  private *applyLargeStep(index: number, term: number, envelope: Envelope): Pausable<readonly Applied[]> {
    this.effects.interrupt(envelope)
    const { session, level = 1 } = envelope
    const { command: name, args } = envelope.operations[0]!
    const revision = index + this.raised
    const nowMs = this.startWrite(revision, term, envelope)
    this.participant.proposed = this.proposedRequest(index, term, 0)
    const command = this.operations.commandOf(name)
    const isNew = session === null || this.keyspace.sessions.check(session, nowMs, level).kind === 'new'
    const standIn = isNew ? yield* runAhead(command, args, this.participant) : command
    const applied = this.applyEnvelope(revision, envelope, [standIn], nowMs)
    // Running the piece may have used up an increment.
    yield
    const { steps } = this.events
    if (steps !== null) this.watched.addSteps(steps)
    const commit = this.rows.commitIncrementally((row, value) => {
      this.noteRow(row, value)
      if (steps === null) this.watched.add(row, value, this.events.of(row))
    }, transactionLimits.incrementItemsMax)
    yield* this.locks.noteIncrementally(commit)
    this.watched.record(this.keyspace.revision, nowMs)
    this.clockMs = nowMs
    this.endEntry(index, 0)
    return [applied]
  }

  private startEffects(revision: number, timestampMs: number, term: number): void {
    this.clockMs = Math.max(this.clockMs, timestampMs)
    this.keyspace.startEntry(revision, this.clockMs, term, featureLevels.effects)
    this.participant.start('entry')
  }

  /** Returns whether a write with this session would be new, repeated or rejected at this time. It changes nothing. */
  checkSession(session: SessionUse, nowMs: number): SessionCheck {
    return this.keyspace.sessions.check(session, nowMs, featureLevels.effects)
  }

  /** Returns the time of the write. */
  private startWrite(revision: number, term: number, envelope: Envelope | null): number {
    const nowMs = Math.max(this.clockMs, envelope?.timestampMs ?? 0)
    this.keyspace.startEntry(revision, nowMs, term, envelope?.level, envelope?.writeMebibytes)
    this.events.start()
    this.participant.start(isSweepEnvelope(envelope) ? 'sweep' : 'entry')
    return nowMs
  }

  private applyWrite(
    index: number,
    revision: number,
    term: number,
    envelope: Envelope | null,
    request: AnyPieceRequest | null = null,
    standIn?: Command,
  ): Applied {
    const nowMs = this.startWrite(revision, term, envelope)
    this.participant.proposed = request
    const isSweep = isSweepEnvelope(envelope)
    const applied: Applied =
      envelope === null
        ? { kind: 'replies', replies: [], revision, isDuplicate: false }
        : this.applyEnvelope(
            revision,
            envelope,
            standIn ? [standIn] : this.commandsOf(index, envelope),
            nowMs,
          )
    this.commitWrite(revision, nowMs, isSweep)
    return applied
  }

  private commitWrite(revision: number, nowMs: number, isSweep: boolean): void {
    this.changes?.startOperation(revision, nowMs, isSweep, this.events)
    this.movements?.startOperation(revision, nowMs, isSweep)
    // A watch that followed a rewind key by key would show a mix of both states. The watch ends instead, as after a flush.
    if (this.operations.gate.isHeld && !isSweep)
      for (const ring of [this.changes, this.movements]) ring?.withhold()
    const { steps } = this.events
    if (steps !== null) for (const change of this.watched.changesOf(steps)) this.changes?.noteStep(change)
    const { rowsWritten } = this
    this.rows.commit(this.beforeCommit)
    // Otherwise sweeps would cause further sweeps.
    if (isSweep) this.rowsWritten = rowsWritten
    this.clockMs = nowMs
  }

  writeClock(): void {
    if (!this.isClockUnwritten) return
    this.isClockUnwritten = false
    // No command reads or writes this row, so it can bypass the overlay.
    this.base.put(systemRows.clock, clockRow(this.clockMs, this.lastIndex))
  }

  /** Writes all state that is only in memory to the rows. */
  flush(): void {
    this.writeClock()
    this.keyspace.sessions.store.flush()
  }

  /** The memory that `flush` moves to the rows. */
  get unwrittenBytes(): number {
    return this.keyspace.sessions.store.unwrittenBytes
  }

  private commandsOf(index: number, { operations }: Envelope): Command[] {
    const commands = new Array<Command>(operations.length)
    for (let i = 0; i < commands.length; i++) commands[i] = this.operations.commandOf(operations[i]!.command)
    if (indexIn(commands, verify) !== -1) this.markedIndex = index
    return commands
  }

  private applyEnvelope(revision: number, envelope: Envelope, commands: Command[], nowMs: number): Applied {
    const { operations, session, isIndependent = false, level = 1, database = 0 } = envelope
    const keyspace = this.keyspace.inDatabase(database)
    if (session === null) return this.operations.run(keyspace, revision, commands, operations, isIndependent)
    const check = this.keyspace.sessions.check(session, nowMs, level)
    switch (check.kind) {
      case 'rejected':
        return { kind: 'rejected', error: check.error, operation: 0, revision, isDuplicate: false }
      case 'repeated':
        return { ...decodeResult(check.result), isDuplicate: true }
      case 'new': {
        const applied = this.operations.run(keyspace, revision, commands, operations, isIndependent)
        // A transient rejection is not stored, or a retry under the same sequence would get it again after its cause has ended.
        const isTransient = applied.kind === 'rejected' && applied.error.kind === 'unavailable'
        if (!isFinal(applied) || (isTransient && level >= featureLevels.transientRejections)) return applied
        const response = isPlainSuccess(applied)
          ? revision
          : encodeResult(applied, storedBytesMax(operations, this.table, level))
        this.keyspace.sessions.keep(session, nowMs, level, response)
        return applied
      }
    }
  }

  private noteWrite(row: string, value: RowValue | null): void {
    this.noteRow(row, value)
    if (value === null && this.keyspace.flushes.hides(this.base, row)) return
    if (this.events.steps === null) this.changes?.note(row, value, this.base)
    this.movements?.note(row, value, this.base)
  }

  private noteRow(row: string, given: RowValue | null): void {
    const value = given && bytesOf(given, true)
    const namespace = namespaceOfRow(row)
    const database = databaseOfRow(row)
    // No command writes this row, so it can bypass the overlay.
    if (database !== 0 && database !== this.usedDatabase) {
      markDatabaseUsed(this.base, database)
      this.usedDatabase = database
    }
    this.sizes.note(row, given)
    // A large row counts as several, because a sweep also stops at `sweepBytesMax`.
    if (value !== null) this.rowsWritten += 1 + (value.length >> 12)
    if (expiryCodes.includes(namespace)) this.knownExpiry = undefined
    if (namespace === partitionCode) this.keyspace.partitions.changed.note(row)
    if (row === systemRows.raised) this.raised = readNumber(value!, 0)
    if (row === systemRows.openImage) this.knownExpiry = undefined
    if (row === systemRows.flushed) {
      this.keyspace.flushes.reload()
      this.knownExpiry = undefined
    }
    if (row === systemRows.hold) this.operations.gate.note(value!)
    if (row === systemRows.closed) this.operations.gate.noteClosed(value!)
    if (row === systemRows.children) this.children = decodeChildMembers(bytesOf(given!, false))
    this.participant.noteWrite(row, value)
  }

  /**
   * Runs a read against the current state. `wallNowMs` is the leader's wall clock for a linearizable read (after
   * ReadIndex is confirmed and applied), or null for a stale one. Data that has expired by `nowMs` is hidden even if
   * the log clock is behind. Only a stale read has a `nowMs`, and it ignores locks.
   */
  read(
    command: Command,
    args: readonly Bytes[],
    { wallNowMs, nowMs, database = 0, supervisor, meter, writeMebibytes = 0 }: ReadOptions,
  ): ReadResult {
    assert(command.access === 'read', () => `${command.name} run as a read`)
    assert(!this.isPartial, 'a read of a partly applied entry')
    this.keyspace.startRead(this.revision, Math.max(this.clockMs, nowMs ?? 0), wallNowMs)
    this.participant.start(wallNowMs === null || nowMs !== undefined ? 'stale read' : 'read')
    const keyspace = this.keyspace.inDatabase(database)
    keyspace.keys.writeMebibytes = writeMebibytes
    if (supervisor !== undefined) this.operations.inner.supervise(keyspace, supervisor)
    else this.rows.meter = keyspace.keys.meter = meter ?? null
    // Only the node itself reads without any time, for its metrics and upkeep.
    const result = this.runRead(keyspace, command, args, wallNowMs !== null || nowMs !== undefined)
    return keyspace.clockWanted ? { kind: 'clock-wanted' } : result
  }

  private runRead(keyspace: Keyspace, command: Command, args: readonly Bytes[], isCall: boolean): ReadResult {
    try {
      if (isCall) this.operations.gate.check(command)
      const reply = command.run(keyspace, args, this.operations.inner)
      this.participant.checkUnlocked()
      return { kind: 'reply', reply, revision: this.revision }
    } catch (error) {
      if (error instanceof Withdrawal) return { kind: 'reply', reply: error.reply, revision: this.revision }
      if (!isError(error)) throw error
      return { kind: 'rejected', error: this.participant.met ?? error, revision: this.revision }
    } finally {
      this.operations.inner.budget = this.rows.meter = null
    }
  }

  sessionUsage(level: number): SessionUsage {
    return this.keyspace.sessions.usage(level)
  }

  /** Returns the log time at which a sweep next has work (0 for now), or null if nothing will expire. */
  nextExpiry(): number | null {
    if (this.knownExpiry !== undefined) return this.knownExpiry
    const dueMs = this.keyspace.nextDueMs()
    // The result may depend on buffered writes that will be discarded.
    if (!this.isPartial) this.knownExpiry = dueMs
    return dueMs
  }
}

function clockRow(clockMs: number, index: number): Bytes {
  const row = new Uint8Array(16)
  writeNumber(row, 0, clockMs)
  writeNumber(row, 8, index)
  return row
}

const envelopesOf = (bytes: Bytes): Envelopes => (bytes.length === 0 ? noOperation : decodeEntry(bytes))

function hasPiece(envelope: Envelope | null): boolean {
  const name = envelope?.operations[0]?.command
  return name === prepare.name || name === commit.name
}

const isSweepEnvelope = (envelope: Envelope | null) => envelope?.operations[0]?.command === sweep.name

const ownEnvelope = (timestampMs: number, level: number, { name }: Command, ...args: number[]): Envelope => ({
  timestampMs,
  session: null,
  operations: [{ command: name, args: args.map(each => integerBytes(each)) }],
  level,
})

/** The entry to propose when `nextExpiry()` has passed. */
export const sweepEnvelope = (timestampMs: number, rows: number = limits.sweepRowsMax, level = levelMin) =>
  ownEnvelope(timestampMs, level, sweep, rows, 1, 1)

/** The entry to propose when a read returns `clock-wanted`. */
export const clockEnvelope = (timestampMs: number) => ownEnvelope(timestampMs, levelMin, clock)

/** The entry that makes replicas compute a digest of their rows for comparison. */
export const verifyEnvelope = (timestampMs: number, level = levelMin) =>
  ownEnvelope(timestampMs, level, verify)
