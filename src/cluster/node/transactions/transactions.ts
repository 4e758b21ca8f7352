import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { LimitError, outcomeUnknown } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { mapWithPauses, type Pausable, runToEnd } from '../../../base/lib/pausable.ts'
import { prices } from '../../../base/lib/prices.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { atomicReply, atomicReplyWithPauses } from '../../../core/commands/server/atomic.ts'
import { rejectionIn } from '../../../core/commands/server/exec.ts'
import { checkNoLimitError } from '../../../core/commands/server/limit-errors.ts'
import { done } from '../../../core/commands/shared/replies.ts'
import type { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { destinationOf } from '../../../core/commands/shared/scratch.ts'
import { checkSize } from '../../../core/commands/table.ts'
import { addLocksOfCall, checkCondition, isWriting } from '../../../core/commands/transactions/piece.ts'
import type { Split, Statement } from '../../../core/commands/transactions/split.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import { noLocks } from '../../../core/keyspace/transactions/rows.ts'
import { rejectAbove } from '../../../core/metadata/feature-level.ts'
import { withSizeCheck } from '../eviction/size-check.ts'
import type { Call, CallResult, Session } from '../ports.ts'
import { isPatient } from '../routing/busy-shards.ts'
import { type CallOutcome, unwrap } from '../routing/call-outcome.ts'
import { readInOrder } from '../routing/ordered-reads.ts'
import type { ShardCalls } from '../routing/shard-calls.ts'
import { Coordinator, type ProcedureRun, type SplitResult } from './coordinator.ts'
import { drawnCountOf } from './draws.ts'
import { Finisher } from './finisher.ts'
import type { Queued } from './queue.ts'
import { Resolver } from './resolver.ts'
import { Scheduler } from './scheduler.ts'
import { type StepScope, Steps, type TransactionOptions } from './steps.ts'
import { storedReplies } from './stored-replies.ts'
import type { Procedure, Trial } from './trial/ports.ts'
import { extendDeadline } from './width.ts'

export interface Interaction {
  /** Supplies the session, the timeout and the abort signal. */
  readonly call: Call
  /** The keys that the procedure is likely to write. Transactions of this node that share one do not run concurrently. */
  readonly keys: readonly Bytes[]
  /** The shard that checks the call's session. It must be the same whenever the call is sent again. */
  readonly primaryShard: number
  readonly procedure: Procedure
  /** The procedure checks guards, which cannot see the writes of others in a shared commit. */
  readonly isGuarded?: boolean
}

/** A procedure is assumed to run this many commands. */
const operationsPerProcedure = 16
/** A key counts as contended for one to two seconds after a conflict, or a few more on an idle node. */
const reviewsPerContention = 10
/** A call with many arguments gets this much more time for each. That is several times what it needs on an idle node. */
const msPerArgument = 0.1
const addedMsMax = 120_000

/** The entry point for transactions whose keys are in several shards. */
export class Transactions {
  readonly steps: Steps
  readonly coordinator: Coordinator
  readonly resolver: Resolver
  readonly finisher: Finisher
  private readonly options: TransactionOptions
  private readonly shards: ShardCalls
  private readonly scheduler: Scheduler
  private reviews = 0

  constructor(options: TransactionOptions, shards: ShardCalls) {
    this.options = options
    this.shards = shards
    this.steps = new Steps(options, shards)
    const shared = { ...options, steps: this.steps, gate: shards.gate }
    this.finisher = new Finisher(shared)
    shards.gate.finishes = this.finisher
    this.coordinator = new Coordinator({ ...shared, finisher: this.finisher })
    this.resolver = new Resolver(shared)
    this.scheduler = new Scheduler({ ...shared, coordinator: this.coordinator, resolver: this.resolver })
    options.peers.onRefused(node => {
      this.finisher.noteRefused(node)
      this.resolver.reviewSoon()
    })
  }

  get isIdle(): boolean {
    return this.scheduler.queue.isIdle
  }

  stats(): Record<string, number> {
    const { committed, conflicts, lockingReads } = this.coordinator.counters
    const leaders = [...this.options.host.all()].filter(replica => replica.isLeader)
    return {
      transactions_committed: committed,
      transactions_retried: conflicts,
      transactions_queued: this.scheduler.queue.size,
      transactions_locking_reads: lockingReads,
      transactions_resolved: this.resolver.counters.resolved,
      transactions_prepared: leaders.reduce((sum, { locks }) => sum + locks.size, 0),
      lock_age_ms: Math.round(this.resolver.oldestMs),
      lock_waits: this.shards.gate.counters.waits,
    }
  }

  /** Must be called periodically (router.ts). */
  review(): void {
    this.resolver.renew(this.steps.leases.renew())
    this.resolver.review()
    this.coordinator.recent.age()
    if (++this.reviews % reviewsPerContention === 0) {
      this.coordinator.contention.age()
      this.coordinator.hotKeys.age()
    }
    this.scheduler.review()
  }

  /** Runs ATOMIC, KEY.EXEC or one command on several keys as a transaction. */
  async execute(parsed: ResolvedCall, call: Call, split: Split): Promise<CallResult> {
    // A leader checks the level of a step, but not that of the commands in its piece.
    rejectAbove(this.options.metadata(), operationsOf(split.statements), this.options.commands)
    checkPieces(split)
    let deadline = this.deadlineOf(call, split.statements)
    // As in one shard, a caller that repeats ATOMIC or KEY.EXEC gets the first replies, even if it only reads.
    const isStored = parsed.command.access === 'write' && retriedSessionOf(call) !== null
    const isRead = !isStored && !split.statements.some(({ command }) => isWriting(command))
    // This cost does not count toward the connection's share. Otherwise small transactions would count as heavy calls, and take turns
    // although they mostly wait for their round trips.
    if (!isRead) call.trace?.charge(coordinatingUs(split), true)
    const mayOverlap = isRead && !split.hasDataFlow
    // A further ticket would wait for the one that the call already holds.
    const order = call.kept?.ticket == null ? call.order : undefined
    // The call takes its position among the calls of its connection on all its shards at once.
    const shards = [...split.pieces.keys()]
    const tickets = order === undefined ? [] : shards.map(shard => order.enter(shard, null, mayOverlap))
    const moved = (result: CallResult) => {
      for (const [i, { next }] of tickets.entries()) if (next !== null) this.shards.busy.note(shards[i]!)
      return withoutRevision(result)
    }
    try {
      for (const { previous } of tickets) if (previous !== null) await previous
      call.chain?.check()
      // As in one shard, the time behind earlier calls that make progress does not count.
      if (tickets.some(({ previous }, i) => previous !== null && this.shards.busy.has(shards[i]!)))
        deadline = this.deadlineOf(call, split.statements)
      if (call.args.length > transactionLimits.unpausedArgumentsMax) await this.steps.pause()
      if (split.hasDataFlow) return moved(await this.runInteractively(parsed, split, call, deadline, isRead))
      const run = () => {
        for (const ticket of tickets) ticket.startAttempt()
        return this.runSplit(parsed, split, call, deadline, isRead)
      }
      const outcome = await (isRead
        ? readInOrder(tickets, run, ({ revisions }, i) => revisions?.get(shards[i]!) ?? null)
        : run())
      if (call.args.length > transactionLimits.unpausedArgumentsMax) await this.steps.pause()
      const hasSession = !isRead && call.session !== null && call.batch === undefined
      return moved(await this.steps.pass(resultOf(parsed.command, split, unwrap(outcome), hasSession)))
    } catch (error) {
      call.chain?.noteFailure(error)
      throw error
    } finally {
      for (const ticket of tickets) ticket.leave()
    }
  }

  /** Runs a procedure that issues commands one at a time and sees their replies, as one transaction. */
  interact(interaction: Interaction): Promise<CallResult> {
    const locks = new Map(interaction.keys.map(key => [toLatin1(key), true]))
    return this.enqueueProcedure(interaction, locks, this.deadlineOf(interaction.call)).then(withoutRevision)
  }

  private deadlineOf({ timeoutMs, extraMs = 0, args }: Call, statements: readonly Statement[] = []): number {
    let count = args.length
    for (const each of statements)
      if (each.command.draws !== undefined) count += drawnCountOf(each.command, each.args)
    const addedMs = Math.min(addedMsMax, Math.floor(count * msPerArgument))
    return this.options.clock.now() + Math.min(timeoutMs, this.options.timeoutMsMax) + addedMs + extraMs
  }

  /** Only the pieces of a large call are sent a few at a time (width.ts). As in one shard, a short timeout is final. */
  private renewalOf(call: Call): StepScope['renewedDeadline'] {
    const { clock, timeoutMsMax } = this.options
    const timeoutMs = Math.min(call.timeoutMs, timeoutMsMax)
    if (call.args.length <= transactionLimits.inFlightArgumentsMax || !isPatient(timeoutMs, timeoutMsMax))
      return undefined
    return () => (call.signal?.aborted === true ? 0 : clock.now() + timeoutMs)
  }

  /** `isRead`: the call changes nothing, not even its session. */
  private async runSplit(
    parsed: ResolvedCall,
    split: Split,
    call: Call,
    deadline: number,
    isRead: boolean,
  ): Promise<CallOutcome<SplitResult>> {
    const { statements } = split
    const { command } = parsed
    const isIndependent = command.isIndependent === true
    const isRetried = !isRead && retriedSessionOf(call) !== null
    // The session stores the full replies in two more cases. The retry of an MSET or DEL must get the reply that it would get in one shard.
    // And the commands of a batch must keep their replies at a change of leader, as they would if they ran alone.
    const takes =
      call.batch !== undefined ||
      (isRetried && command.gather !== undefined) ||
      statements.some(each => each.command.takes === true)
    const run = {
      split,
      isIndependent,
      session: isRead ? null : call.session,
      isRetried,
      repliesIn: isRetried ? (stored: Reply) => storedReplies(stored, parsed, call, this.options) : undefined,
      takes,
      deadline,
      renewedDeadline: this.renewalOf(call),
      trace: call.trace,
      batch: call.batch,
      steps: call.batch?.steps,
    }
    const mayFail =
      statements.some(statement => statement.command.isGuard === true) ||
      (!isIndependent && command.operations)
    const commitKind = isRead ? 'read' : call.isSessionOwn === true ? 'write' : null
    const { operations, bytes } = sizeOf(statements, call)
    const read = isRead ? await this.coordinator.readSplit(run) : null
    if (read !== null) return read
    // The rounds of reads without locks have all ended in time, which counts as progress.
    if (isRead) extendDeadline(run)
    const isSolitary = keyCountOf(statements) >= transactionLimits.runningKeysMax
    const isLarge = call.args.length > transactionLimits.unpausedArgumentsMax
    const finding = locksOf(statements)
    const locks = isSolitary ? noLocks : isLarge ? await this.steps.pass(finding) : runToEnd(finding)
    if (isLarge) await this.steps.pause()
    return await new Promise<CallOutcome<SplitResult>>(settle =>
      this.scheduler.add({
        operations,
        bytes,
        kind: 'split',
        run,
        locks,
        isSolitary,
        shards: split.pieces,
        commitKind: mayFail || isSolitary ? null : commitKind,
        call,
        queuedMs: this.options.clock.now(),
        settle,
      }),
    )
  }

  private runInteractively(
    parsed: ResolvedCall,
    { statements, primaryShard }: Split,
    call: Call,
    deadline: number,
    isRead: boolean,
  ): Promise<CallResult> {
    const { command } = parsed
    const operations = operationsOf(statements)
    const transaction = command.operations === undefined ? null : command
    const procedure = withSizeCheck(this.options, operations, trial =>
      runStatements(transaction, operations, (each, position) => {
        startStep(trial, call, position)
        return trial.callWithPauses(each.command, each.args)
      }),
    )
    const isGuarded = statements.some(statement => statement.command.isGuard === true)
    const unsessioned = isRead ? { ...call, session: null } : call
    // Every release must choose the same primary shard, because its session recognizes a retry.
    const isStore = command.across === 'stored' || command.across === 'updated'
    const primary = isStore
      ? shardOfSlot(slotOf(destinationOf(command, parsed.args)), this.options.sharding().shardCount)
      : primaryShard
    const replyIn = (stored: Reply) => {
      const replies = storedReplies(stored, parsed, call, this.options) ?? statements.map(() => done)
      return transaction === null ? replies[0]! : atomicReply(replies)
    }
    const interaction = { call: unsessioned, keys: [], primaryShard: primary, procedure, isGuarded, replyIn }
    return this.enqueueProcedure(interaction, runToEnd(locksOf(statements)), deadline, statements)
  }

  private enqueueProcedure(
    { call, keys, primaryShard, procedure, isGuarded, replyIn }: Interaction & Pick<ProcedureRun, 'replyIn'>,
    locks: Queued['locks'],
    deadline: number,
    statements: readonly Statement[] = [],
  ): Promise<CallResult> {
    const { operations, bytes } = sizeOf(isGuarded ? [] : statements, call)
    const session = retriedSessionOf(call)
    const { shardCount } = this.options.sharding()
    return new Promise((resolve, reject) =>
      this.scheduler.add({
        kind: 'procedure',
        run: {
          procedure,
          keys,
          replyIn,
          retried: session && { session, primary: primaryShard },
          deadline,
          trace: call.trace,
          batch: call.batch,
        },
        locks,
        shards: new Set([...locks.keys()].map(key => shardOfSlot(slotOf(fromLatin1(key)), shardCount))),
        commitKind: !isGuarded && session === null ? 'procedure' : null,
        operations: operations + operationsPerProcedure,
        bytes,
        call,
        queuedMs: this.options.clock.now(),
        settle: outcome => (outcome.status === 'applied' ? resolve(outcome.result) : reject(outcome.error)),
      }),
    )
  }
}

/** Runs the commands of ATOMIC or KEY.EXEC in a procedure, or one command if `transaction` is null. */
export async function runStatements<Each extends Operation>(
  transaction: Command | null,
  statements: readonly Each[],
  run: (statement: Each, position: number) => Reply | Promise<Reply>,
): Promise<Reply> {
  const replies: Reply[] = []
  for (const [position, statement] of statements.entries()) {
    const reply = await run(statement, position)
    if (transaction?.isIndependent === true) checkNoLimitError(reply)
    else orThrow(reply)
    if (transaction?.isIndependent !== true && statements.length > 1)
      checkCondition(reply, { command: statement.command, position })
    replies.push(reply)
  }
  return transaction === null ? replies[0]! : atomicReply(replies)
}

/** Must be called before each statement of a procedure. In a stepwise batch, the first statement of a call starts its step. */
export function startStep(trial: Trial, { batch }: Call, position: number): void {
  if (batch?.isStepwise !== true) return
  if (batch.steps === undefined || batch.steps[position] !== batch.steps[position - 1]) trial.startStep()
}

/** Each piece must fit in one entry. */
function checkPieces({ pieces, hasDataFlow }: Split): void {
  // A trial builds its own pieces, and checks them.
  if (hasDataFlow) return
  const { pieceArgumentsMax, pieceBytesMax } = transactionLimits
  for (const [shard, operations] of pieces) {
    let count = 0
    let bytes = 0
    for (const { args } of operations) {
      count += args.length
      for (const { length } of args) bytes += length
    }
    const what = `part of the transaction in shard ${shard}`
    checkSize(what, bytes, pieceBytesMax)
    if (count > pieceArgumentsMax)
      throw new LimitError('INVALID_ARGUMENT', {
        what,
        accepted: `at most ${pieceArgumentsMax} arguments, not ${count}`,
      })
  }
}

function coordinatingUs({ pieces, statements }: Split): number {
  const keys = keyCountOf(statements)
  return pieces.size * prices.piece + statements.length * prices.pieceCommand + keys * prices.pieceKey
}

function keyCountOf(statements: readonly Statement[]): number {
  return statements.reduce((sum, { keys }) => sum + keys.length, 0)
}

function* locksOf(statements: readonly Statement[]): Pausable<Map<string, boolean>> {
  const locks = new Map<string, boolean>()
  yield* mapWithPauses(statements, statement => addLocksOfCall(statement, locks))
  return locks
}

/** A revision of one shard would let a compare-and-set overwrite a later change of a key in another. */
const withoutRevision = (result: CallResult): CallResult => ({ ...result, revision: 0 })

function* resultOf(
  command: Command,
  { statements }: Split,
  { replies, revision }: SplitResult,
  hasSession: boolean,
): Pausable<CallResult> {
  // Without replies, a session reports plain successes, as it does for one shard. Nothing else may pass for a result.
  if (replies === null && (command.operations === undefined || !hasSession))
    throw outcomeUnknown('the reply of the transaction was lost')
  const all = replies ?? statements.map(() => done)
  // A transaction that writes was checked before its commit.
  if (!statements.some(({ command }) => isWriting(command))) all.forEach(checkNoLimitError)
  const reply = command.operations === undefined ? orThrow(all[0]!) : yield* atomicReplyWithPauses(all)
  return { reply, revision, lagMs: 0 }
}

function operationsOf(statements: readonly Statement[]): Operation[] {
  return statements.map(({ command, args }) => ({ command: command.name, args }))
}

/** Returns the session of a caller that may retry the call. A session that the node created for the call does not count. */
export function retriedSessionOf({ session, isSessionOwn }: Call): Session | null {
  return isSessionOwn === true ? null : session
}

function sizeOf(statements: readonly Statement[], call: Call): Pick<Queued, 'operations' | 'bytes'> {
  let bytes = 0
  for (const { args } of call.parsed?.statements ?? [call]) for (const { length } of args) bytes += length
  return { operations: statements.length, bytes }
}

function orThrow(reply: Reply): Reply {
  const rejection = rejectionIn(reply)
  if (rejection !== undefined) throw rejection
  return reply
}
