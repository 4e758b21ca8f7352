/** Runs a script in one pass of a trial, on the main thread. A long script pauses between its commands. */

import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import { type Backend, type Evaluated, ScriptCalls } from '../../../core/commands/scripts/calls.ts'
import { computationOf, rowMeterOf } from '../../../core/commands/scripts/computation.ts'
import {
  Budget,
  type Program,
  runPausingScript,
  scriptRunSteps,
  scriptStepsMax,
} from '../../../core/commands/scripts/engine.ts'
import { receiversOf } from '../../../core/commands/scripts/receivers.ts'
import type { Meter } from '../../../core/commands/scripts/redis-library.ts'
import type { Evaluation } from '../../../core/commands/scripts/scripts.ts'
import { rejectionIn } from '../../../core/commands/server/exec.ts'
import type { RecallPosition } from '../../../core/commands/shared/numeric-cursors.ts'
import { done, elementsOf } from '../../../core/commands/shared/replies.ts'
import { isRejection } from '../../../core/commands/transactions/piece.ts'
import { readLevel } from '../../../core/keyspace/limits.ts'
import type { Call } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Cost, Trial } from '../transactions/trial/ports.ts'

export const trialScriptLimits = {
  /** A script pauses after this many steps, which take a few tens of milliseconds. */
  incrementSteps: 2_000_000,
}

/** The keys of one DEL of a flush. */
const deletedKeysMax = 256
const totalStepsMax = 20 * scriptStepsMax
/** Replicas apply a piece with pauses that depend on its number of arguments, so this much work per argument does not block them. */
const pacedStepsPerItem = 2_000

/** `steps` limits the work between two pauses. */
export class TrialBudget extends Budget {
  private earlierSteps = 0
  /** The work of commands that every replica would do without a pause, and the rows that they hold in memory. */
  private unpacedSteps = 0

  /** Set by `limitToOneIncrement`. */
  mayPause = true

  constructor() {
    super(null, 'supervised')
  }

  /** Makes a script that needs more than one increment fail with SCRIPT_LIMIT instead of pausing. */
  limitToOneIncrement(): void {
    this.steps = trialScriptLimits.incrementSteps
    this.mayPause = false
  }

  /** Throws SCRIPT_LIMIT. */
  refill(): void {
    this.earlierSteps += scriptStepsMax - this.steps
    this.steps = scriptStepsMax
    if (this.earlierSteps > totalStepsMax) throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'steps' })
  }

  /** Throws SCRIPT_LIMIT. */
  noteCommand(steps: number, writtenBytes: number, items: number): void {
    this.unpacedSteps += Math.max(2 * writtenBytes, steps - pacedStepsPerItem * items)
    if (this.unpacedSteps > scriptStepsMax) throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'steps' })
  }
}

export interface TrialContext {
  readonly trial: Trial
  readonly options: Pick<NodeContext, 'commands' | 'subscribers'> & {
    readonly recallPosition: RecallPosition
  }
  readonly call: Call
  readonly budget: TrialBudget
  readonly seed: number
  readonly isDatabaseFull: boolean
  /** Gets the steps of each increment. */
  readonly onSteps: (steps: number) => void
}

/** Throws the error of a limit, and whatever ends the trial. */
export async function runInTrial(
  program: Program,
  script: Evaluation,
  context: TrialContext,
): Promise<Evaluated> {
  const { budget, trial } = context
  const calls = new ScriptCalls(backendOf(script, context), program, script.isReadOnly)
  // A pause copies the script's memory, so a larger one pauses less often.
  let heldBytes = 0
  const wantsPause = (stepsLeft: number) =>
    scriptStepsMax - stepsLeft > trialScriptLimits.incrementSteps + heldBytes / 4 &&
    trial.mayPause &&
    budget.mayPause
  const run = runPausingScript(program, script, calls, budget, wantsPause)
  for (;;) {
    const next = counted(run, context.onSteps)
    if (next.done === true) return calls.finish(next.value)
    heldBytes = next.value
    budget.refill()
    await trial.pause(heldBytes)
  }
}

/** Runs one increment and reports its steps, even if it throws. */
function counted<Result>(
  run: Iterator<number, Result>,
  onSteps: TrialContext['onSteps'],
): IteratorResult<number, Result> {
  const before = scriptRunSteps()
  try {
    return run.next()
  } finally {
    onSteps(scriptRunSteps() - before)
  }
}

