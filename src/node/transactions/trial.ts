import { shardOfSlot, slotOf } from '../../api/slot.ts'
import type { Reply } from '../../commands/command.ts'
import { revision as keyRevision } from '../../commands/server/guard.ts'
import { errorReply } from '../../commands/server/limit-errors.ts'
import { checkOneSlot, maySpanShards } from '../../commands/shared/one-slot.ts'
import { count, done } from '../../commands/shared/replies.ts'
import { keysOf } from '../../commands/shared/scatter.ts'
import { parseSpanningCall } from '../../commands/table.ts'
import { readPiece } from '../../commands/transactions/commands.ts'
import { encodeRead, readResponse } from '../../commands/transactions/messages.ts'
import {
  decodeReplies,
  encodeReplies,
  isRejection,
  isWriting,
  type Piece,
  type PieceOperation,
  PieceRunner,
} from '../../commands/transactions/piece.ts'
import {
  type Request,
  readOwnRevision,
  type Sequence,
  sequenceOf,
} from '../../commands/transactions/spanning.ts'
import { keysByShard, type Statement } from '../../commands/transactions/split.ts'
import { invalid, RoundhouseError } from '../../errors.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { MemoryRows } from '../../keyspace/rows/memory-rows.ts'
import type { RowMeter } from '../../keyspace/rows/overlay.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { TransactionState } from './attempt.ts'
import type { RecentWrites } from './recent-writes.ts'
import type { Steps } from './steps.ts'

/** What the procedure of an interactive transaction sees. */
export interface Trial {
  /** The transaction's time in ms since 1970. */
  readonly nowMs: number
  /** On the node's monotonic clock. */
  readonly deadline: number
  /** The feature level at which its commands run. */
  readonly level: number
  /**
   * Runs a command on any keys and returns its reply, synchronously if this node has the replicas. The command's own error
   * is a reply (`rejectionIn`). Whatever is thrown ends the trial and must not be caught. Calls must not overlap.
   * `meter` is told of the rows that the command touches, and must not throw.
   */
  call(name: string, args: readonly Bytes[], meter?: RowMeter): Reply | Promise<Reply>
}

/** What a trial did on one shard. */
export class TrialPiece {
  readonly operations: PieceOperation[] = []
  readonly writes: PieceOperation[] = []
  /** The encoded reply of each operation. */
  readonly replies: Bytes[] = []
  readonly writtenKeys = new Set<string>()
  readonly seed: number
  readonly level: number
  readonly isIndependent = true
  timeMs = 0
  bytes = 0
  /** The writes so far on top of the local replica. It is valid until the replica applies another entry. */
  local: { readonly replica: Replica; readonly revision: number; readonly runner: PieceRunner } | null = null

  constructor(seed: number, level: number) {
    this.seed = seed
    this.level = level
  }

  get expected(): Bytes {
    return Buffer.concat(this.replies)
  }

  pieceOf(operations: readonly PieceOperation[]): Piece {
    return {
      timeMs: this.timeMs,
      seed: this.seed,
      level: this.level,
      isIndependent: true,
      isTried: true,
      operations,
    }
  }
}

/** Beyond this size of a piece, a value is validated by its revision, so that it need not be read and sent again. */
const repeatedBytesMax = 64 * 1024
/** No leader repeats this reply, so the trial is run again. */
const noRevision = count(-1)
const noId = '\0'.repeat(16)
const empty = new Keyspace(new MemoryRows())

/**
 * Runs commands one at a time without applying them, and records them with their replies. The state that it reads may be
 * stale or inconsistent. That is safe, because the result counts only if every leader gives the same replies.
 */
export class TrialRun implements Trial {
  readonly nowMs: number
  readonly level: number
  readonly pieces = new Map<number, TrialPiece>()
  /** Set if a shard could not be read. The procedure's result is then void, whatever the procedure did with the error. */
  failure: Error | null = null
  private readonly steps: Steps
  private readonly recent: RecentWrites
  private readonly state: TransactionState
  private readonly shardCount: number
  /** The ID under which this transaction holds locks, if it does. */
  private readonly holder: string | null
  private positions = 0
  private meter: RowMeter | null = null

