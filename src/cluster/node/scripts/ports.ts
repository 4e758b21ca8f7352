import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Grant, Grants, ScriptNeed } from '../../../core/commands/scripts/grants.ts'
import type { LongRunner } from '../../shard/jobs/long-runner.ts'

/**
 * The shards that a script will use.
 * - `one-shard`: certainly only that of its keys. It keeps its position there like any other command.
 * - `one-shard-so-far`: it has never used another, but could. It overlaps only with other scripts.
 * - `across`: its keys are in several. The queue of transactions keeps such scripts in order.
 * - `alone`: nothing is known, or it has used undeclared keys before.
 */
export type ScriptMode = 'one-shard' | 'one-shard-so-far' | 'across' | 'alone'

/** The access rules of a script's caller, in the call's database. */
export interface ScriptAccess {
  /** The grants for a first attempt with these declared keys. */
  grants(keys: readonly Bytes[]): Grants
  /** Decides what incomplete grants left open. */
  decide(need: ScriptNeed): Grant
  /** Reports that a command of the script was denied. */
  onDenied(need: ScriptNeed): void
}

/** Runs long scripts and commands off the main thread. */
export interface ScriptThreads extends LongRunner {
  /** Fails the scripts that are running or waiting for a thread, and returns their number. */
  killScripts(): number
}
