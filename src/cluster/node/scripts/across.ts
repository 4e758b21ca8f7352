/** Builds the interactive transaction that runs a call whose scripts use keys of several shards. */

import { isError, RoundhouseError } from '../../../base/errors.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { type Budget, compile, type Program, scriptError } from '../../../core/commands/scripts/engine.ts'
import { finishedReply } from '../../../core/commands/scripts/outcome.ts'
import type { Evaluation } from '../../../core/commands/scripts/scripts.ts'
import type { ScriptSource } from '../../../core/commands/scripts/source.ts'
import { rejectedReply } from '../../../core/commands/server/exec.ts'
import { type SizeCheckOptions, withSizeCheck } from '../eviction/size-check.ts'
import type { NodeContext } from '../routing/context.ts'
import { runStatements, startStep } from '../transactions/transactions.ts'
import type { Procedure, Trial } from '../transactions/trial/ports.ts'
import type { ScriptCall } from './script-call.ts'
import { runInTrial, TrialBudget, type TrialContext } from './trial-run.ts'

/**
 * The scripts of a trial share one budget, also those of a shared commit. That bounds how long the trial blocks this node and the
 * work in each shard's entry. If a shared commit exceeds the budget, its transactions run again alone.
 */
const budgets = new WeakMap<Trial, TrialBudget>()

type AcrossOptions = SizeCheckOptions & TrialContext['options'] & Pick<NodeContext, 'random' | 'clock'>

export interface AcrossRun extends Pick<TrialContext, 'onSteps'> {
  /** By SHA-1. Null marks a script that is not stored. */
  readonly sources: ReadonlyMap<string, ScriptSource | null>
  readonly caller: number
}

/** The body's reply has the same form as that of an attempt in one shard, because a retry can get either from its session. */
export function procedureOf(
  { call, scripts, statements, transaction }: ScriptCall,
  { sources, caller, onSteps }: AcrossRun,
  options: AcrossOptions,
): Procedure {
  const isAllOrNothing = transaction !== null && transaction.isIndependent !== true
  // Every pass of a trial must draw the same numbers.
  const seeds = new Map(scripts.map(script => [script, options.random.below(2 ** 32)]))
  const evaluate = async (trial: Trial, script: Evaluation, isDatabaseFull: boolean): Promise<Reply> => {
    const budget = (call.batch === undefined && budgets.get(trial)) || new TrialBudget()
    budgets.set(trial, budget)
    const program = programOf(sources.get(script.sha) ?? null, budget)
    if (program instanceof Error) return rejectedReply(program)
    if (call.batch !== undefined) {
      // A long script must not hold the locks of a connection's batch. It ends the batch, and then runs alone.
      budget.limitToOneIncrement()
      if (trial.mayPause && turnBudgetOf(options.clock).isSpent) await trial.pause(0)
    }
    const seed = seeds.get(script)!
    const context = { trial, options, call, budget, seed, isDatabaseFull, onSteps }
    const outcome = await runInTrial(program, script, context)
    if (outcome.value.kind === 'error' && isAllOrNothing) throw scriptError(outcome.value.text)
    return finishedReply({ ...outcome, isNew: false, caller })
  }
  return withSizeCheck(options, statements, (trial, isDatabaseFull) =>
    runStatements(transaction, statements, ({ command, args, script }, position) => {
      startStep(trial, call, position)
      return script === null ? trial.callWithPauses(command, args) : evaluate(trial, script, isDatabaseFull)
    }),
  )
}

/** A missing or invalid script fails only its own statement. */
function programOf(source: ScriptSource | null, budget: Budget): Program | RoundhouseError {
  if (source === null) return new RoundhouseError('NO_SCRIPT', {})
  try {
    return compile(source, budget)
  } catch (error) {
    if (!isError(error, 'SCRIPT_ERROR')) throw error
    return error
  }
}