  constructor(steps: Steps, recent: RecentWrites, state: TransactionState, holder: string | null) {
    this.steps = steps
    this.recent = recent
    this.state = state
    this.holder = holder
    this.shardCount = steps.options.shardCount()!
    this.nowMs = steps.timeMs
    this.level = steps.level
  }

  call(name: string, args: readonly Bytes[], meter?: RowMeter): Reply | Promise<Reply> {
    this.meter = meter ?? null
    return this.drive(this.sequenceOf(name, args))
  }

  private *sequenceOf(name: string, args: readonly Bytes[]): Sequence {
    try {
      const statement = parseSpanningCall(name, args, this.steps.options.commands)
      const { command } = statement
      if (command.keys === 'none') return command.run(empty, args)
      checkAllowed(statement)
      if ((command === keyRevision || command.name === 'GETREV') && this.hasWritten(args[0]!))
        return yield* readOwnRevision(args[0]!, command !== keyRevision)
      const isInOneShard = command.keys === 'first' || keysByShard(statement, this.shardCount).size === 1
      return isInOneShard
        ? (yield [{ command: command.name, args }])[0]!
        : yield* sequenceOf(statement, this.shardCount)
    } catch (error) {
      if (!isRejection(error)) throw error
      return errorReply(error)
    }
  }

  private hasWritten(key: Bytes): boolean {
    return this.pieces.get(shardOfSlot(slotOf(key), this.shardCount))?.writtenKeys.has(toLatin1(key)) === true
  }

  private drive(sequence: Sequence, received: readonly Reply[] = []): Reply | Promise<Reply> {
    for (let next = sequence.next(received); ; ) {
      if (next.done === true) return next.value
      const replies = next.value.map(request => this.start(request))
      if (!replies.some(reply => reply instanceof Promise)) next = sequence.next(replies as Reply[])
      // Even after a failure, no request may still be running when the trial ends.
      else
        return Promise.allSettled(replies).then(async () => this.drive(sequence, await Promise.all(replies)))
    }
  }

  private start(request: Request): Reply | Promise<Reply> {
    try {
      return this.request(request)
    } catch (error) {
      return Promise.reject(error)
    }
  }

  private request({ command: name, args, mayBeLong, isUnchecked }: Request): Reply | Promise<Reply> {
    const command = this.steps.options.commands.get(name)!
    const keys = keysOf(command, args)
    const shard = shardOfSlot(slotOf(keys[0]!), this.shardCount)
    const piece =
      this.pieces.get(shard) ?? new TrialPiece(this.steps.options.random.below(2 ** 32), this.level)
    this.pieces.set(shard, piece)
    const operation = { command: name, args, position: this.positions++ }
    if (isUnchecked === true) return this.run(shard, piece, operation)
    const record = (each: PieceOperation, reply: Reply, encoded = encodeReplies([reply])) => {
      this.record(piece, each, encoded)
      if (isWriting(command)) {
        piece.writes.push(each)
        for (const key of keys) piece.writtenKeys.add(toLatin1(key))
      }
      return reply
    }
    // A guard could fail on a stale replica, so only the leader checks it.
    if (command.isGuard === true) return record(operation, done)
    if (mayBeLong !== true || piece.writtenKeys.has(toLatin1(keys[0]!)))
      return then(this.run(shard, piece, operation), reply => record(operation, reply))
    // The revision is read first: if it is still current at commit, the value that was read after it is current too.
    const check = { ...operation, command: keyRevision.name, args: [keys[0]!] }
    const checked = this.run(shard, piece, check)
    // Null if the leader gives the revision. It must then give the value too, because the replica may be behind it.
    const local = checked instanceof Promise ? null : piece.local
    return then(checked, revision =>
      then(this.run(shard, piece, operation, local !== null), reply => {
        const encoded = encodeReplies([reply])
        // A missing key has no revision that could tell that it existed in between.
        const isMissing = revision.kind !== 'count' || revision.count === 0
        if (isMissing || piece.bytes + encoded.length <= repeatedBytesMax)
          return record(operation, reply, encoded)
        // A recent write that was replayed here has a made-up revision, which another value may have at the leader.
        const isSynthetic = local !== null && revision.count > local.revision
        record(check, isSynthetic ? noRevision : revision)
        return reply
      }),
    )
  }

