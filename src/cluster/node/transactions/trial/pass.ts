/** One run of a procedure (trial.ts). It splits commands by shard, and records them with the replies that the commit expects. */

import { type Sharding, shardOfSlot, slotOf } from '../../../../base/api/slot.ts'
import { invalid, isError, RoundhouseError } from '../../../../base/errors.ts'
import { type Bytes, toLatin1 } from '../../../../base/lib/bytes.ts'
import type { Reply } from '../../../../core/commands/command.ts'
import { scriptStepsMax } from '../../../../core/commands/scripts/engine.ts'
import { revision as keyRevision } from '../../../../core/commands/server/guard.ts'
import { errorReply } from '../../../../core/commands/server/limit-errors.ts'
import { stepwise } from '../../../../core/commands/server/stepwise.ts'
import type { Pacing } from '../../../../core/commands/shared/across.ts'
import type { CursorSearch, RecallPosition } from '../../../../core/commands/shared/numeric-cursors.ts'
import { checkOneSlot, maySpanShards } from '../../../../core/commands/shared/one-slot.ts'
import { count, done, elementsOf } from '../../../../core/commands/shared/replies.ts'
import { keysOf } from '../../../../core/commands/shared/scatter.ts'
import { combineName } from '../../../../core/commands/shared/scratch.ts'
import { parseSpanningCall } from '../../../../core/commands/table.ts'
import {
  bytesOfOperation,
  encodeReplies,
  isRejection,
  isWriting,
  type Piece,
  type PieceOperation,
} from '../../../../core/commands/transactions/piece.ts'
import {
  type Request,
  readOwnRevision,
  type Sequence,
  sequenceOf,
} from '../../../../core/commands/transactions/spanning.ts'
import { keysByShard, type Statement } from '../../../../core/commands/transactions/split.ts'
import { Keyspace } from '../../../../core/keyspace/keyspace.ts'
import { MemoryRows } from '../../../../core/keyspace/rows/memory-rows.ts'
import { transactionLimits } from '../../../../core/keyspace/transactions/limits.ts'
import { drawnCountOf } from '../draws.ts'
import { isOnStream, mayTouchAnyKey } from '../lock-gate.ts'
import type { Steps } from '../steps.ts'
import { type KeyScan, KeyScans, keyScanOf } from './key-scans.ts'
import { trialLimits } from './limits.ts'
import type { Cost, PieceHeader, Trial } from './ports.ts'
import type { TrialScope } from './scope.ts'
import type { Sources } from './sources.ts'

/** What a trial did on one shard. */
export class TrialPiece {
  readonly operations: PieceOperation[] = []
  /** The encoded reply of each operation. */
  readonly replies: Bytes[] = []
  readonly writtenKeys = new Set<string>()
  bytes = 0
  private readonly header: PieceHeader

  constructor(header: PieceHeader) {
    this.header = header
  }

  get expected(): Bytes {
    return Buffer.concat(this.replies)
  }

  /** Returns the piece's size with a further operation. Throws TOO_LARGE. */
  bytesWith(operation: Omit<PieceOperation, 'position'>, replyBytes: number): number {
    const { pieceBytesMax: max } = transactionLimits
    const bytes = this.bytes + bytesOfOperation(operation) + replyBytes + 24
    if (bytes > max) throw new RoundhouseError('TOO_LARGE', { what: 'transaction in one shard', bytes, max })
    return bytes
  }

  toPiece(): Piece {
    const { operations } = this
    const { timeMs, seed, level, writeMebibytes } = this.header
    const isStepwise = operations[0]?.step !== undefined
    return { timeMs, seed, level, writeMebibytes, isIndependent: true, isTried: true, isStepwise, operations }
  }
}

/** Beyond this size of a piece, a value is validated by its revision, so that it need not be read and sent again. */
const repeatedBytesMax = 64 * 1024
/** No leader repeats this reply, so the trial is run again. */
const noRevision = encodeReplies([count(-1)])
const pausedBytesMax = 128 * 1024 * 1024
const noKeys: ReadonlySet<string> = new Set()
const empty = new Keyspace(new MemoryRows())

export class Pass implements Trial {
  readonly nowMs: number
  readonly level: number
  readonly sharding: Sharding
  readonly pieces = new Map<number, TrialPiece>()
  /** An error that has passed through the procedure, but is not its result. */
  failure: unknown = null
  private readonly scope: TrialScope
  private readonly sources: Sources
  private scans: KeyScans | null = null
  private operationCount = 0
  /** The arguments and reply elements since the last pause of `callWithPauses`. */
  private unpausedItems = 0
  private argumentCount = 0
  private cost: Cost | null = null
  /** 0 unless the procedure runs stepwise batches. */
  private step = 0
  private usedShards = new Set<number>()