function backendOf(script: Evaluation, context: TrialContext): Backend {
  const { trial, options } = context
  const { access, onRead } = context.call
  return {
    table: options.commands,
    level: trial.level,
    // Every other database is in one shard.
    database: 0,
    isDatabaseFull: context.isDatabaseFull,
    sharding: trial.sharding,
    hasShortCursors: true,
    // A caller's rights are a snapshot of the rules, so a repeated run gets the same verdicts.
    may: access === undefined ? null : need => access.decide(need).verdict !== 'denied',
    declaredKeys: onRead === undefined ? null : script.keys,
    nowMs: () => trial.nowMs,
    seed: () => context.seed,
    receivers: (channel, isSharded) => receiversOf(options.subscribers, channel, isSharded),
    findPosition: search => trial.findPosition(search, options.recallPosition),
    run: (command, args, meter) => runCommand(context, command, args, meter),
  }
}

function runCommand(
  context: TrialContext,
  command: Command,
  args: readonly Bytes[],
  meter: Meter,
): Reply | RoundhouseError {
  const rejection = rejectionOf(command, args)
  if (rejection !== null) return rejection
  if (command.name === 'FLUSHDB') return flush(context, meter)
  const lengthOf = (key: Bytes) => {
    const reply = call(context, 'STRLEN', [key], meter, 0)
    return reply.kind === 'count' ? Number(reply.count) : 0
  }
  const { steps, stepsPerByte } = computationOf(command.name, args, lengthOf)
  meter.spend(steps)
  context.budget.noteCommand(steps, 0, 0)
  const reply = call(context, command.name, args, meter, stepsPerByte)
  return rejectionIn(reply) ?? reply
}

/** Deletes the keys that KEYS finds, so it has the guarantee of that command. */
function flush(context: TrialContext, meter: Meter): Reply | RoundhouseError {
  const listing = call(context, 'KEYS', [fromLatin1('*')], meter, 0)
  assert(listing.kind === 'list', 'KEYS returns a list')
  for (let from = 0; from < listing.items.length; from += deletedKeysMax) {
    const keys = listing.items.slice(from, from + deletedKeysMax).map(({ key }) => key!)
    const rejection = rejectionIn(call(context, 'DEL', keys, meter, 0))
    if (rejection !== undefined) return rejection
  }
  return done
}

/** The rows are charged after the command, because an exception inside it would count as a failure of the shard. */
function call(
  { trial, budget }: TrialContext,
  name: string,
  args: readonly Bytes[],
  meter: Meter,
  stepsPerByte: number,
): Reply {
  // The leaders match the pattern of a listing, page by page.
  const cost = costOf(listsKeys(name) ? 0 : stepsPerByte)
  const reply = listsKeys(name) ? trial.listKeys(name, args, cost) : trial.call(name, args, cost)
  meter.spend(cost.steps)
  budget.noteCommand(cost.steps, cost.writtenBytes, args.length + (listsKeys(name) ? elementsOf(reply) : 0))
  return reply
}

const listsKeys = (name: string) => name === 'KEYS' || name === 'SCAN'

function costOf(stepsPerByte: number): Cost {
  const spend = (steps: number) => {
    cost.steps += steps
  }
  const { read, write, scan } = rowMeterOf({ spend }, stepsPerByte)
  const countWrite = (bytes: number) => {
    cost.writtenBytes += bytes
    write(bytes)
  }
  const cost: Cost = { steps: 0, writtenBytes: 0, rows: { read, write: countWrite, scan, skip: read } }
  return cost
}

/** The trial checks everything else. */
function rejectionOf(command: Command, args: readonly Bytes[]): RoundhouseError | null {
  // Locks cover keys of this database, so they cannot keep a count valid until the commit, or flush other databases.
  const isListing = listsKeys(command.name) || command.name === 'FLUSHDB'
  if (command.keys === 'every-shard' || (command.plan !== undefined && !isListing))
    return invalid(
      `${command.name} in a script in database 0`,
      'KEYS, SCAN, FLUSHDB or commands that name their keys; call it outside the script, or select a database from 1 to 15',
    )
  try {
    command.redis?.check?.(args)
    if (command.name === 'FLUSHDB') command.check?.(args, 0, readLevel)
    return null
  } catch (error) {
    if (!isRejection(error)) throw error
    return error
  }
}