  /** Throws INVALID_ARGUMENT or TOO_LARGE, which fail the whole transaction. */
  private record(piece: TrialPiece, operation: PieceOperation, reply: Bytes): void {
    const { operationsMax, pieceBytesMax: max } = transactionLimits
    if (this.positions > operationsMax)
      throw invalid('number of commands in a transaction across shards', `at most ${operationsMax}`)
    const bytes = operation.args.reduce(
      (sum, { length }) => sum + length + 2,
      piece.bytes + reply.length + 24,
    )
    if (bytes > max) throw new RoundhouseError('TOO_LARGE', { what: 'transaction in one shard', bytes, max })
    piece.bytes = bytes
    piece.operations.push(operation)
    piece.replies.push(reply)
  }

  private run(
    shard: number,
    piece: TrialPiece,
    operation: PieceOperation,
    mayBeLocal = true,
  ): Reply | Promise<Reply> {
    // A script may be running now. An entry applied here could be a script too, and the interpreter is not reentrant.
    const replica = mayBeLocal ? usableReplica(this.steps, shard, false) : null
    if (replica === null || replica.revision < (this.state.revisions.get(shard) ?? 0)) {
      piece.local = null
      return this.runAtLeader(shard, piece, operation).catch((error: Error) => this.fail(error))
    }
    try {
      piece.timeMs ||= Math.max(this.nowMs, replica.logClockMs)
      return this.runnerOf(replica, piece).run(piece, operation, this.meter)
    } catch (error) {
      return this.fail(error as Error)
    }
  }

  private fail(error: Error): never {
    this.failure ??= error
    throw error
  }

  private runnerOf(replica: Replica, piece: TrialPiece): PieceRunner {
    const { revision, state } = replica
    if (piece.local?.replica === replica && piece.local.revision === revision) return piece.local.runner
    const { commands } = this.steps.options
    const runner = PieceRunner.dry(state, commands, revision + 1, piece.timeMs)
    for (const earlier of [...this.recent.missingFrom(replica), piece.pieceOf(piece.writes)])
      for (const operation of earlier.operations) runner.run(earlier, operation)
    piece.local = { replica, revision, runner }
    return runner
  }

  get deadline(): number {
    return this.state.deadline
  }

  /** The leader keeps no state for a trial, so each request repeats the earlier writes. */
  private async runAtLeader(shard: number, piece: TrialPiece, operation: PieceOperation): Promise<Reply> {
    const args = encodeRead({
      id: this.holder ?? noId,
      // Waiting while holding locks in other shards could deadlock.
      mayWait: this.holder === null,
      isDry: true,
      frees: false,
      takes: false,
      piece: piece.pieceOf([...piece.writes, operation]),
      sinceRevision: 0,
      sinceMs: 0,
    })
    // Sending can apply entries at the local replica, so it waits until a running script has unwound.
    await Promise.resolve()
    const { reply } = await this.steps.send(shard, readPiece, args, this.state)
    const response = readResponse(reply, 3)
    if (response instanceof Error) throw response
    piece.timeMs = response.numbers[0]!
    // The leader does not report the rows, so the sizes of the reply and of the arguments stand in for them.
    this.meter?.read(response.bytes.length)
    if (isWriting(this.steps.options.commands.get(operation.command)!))
      this.meter?.write(operation.args.reduce((sum, { length }) => sum + length, 0))
    return decodeReplies(response.bytes)[0]!
  }
}

/** Returns this node's replica of the shard if its rows can be read, however stale they are. */
export function usableReplica({ options }: Steps, shard: number, mayApply = true): Replica | null {
  const replica = options.host.readable(shard, mayApply)
  return replica === null || replica.isInstalling || replica.isPartial || !replica.isFresh ? null : replica
}

function checkAllowed({ command, keys }: Statement): void {
  const isPlain = command.operations === undefined && command.mayBeAtomic !== false && !command.touchesAnyKey
  if (keys.length > 0 && isPlain && maySpanShards(command)) return
  for (const key of keys) checkOneSlot(keys[0]!, key)
  throw invalid(`${command.name} in a transaction across shards`, 'commands on keys, or STREAM.APPEND')
}

function then(
  reply: Reply | Promise<Reply>,
  next: (reply: Reply) => Reply | Promise<Reply>,
): Reply | Promise<Reply> {
  return reply instanceof Promise ? reply.then(next) : next(reply)
}