  constructor(scope: TrialScope, sources: Sources) {
    this.scope = scope
    this.sources = sources
    this.sharding = scope.steps.options.sharding()
    this.nowMs = sources.nowMs
    this.level = sources.level
  }

  startStep(): void {
    this.step++
  }

  takeUsedShards(): ReadonlySet<number> {
    const { usedShards } = this
    this.usedShards = new Set()
    return usedShards
  }

  call(name: string, args: readonly Bytes[], cost?: Cost): Reply {
    this.cost = cost ?? null
    const sequence = this.sequenceOf(name, args)
    let next = sequence.next()
    while (next.done !== true) {
      // A script is charged after each command, but one that spans shards could read without end until then.
      if (cost !== undefined && cost.steps > scriptStepsMax)
        throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'steps' })
      next = sequence.next(next.value.map(request => this.request(request)))
    }
    return next.value
  }

  async callWithPauses(name: string, args: readonly Bytes[]): Promise<Reply> {
    const sequence = this.sequenceOf(name, args, true)
    let next = sequence.next()
    while (next.done !== true) {
      const replies: Reply[] = []
      for (const request of next.value) {
        this.cost = null
        const reply =
          request.command === combineName ? await this.combine(request.args) : this.request(request)
        replies.push(reply)
        this.unpausedItems += request.args.length + elementsOf(reply)
        if (this.unpausedItems < trialLimits.unpausedItemsMax) continue
        this.unpausedItems = 0
        await this.pause(0)
      }
      next = sequence.next(replies)
    }
    return next.value
  }

  private async combine(args: readonly Bytes[]): Promise<Reply> {
    const reply = await combineInThread(this.scope.steps, args)
    this.scope.noteProgress()
    return reply
  }

  listKeys(name: string, args: readonly Bytes[], cost: Cost): Reply {
    this.cost = cost
    let scan: KeyScan
    try {
      parseSpanningCall(name, args, this.scope.steps.options.commands)
      scan = keyScanOf(name, args, this.sharding)
    } catch (error) {
      if (!isRejection(error)) throw error
      return errorReply(error)
    }
    this.scans ??= new KeyScans({
      sharding: this.sharding,
      pageAt: (scan, shard, after) => this.sources.pageAt(scan, shard, after),
      writtenKeysOf: shard => this.pieces.get(shard)?.writtenKeys ?? noKeys,
      request: (request, guess) => this.request(request, guess),
    })
    return this.scans.run(scan, cost)
  }

  findPosition(search: CursorSearch, recall: RecallPosition): Bytes {
    return this.sources.findPosition(search.key && this.shardOf(search.key), search, recall)
  }

  get mayPause(): boolean {
    return this.scope.steps.pausedBytes < pausedBytesMax
  }

  async pause(bytes: number): Promise<void> {
    const { steps } = this.scope
    steps.pausedBytes += bytes
    await steps.pause()
    steps.pausedBytes -= bytes
    this.scope.noteProgress()
    try {
      this.scope.checkTime()
    } catch (error) {
      this.failure = error
      throw error
    }
  }

  shardOf(key: Bytes): number {
    return shardOfSlot(slotOf(key), this.sharding.shardCount)
  }

  private *sequenceOf(name: string, args: readonly Bytes[], mayPause = false): Sequence {
    try {
      const statement = parseSpanningCall(name, args, this.scope.steps.options.commands)
      const { command } = statement
      if (command.keys === 'none') return command.run(empty, args)
      checkAllowed(statement)
      if ((command === keyRevision || command.name === 'GETREV') && this.hasWritten(args[0]!))
        return yield* readOwnRevision(args[0]!, command !== keyRevision)
      const isInOneShard =
        command.keys === 'first' || keysByShard(statement, this.sharding.shardCount).size === 1
      return isInOneShard
        ? (yield [{ command: command.name, args }])[0]!
        : yield* sequenceOf(
            statement,
            this.sharding.shardCount,
            mayPause ? this.pacingOf(statement) : null,
            this.nowMs,
          )
    } catch (error) {
      if (!isRejection(error)) throw error
      return errorReply(error)
    }
  }

  /** A page from another node costs a pass, so only local pages are short. */
  private pacingOf({ keys }: Statement): Pacing {
    const shards = new Set(keys.map(key => this.shardOf(key)))
    return [...shards].every(shard => this.sources.isLocal(shard))
      ? { pageRows: trialLimits.localPageRows }
      : {}
  }

  private hasWritten(key: Bytes): boolean {
    return this.pieces.get(this.shardOf(key))?.writtenKeys.has(toLatin1(key)) === true
  }

  private request(request: Request, guess?: Reply): Reply {
    const { sources, cost } = this
    const { args, mayBeLong, isUnchecked } = request
    sources.checkGuesses()
    const command = this.scope.steps.options.commands.get(request.command)!
    const keys = keysOf(command, args)
    const names = keys.map(key => toLatin1(key))
    const shard = this.shardOf(keys[0]!)
    const piece = this.pieces.get(shard) ?? new TrialPiece(sources.headerOf(shard))
    this.pieces.set(shard, piece)
    this.usedShards.add(shard)
    // Throws early if the request is too large, which a leader would not accept either.
    piece.bytesWith(request, 0)
    // If the trial fails, the next one locks the recorded keys. Those must not be keys that only a guess has led to.
    const { isExact } = sources
    // A guard could fail on a stale replica, so only the leader checks it.
    if (command.isGuard === true && command !== stepwise) {
      if (isExact) this.record(piece, { command: command.name, args, position: 0 }, encodeReplies([done]))
      return done
    }
    // Draws extend the deadline, and that time is needed before the reply is known.
    if (isExact && command.draws !== undefined) this.countArguments(drawnCountOf(command, args))
    const pair = mayBeLong === true && !piece.writtenKeys.has(names[0]!) ? request : null
    // The revision is read first: if it is still current at commit, the value that was read after it is current too.
    const check =
      pair && sources.run(shard, { command: keyRevision, args: [keys[0]!], keys: names, pair }, cost)
    const accessed = isOnStream(command) || mayTouchAnyKey(command, args) ? null : names
    const { operation, reply, encoded } = sources.run(
      shard,
      { command, args, keys: accessed, pair },
      cost,
      guess,
    )
    if (isWriting(command)) for (const name of names) piece.writtenKeys.add(name)
    if (isUnchecked === true || !isExact) return reply
    const revision = check?.reply.kind === 'count' ? check.reply.count : 0
    // The value of a missing key is always validated, because it has no revision that could show that it existed in between.
    if (check === null || revision === 0 || piece.bytes + encoded.length <= repeatedBytesMax)
      this.record(piece, operation, encoded)
    // A recent write that was replayed here has a made-up revision, which another value may have at the leader.
    else this.record(piece, check.operation, revision > check.revisionMax ? noRevision : check.encoded)
    return reply
  }

  /** Throws INVALID_ARGUMENT or TOO_LARGE, which fail the whole transaction. */
  private record(piece: TrialPiece, operation: PieceOperation, reply: Bytes): void {
    const { operationsMax } = transactionLimits
    if (++this.operationCount > operationsMax)
      throw invalid('number of commands in a transaction across shards', `at most ${operationsMax}`)
    piece.bytes = piece.bytesWith(operation, reply.length)
    piece.operations.push(this.step === 0 ? operation : { ...operation, step: this.step })
    piece.replies.push(reply)
    this.countArguments(operation.args.length)
  }

  private countArguments(count: number): void {
    this.argumentCount += count
    this.scope.argumentCount = Math.max(this.scope.argumentCount, this.argumentCount)
  }
}

