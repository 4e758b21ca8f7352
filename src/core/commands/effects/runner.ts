/** Runs writes at the leader, on rows that it does not change, and returns what they would change. */
import { RoundhouseError } from '../../../base/errors.ts'
import { Prng, type Random } from '../../../base/lib/prng.ts'
import { bySample } from '../../keyspace/draw-method.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { Overlay } from '../../keyspace/rows/overlay.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { growthOfLongRows } from '../../keyspace/rows/write-size.ts'
import type { ExpiryObserver } from '../../keyspace/transactions/expiry-window.ts'
import type { Supervisor } from '../../lua/budget.ts'
import { type Command, type CommandTable, isFreeing } from '../command.ts'
import { addsData } from '../eviction/rules.ts'
import { type Operation, prepareOperation } from '../machine/envelope.ts'
import { KeyEvents } from '../machine/key-events.ts'
import { packedWrite } from '../machine/large-writes.ts'
import { type Applied, isFinal, OperationRunner } from '../machine/operations.ts'
import { runsScript } from '../scripts/run.ts'
import { atomicReply } from '../server/atomic.ts'
import { encodeResult } from '../shared/entry-result.ts'
import { Participant } from '../transactions/participant.ts'
import { isRejection } from '../transactions/piece.ts'
import { encodeChanges } from './changes.ts'
import { type Effects, type Job, onlyResult, rejectionOf } from './job.ts'
import { unpackWrite } from './packed-write.ts'

/** Throws what the supervisor throws, CORRUPT and STORAGE_FAILED. Any other rejection is the result of the effects. */
export function runJob(view: RowStore, table: CommandTable, job: Job, supervisor: Supervisor): Effects {
  const runner = new JobRunner(view, table)
  runner.start()
  return runner.run(job, supervisor)
}

/** Runs a batch of jobs. Each sees the changes of the earlier ones that were kept. */
export class JobRunner {
  private readonly table: CommandTable
  private readonly batch: Overlay
  private readonly rows: Overlay
  private readonly keyspace: Keyspace
  private readonly events = new KeyEvents()
  private readonly participant: Participant
  private readonly operations: OperationRunner
  private random: Random | null = null

  constructor(view: RowStore, table: CommandTable) {
    this.table = table
    this.batch = new Overlay(view)
    this.rows = new Overlay(this.batch, growthOfLongRows)
    this.keyspace = new Keyspace(this.rows)
    this.keyspace.keys.onKey = (row, kind, events) => this.events.note(row, kind, events)
    this.participant = new Participant(this.keyspace, this.rows, table, this.events)
    this.operations = new OperationRunner(this.rows, table, this.events, this.participant)
  }

  /** The view must not change from here to `end`. */
  start(): void {
    this.rows.forgetGaps()
    this.keyspace.flushes.reload()
    this.participant.reload(0)
    this.operations.gate.reload(this.rows)
  }

  /** Lets the following jobs see the changes of the last one. */
  keep(): void {
    this.rows.commit()
  }

  /** The size of the rows that were kept. Their effects can be far smaller, because an edit has only the changed pages. */
  get keptBytes(): number {
    return this.batch.bytes
  }

  /** Discards the changes of the last job. */
  drop(): void {
    this.rows.discard()
  }

  end(): void {
    this.drop()
    this.batch.discard()
  }

  /** See `runJob`. */
  run(job: Job, supervisor: Supervisor): Effects {
    const [first] = job.operations
    return first?.command === packedWrite.name
      ? this.runPacked(job, first, supervisor)
      : this.runPlain(job, supervisor)
  }

  /** The only reply of the job is that of the call which was packed. */
  private runPacked(job: Job, packed: Operation, supervisor: Supervisor): Effects {
    const context = { wallMs: job.nowMs, random: new Prng(job.nowMs + job.revision) }
    let call: Command
    let operations: Operation[]
    try {
      const { command, statements } = unpackWrite(packed, this.table, job.database)
      call = command
      if (job.isDatabaseFull && statements.some(each => addsData(each.command)))
        throw new RoundhouseError('OOM', { database: job.database })
      operations = statements.map(statement => prepareOperation(statement.command, statement.args, context))
    } catch (error) {
      if (!isRejection(error)) throw error
      return onlyResult(rejectionOf(error, job.revision), true)
    }
    const unpacked = { ...job, operations, isIndependent: call.isIndependent === true }
    return this.runPlain(unpacked, supervisor, call.operations !== undefined)
  }

  private runPlain(job: Job, supervisor: Supervisor, joinsReplies = false): Effects {
    const { rows, operations } = this
    const { inner } = operations
    rows.discard()
    this.keyspace.startEntry(job.revision, job.nowMs, job.term, job.level, job.writeMebibytes)
    this.events.start()
    this.participant.start('entry')
    const keyspace = this.keyspace.inDatabase(job.database)
    // An entry's seed is its revision and time. Jobs without an entry can share both, so all jobs continue one sequence.
    this.random ??= keyspace.random
    keyspace.keys.useRandom(this.random)
    keyspace.keys.drawMethod = bySample
    const expiries = new NewExpiries(job)
    keyspace.keys.expiryObserver = expiries
    inner.supervise(keyspace, supervisor)
    inner.mayStoreScripts = !job.isOutOfSpace
    inner.hasAddedData = false
    inner.isDatabaseFull = job.isDatabaseFull === true
    inner.subscribers = job.subscribers
    const commands = job.operations.map(({ command }) => operations.commandOf(command))
    let applied: Applied
    try {
      applied = operations.run(keyspace, job.revision, commands, job.operations, job.isIndependent)
    } finally {
      rows.meter = null
    }
    if (joinsReplies && applied.kind === 'replies')
      applied = { ...applied, replies: [atomicReply(applied.replies)] }
    const changes = encodeChanges(rows, this.events)
    const isAdding = job.operations.some(
      (each, i) => commands[i]!.access === 'write' && !runsScript(each) && !isFreeing(commands[i], each.args),
    )
    return {
      changes,
      result: encodeResult(applied, Number.POSITIVE_INFINITY),
      isFinal: isFinal(applied),
      isFreeing: changes.length === 0 || !(isAdding || inner.hasAddedData),
      needsClock: expiries.isSeen,
    }
  }
}

/** Notices whether a job depends on an expiry that the log clock has not reached. For the fields of a hash, it assumes so. */
class NewExpiries implements ExpiryObserver {
  private readonly job: Job
  isSeen = false

  constructor(job: Job) {
    this.job = job
  }

  onExpiry(expiresAtMs: number): void {
    if (expiresAtMs > this.job.logClockMs && expiresAtMs <= this.job.nowMs) this.isSeen = true
  }

  onFieldCount({ expiringFields }: { readonly expiringFields: number }): void {
    if (expiringFields > 0) this.isSeen = true
  }

  onLastField(): void {
    this.isSeen = true
  }
}
