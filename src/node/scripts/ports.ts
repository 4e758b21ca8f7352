import type { Grant, Grants, ScriptNeed } from '../../commands/scripts/grants.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { LongRunner } from '../../shard/jobs/long-runner.ts'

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
