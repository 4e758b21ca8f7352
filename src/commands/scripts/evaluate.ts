import { type Backend, ScriptCalls } from './calls.ts'
import { type Budget, type Program, runScript, type ScriptInput } from './engine.ts'
import type { Finished } from './outcome.ts'

export type Evaluated = Pick<Finished, 'value' | 'messages' | 'denied' | 'flush'>

/**
 * Runs a script once, in one shard or across shards: only the backend differs. Throws the error of a limit, and whatever the
 * backend throws. The caller must then undo the script's commands.
 */
export function evaluateOn(
  backend: Backend,
  program: Program,
  input: ScriptInput,
  isReadOnly: boolean,
  budget: Budget,
): Evaluated {
  const calls = new ScriptCalls(backend, isReadOnly || program.isReadOnly)
  const value = runScript(program, input, calls, budget)
  calls.checkResult(value)
  return { value, messages: calls.messages, denied: calls.denied, flush: calls.flush }
}
