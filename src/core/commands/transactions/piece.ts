import { isError, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { type Pausable, runToEnd } from '../../../base/lib/pausable.ts'
import { LazyPrng } from '../../../base/lib/prng.ts'
import { bySeed, type DrawMethod } from '../../keyspace/draw-method.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { limits, limitsOf } from '../../keyspace/limits.ts'
import { Overlay, type RowMeter } from '../../keyspace/rows/overlay.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { WriteTooLarge } from '../../keyspace/rows/write-size.ts'
import { lockOf } from '../../keyspace/streams/partitions.ts'
import type { ExpiryObserver } from '../../keyspace/transactions/expiry-window.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import { flagDrawn, flagSliced, type KeyLocks, transactionArena } from '../../keyspace/transactions/rows.ts'
import type { Command, CommandTable, Reply } from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import type { KeyEvents } from '../machine/key-events.ts'
import { readReply, writeReply } from '../machine/reply-codec.ts'
import { rejectedReply } from '../server/exec.ts'
import { checkNoLimitError, errorReply } from '../server/limit-errors.ts'
import { inSlices, slicedNames } from '../shared/element-slices.ts'
import { checkReplyElements, elementsOf } from '../shared/replies.ts'
import type { ResolvedCall } from '../shared/resolved-call.ts'
import { keysOf } from '../shared/scatter.ts'
import { partitionOf } from '../shared/stream-arguments.ts'

/**
 * The part of a transaction that runs on one shard. It carries its own time, random seed and feature level, so it gives
 * the same replies whenever and wherever it runs on the same values. It holds commands instead of rows, so that
 * revisions, notifications and counters belong to the entry that applies it.
 *
 * ```
 *  varint time · varint seed · flags(1) · [varint level] · [from level 11: varint MiB] · varint count ·
 *  each: varint position · [varint step] · sized command · varint count · each argument sized · [varint count · each drawn name sized]
 *
 *  flags  bit 0: independent; bit 1: a level above 4 follows; bit 2 (only with bit 1): from a trial;
 *         bit 3: it has draws, and each operation has a list of names; bit 4 (from level 12): it has a command with `slices`;
 *         bit 5 (from level 14): stepwise; bit 6 (from level 15): each operation has a step
 * ```
 */
export interface Piece {
  /** In ms since 1970. With 0, the shard uses its own clock when it first runs the piece. */
  readonly timeMs: number
  readonly seed: number
  /** It replaces the level of the entry, which may rise between PREPARE and FINISH. */
  readonly level: number
  /** See `WriteLimit`. Absent: 0. */
  readonly writeMebibytes?: number
  /** A rejected operation does not fail the piece, unless it is a guard (server/exec.ts). */
  readonly isIndependent: boolean
  /** The piece repeats a trial, whose body has seen the error of each limit and has decided what it means. */
  readonly isTried?: boolean
  /** Each step is a change of its own, with its own revision (server/stepwise.ts). */
  readonly isStepwise?: boolean
  readonly operations: readonly PieceOperation[]
}

/** The arguments are those of the call: `Command.prepare` is applied with the piece's time. */
export interface PieceOperation extends Operation {
  /** The operation's index in the whole transaction. */
  readonly position: number
  /** In a stepwise piece, the call that it belongs to. Absent if each operation is a call. */
  readonly step?: number | undefined
  /** Set on every draw: the row names that one replica has sampled for it (node/transactions/draws.ts), if it needs any. */
  readonly drawn?: readonly string[]
}

/** Whether the command needs `drawn` in a piece of this level. */
export const isDraw = ({ draws }: Command, level: number): boolean =>
  draws !== undefined && level >= featureLevels.givenDraws

/** Approximate. */
export function bytesOfOperation({ args, drawn }: Omit<PieceOperation, 'position'>): number {
  let bytes = 0
  for (const { length } of args) bytes += length + 2
  if (drawn !== undefined) for (const { length } of drawn) bytes += length + 2
  return bytes
}

export const emptyPiece: Piece = {
  timeMs: 0,
  seed: 0,
  level: featureLevels.transactions,
  isIndependent: true,
  operations: [],
}

const flagIndependent = 1
const flagLevel = 2
const flagTried = 4
const flagStepwise = 32
const flagSteps = 64

export function writePiece(
  writer: ByteWriter,
  { timeMs, seed, level, writeMebibytes = 0, isIndependent, isTried, isStepwise, operations }: Piece,
): void {
  writer.varint(timeMs)
  writer.varint(seed)
  const levelFlags = level > featureLevels.transactions ? flagLevel | (isTried === true ? flagTried : 0) : 0
  const hasNames = operations.some(({ drawn }) => drawn !== undefined)
  const isSliced =
    level >= featureLevels.elementSlices && operations.some(({ command }) => slicedNames.test(command))
  const workFlags = (hasNames ? flagDrawn : 0) | (isSliced ? flagSliced : 0)
  const hasSteps = operations[0]?.step !== undefined
  const stepFlags = (isStepwise === true ? flagStepwise : 0) | (hasSteps ? flagSteps : 0)
  writer.byte((isIndependent ? flagIndependent : 0) | stepFlags | levelFlags | workFlags)
  if (levelFlags !== 0) writer.varint(level)
  if (level >= featureLevels.writeMemory) writer.varint(writeMebibytes)
  writer.varint(operations.length)
  for (const { position, step, command, args, drawn } of operations) {
    writer.varint(position)
    if (hasSteps) writer.varint(step!)
    writer.sizedLatin1(command)
    writer.varint(args.length)
    for (const arg of args) writer.sized(arg)
    if (hasNames) writeNames(writer, drawn ?? [])
  }
}

export const hasDrawn = ({ drawn }: PieceOperation): boolean => drawn !== undefined && drawn.length > 0

export function writeNames(writer: ByteWriter, names: readonly string[]): void {
  writer.varint(names.length)
  for (const name of names) writer.sizedLatin1(name)
}

/** Throws Malformed. */
export function readNames(reader: ByteReader): string[] {
  return Array.from({ length: reader.count() }, () => toLatin1(reader.sized()))
}

/** Throws Malformed. */
export function readPiece(reader: ByteReader): Piece {
  const timeMs = reader.varint()
  const seed = reader.varint()
  const flags = reader.byte()
  const level = (flags & flagLevel) === 0 ? featureLevels.transactions : reader.varint()
  const writeMebibytes = level >= featureLevels.writeMemory ? reader.varint() : 0
  const operations = new Array<PieceOperation>(reader.count())
  for (let at = 0; at < operations.length; at++) {
    const position = reader.varint()
    const step = (flags & flagSteps) === 0 ? undefined : reader.varint()
    const command = reader.name()
    const args = new Array<Bytes>(reader.count())
    for (let i = 0; i < args.length; i++) args[i] = reader.sized()
    const operation = step === undefined ? { position, command, args } : { position, step, command, args }
    operations[at] = (flags & flagDrawn) === 0 ? operation : { ...operation, drawn: readNames(reader) }
  }
  const isIndependent = (flags & flagIndependent) !== 0
  return {
    timeMs,
    seed,
    level,
    writeMebibytes,
    isIndependent,
    isTried: (flags & flagTried) !== 0,
    ...((flags & flagStepwise) !== 0 && { isStepwise: true }),
    operations,
  }
}

/** The encoding is canonical, so two runs gave the same replies if these bytes are equal. */
export function encodeReplies(replies: readonly Reply[]): Bytes {
  const writer = new ByteWriter()
  for (const reply of replies) writeReply(writer, reply)
  return writer.finish()
}

export function decodeReplies(bytes: Bytes): Reply[] {
  const reader = new ByteReader(bytes)
  const replies: Reply[] = []
  while (!reader.isAtEnd) replies.push(readReply(reader))
  return replies
}

/** Guards are writes only because they must be in an entry. */
export function isWriting({ access, isGuard }: Command): boolean {
  return access === 'write' && isGuard !== true
}

/**
 * Whether the replies and locks of the piece are known without running it. A piece with its own time may conflict with an expiry,
 * and a large one may exceed the limit of a write.
 */
export function isBlind({ timeMs, level, operations }: Piece, table: CommandTable): boolean {
  if (level < featureLevels.blindPieces) return false
  let bytes = 0
  for (const operation of operations) {
    if (table.get(operation.command)?.isBlind?.(operation.args) !== true) return false
    bytes += bytesOfOperation(operation)
  }
  return timeMs === 0 && bytes < transactionLimits.largePieceBytes
}

/** Adds the locks that the declared keys of the operations need to `locks`. */
export function addLocksOf(
  operations: readonly Operation[],
  table: CommandTable,
  locks = new Map<string, boolean>(),
): Map<string, boolean> {
  for (const { command: name, args } of operations) {
    const command = table.get(name)!
    addLocksOfCall({ command, args, keys: keysOf(command, args) }, locks)
  }
  return locks
}

export function addLocksOfCall(
  { command, args, keys }: Pick<ResolvedCall, 'command' | 'args' | 'keys'>,
  locks: Map<string, boolean>,
): void {
  if (command.lockOf !== undefined) addLock(locks, command.lockOf(args), isWriting(command))
  else if (command.keys === 'first' && command.dataKind === 'stream')
    addLock(locks, lockOf(partitionOf(args)), isWriting(command))
  else for (const key of keys) addLock(locks, toLatin1(key), isWriting(command))
}

export function addLock(locks: Map<string, boolean>, key: string, isExclusive: boolean): void {
  if (isExclusive || !locks.has(key)) locks.set(key, isExclusive)
}

/** True for the errors that ask for another attempt. They are never the result of a command, and no session stores them. */
export function isContention(error: unknown): error is RoundhouseError<'LOCKED' | 'CONFLICT'> {
  return isError(error, 'LOCKED') || isError(error, 'CONFLICT')
}

/** True for an error that is the result of a command. A storage error is local to one replica, which must stop. */
export function isRejection(error: unknown): error is RoundhouseError {
  return !isContention(error) && isError(error) && error.code !== 'CORRUPT' && error.code !== 'STORAGE_FAILED'
}

/** Ends a draw as soon as its names are known. */
class Drawn {
  readonly names: readonly string[]

  constructor(names: readonly string[]) {
    this.names = names
  }
}

function endWithNames(names: readonly string[]): never {
  throw new Drawn(names)
}

/** Runs the operations of pieces on a keyspace and records the keys that they access. */
export class PieceRunner {
  /** Called when a key is first accessed, and again if that access was shared and the key is now written. */
  onLock: ((key: string, isExclusive: boolean, isFirst: boolean) => void) | null = null
  expiryObserver: ExpiryObserver | null = null
  /** The piece has taken its locks and passed the limit on its size when it was prepared, and must not fail now. */
  isCommitted = false
  private incrementArguments = 0
  /** The step of the last write. */
  private step: number | null = null
  private readonly accessed = new Map<string, boolean>()
  private readonly noteRead = (key: string) => this.access(key, false)
  private readonly noteWrite = (key: string) => this.access(key, true)
  private readonly keyspace: Keyspace
  private readonly rows: Overlay
  private readonly table: CommandTable
  private readonly events: KeyEvents | null

  constructor(keyspace: Keyspace, rows: Overlay, table: CommandTable, events: KeyEvents | null) {
    this.keyspace = keyspace
    this.rows = rows
    this.table = table
    this.events = events
  }

  /**
   * Returns a runner whose writes never reach `base`. No collection in `base` may have been created at `revision`,
   * because the revision names the rows of new collections.
   */
  static dry(base: RowStore, table: CommandTable, revision: number, nowMs: number): PieceRunner {
    const rows = new Overlay(base)
    const keyspace = new Keyspace(rows)
    keyspace.keys.arena = transactionArena
    keyspace.startEntry(revision, nowMs, 0, featureLevels.transactions)
    return new PieceRunner(keyspace, rows, table, null)
  }

  /** The locks that keep the replies so far valid. */
  get locks(): KeyLocks {
    return this.accessed
  }

  /** Returns the encoded replies. Throws the rejection that fails the piece, and what `onLock` throws. */
  *runAll(piece: Piece, max: number = limits.replyBytesMax): Pausable<Bytes> {
    const writer = new ByteWriter()
    let elements = 0
    for (const operation of piece.operations) {
      const reply = yield* this.increments(piece, operation)
      if (piece.level >= featureLevels.limitsRejectAll && piece.isTried !== true) checkNoLimitError(reply)
      writeReply(writer, reply)
      // The margin covers the framing of a reply that a single command may return.
      if (writer.written > max + 512 * 1024)
        throw new RoundhouseError('REPLY_TOO_LARGE', {
          max,
          hint: 'read less in one transaction',
        })
      elements += elementsOf(reply)
      if (piece.level >= featureLevels.largestLimits)
        checkReplyElements(elements, max, 'read less in one transaction')
      if (this.endsIncrement(operation)) yield
    }
    return writer.finish()
  }

  /** Counts an operation that has run, and returns whether it is time for a pause. */
  endsIncrement({ command, args }: Operation): boolean {
    this.incrementArguments += args.length
    // The arguments of these commands say nothing about their work.
    const { draws, slices } = this.table.get(command)!
    if (this.incrementArguments < transactionLimits.incrementItemsMax && (draws ?? slices) === undefined)
      return false
    this.incrementArguments = 0
    return true
  }

  /** Samples the names for a draw, and changes nothing. The result differs between replicas, so no entry may call this. */
  *draw(piece: Omit<Piece, 'operations'>, operation: PieceOperation): Pausable<readonly string[]> {
    const before = this.rows.savepoint()
    try {
      yield* this.increments(piece, operation, null, { kind: 'sample', onDrawn: endWithNames })
      return []
    } catch (error) {
      if (error instanceof Drawn) return error.names
      throw error
    } finally {
      this.rows.rollBack(before)
      this.rows.release(before)
    }
  }

  run(piece: Omit<Piece, 'operations'>, operation: PieceOperation, meter: RowMeter | null = null): Reply {
    return runToEnd(this.increments(piece, operation, meter))
  }

  /** Like `run`. Only a draw and a write of many elements pause. */
  *increments(
    piece: Omit<Piece, 'operations'>,
    operation: PieceOperation,
    meter: RowMeter | null = null,
    sampling: DrawMethod | null = null,
  ): Pausable<Reply> {
    const command = this.table.get(operation.command)
    if (command === undefined)
      throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: `command ${operation.command}` })
    const { keys } = this.keyspace
    const { logNowMs, level, writeMebibytes, onAccess, drawMethod, limits: entryLimits } = keys
    const entryMeter = this.rows.meter
    const isExclusive = isWriting(command)
    // Each operation has its own seed, so that omitting the reads does not change the writes.
    const random = new LazyPrng(piece.seed + operation.position)
    keys.useRandom(random)
    const enter = () => {
      // The timestamps of a partition's records must never decrease, and they are in no reply.
      if (command.name !== 'STREAM.APPEND') keys.logNowMs = piece.timeMs
      keys.level = piece.level
      keys.writeMebibytes = piece.writeMebibytes ?? 0
      keys.limits = limitsOf(piece.level)
      keys.expiryObserver = this.expiryObserver
      keys.drawMethod = isDraw(command, piece.level)
        ? (sampling ?? { kind: 'given', rowNames: operation.drawn ?? [] })
        : bySeed
      keys.onAccess = isExclusive ? this.noteWrite : this.noteRead
      // A rehearsal meters the whole step.
      this.rows.meter = meter ?? entryMeter
      this.rows.limit = this.isCommitted ? null : keys
    }
    const leave = () => {
      this.rows.meter = entryMeter
      this.rows.limit = null
      keys.logNowMs = logNowMs
      keys.level = level
      keys.writeMebibytes = writeMebibytes
      keys.drawMethod = drawMethod
      keys.limits = entryLimits
      keys.expiryObserver = null
      keys.onAccess = onAccess
    }
    const step = operation.step ?? operation.position
    if (piece.isStepwise === true && isExclusive && step !== this.step) {
      this.step = step
      this.events?.startStep(this.keyspace, piece.level)
    }
    const savepoint = this.rows.savepoint()
    enter()
    try {
      const args =
        command.prepare?.(operation.args, { wallMs: piece.timeMs, random, level: piece.level }) ??
        operation.args
      const work = command.draws?.(this.keyspace, args) ?? this.slicesOf(command, args, piece.level)
      let next = work?.next()
      for (; next?.done === false; next = work!.next()) {
        // Whatever else uses the keyspace during the pause must not take locks for the piece, and a snapshot may end it here.
        leave()
        yield
        enter()
      }
      const reply = next?.value ?? command.run(this.keyspace, args)
      if (!piece.isIndependent) checkCondition(reply, operation)
      this.events?.applied(command, args)
      if (piece.isStepwise === true) this.events?.addToStep(this.rows, this.keyspace.revision)
      return reply
    } catch (error) {
      if (!isRejection(error) || command.isGuard === true || !piece.isIndependent) throw error
      // As the reply of one operation, it would let FINISH apply what PREPARE has rejected.
      if (error instanceof WriteTooLarge) throw error
      this.rows.rollBack(savepoint)
      this.events?.discard()
      return piece.level >= featureLevels.limitsRejectAll ? errorReply(error) : rejectedReply(error)
    } finally {
      // Otherwise the buffer would hold every version of a row that the piece rewrites, such as a packed collection.
      this.rows.release(savepoint)
      leave()
    }
  }

  private slicesOf(command: Command, args: readonly Bytes[], level: number): Pausable<Reply> | null {
    if (level < featureLevels.elementSlices) return null
    const { slices, run } = command
    const work =
      typeof slices === 'object'
        ? inSlices(slices, args, slice => run(this.keyspace, slice))
        : slices?.(this.keyspace, args)
    return work == null ? null : this.releasing(work)
  }

  /** Releasing a savepoint after each slice drops the versions of rows that the next slices replace. */
  private *releasing(work: Pausable<Reply>): Pausable<Reply> {
    for (;;) {
      const savepoint = this.rows.savepoint()
      const next = work.next()
      this.rows.release(savepoint)
      if (next.done === true) return next.value
      yield
    }
  }

  private access(key: string, isExclusive: boolean): void {
    if (this.isCommitted) return
    const held = this.accessed.get(key)
    if (held === true || held === isExclusive) return
    this.onLock?.(key, isExclusive, held === undefined)
    this.accessed.set(key, isExclusive)
  }
}

/** In ATOMIC, an unmet condition such as that of SET NX fails the whole transaction. Throws CONDITION_NOT_MET. */
export function checkCondition(reply: Reply, { position, command }: Omit<PieceOperation, 'args'>): void {
  if (reply.kind === 'success' && !reply.success && reply.integer === undefined)
    throw new RoundhouseError('CONDITION_NOT_MET', { operation: position + 1, command })
}
