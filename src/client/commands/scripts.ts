/** The methods for Lua scripts. */
import type { Input } from '../core/input.ts'
import { method } from './method.ts'

function scriptArguments(script: Input, keys: readonly Input[] = [], args: readonly Input[] = []): Input[] {
  if (!Array.isArray(keys) || !Array.isArray(args))
    throw new TypeError(
      "the keys and arguments of a script must be arrays: eval(script, ['key'], ['argument'])",
    )
  return [script, keys.length, ...keys, ...args]
}

export const scriptMethods = {
  /** Runs a Lua script atomically. The script reads `keys` from KEYS and `args` from ARGV. */
  eval: method('EVAL', 'script', scriptArguments),
  /** Runs a stored script. Rejects with NO_SCRIPT if it is not stored. */
  evalsha: method('EVALSHA', 'script', scriptArguments),
  /** Runs a script that only reads. */
  evalRo: method('EVAL_RO', 'script', scriptArguments),
  /** Runs a stored script that only reads. */
  evalshaRo: method('EVALSHA_RO', 'script', scriptArguments),
  /** Stores a script without running it; returns its SHA-1. */
  scriptLoad: method('SCRIPT', 'text', (script: Input) => ['LOAD', script]),
  /** Returns whether each script is stored. */
  scriptExists: method('SCRIPT', 'booleans', (...shas: [sha1: string, ...more: string[]]) => [
    'EXISTS',
    ...shas,
  ]),
  /** Deletes all stored scripts. */
  scriptFlush: method('SCRIPT', 'done', () => ['FLUSH']),
  /** Stops the long scripts that are running on any node. Rejects with SCRIPT_ERROR if there is none. */
  scriptKill: method('SCRIPT', 'done', () => ['KILL']),
} as const