function checkAllowed({ command, keys }: Statement): void {
  const isPlain = command.operations === undefined && command.mayBeAtomic !== false && !command.touchesAnyKey
  if (keys.length > 0 && isPlain && maySpanShards(command)) return
  for (const key of keys) checkOneSlot(keys[0]!, key)
  throw invalid(`${command.name} in a transaction across shards`, 'commands on keys, or STREAM.APPEND')
}

/**
 * Runs KEY.COMBINE, and returns its rejection as a reply. It reads no row, but a thread serves only the reads of a replica, so any
 * replica of a data shard will do. Without one, it runs on the main thread.
 */
async function combineInThread({ options }: Steps, args: readonly Bytes[]): Promise<Reply> {
  const command = options.commands.get(combineName)!
  const read = { command, args, deadline: Number.POSITIVE_INFINITY }
  try {
    for (let shard = 0; shard < options.sharding().shardCount; shard++) {
      const replica = options.host.group(shard)
      if (replica?.rules.read !== 'go') continue
      try {
        return (await replica.readStaleInThread(read)).reply
      } catch (error) {
        // The replica has become busy, or has changed its role.
        if (!isError(error) || error.kind !== 'unavailable') throw error
      }
    }
    return command.run(new Keyspace(new MemoryRows()), args)
  } catch (error) {
    if (!isRejection(error)) throw error
    return errorReply(error)
  }
}
