/** Runs the steps of one EXEC in order (steps.ts). It selects the database of each, and its caller restores the connection's. */

import type { Trace } from '../../../cluster/node/slow-log/trace.ts'
import type { RedisValue } from '../../../core/commands/redis/value.ts'
import { isLimitError } from '../../../core/commands/server/limit-errors.ts'
import type { RespClient } from '../client.ts'
import { checkLimits, runCall } from './call.ts'
import { isCounted, spansShards } from './keyless.ts'
import { type DataCommand, isFlush, isScript, mayWrite, type Queued } from './queued.ts'
import { byDatabase, checkWatchable, divided, type Step, stepsOf } from './steps.ts'
import { areUnchanged, type Tokens } from './watched-keys.ts'

const noTokens: Tokens = new Map()

export class Execution {
  /** By position. */
  readonly responses: RedisValue[] = []
  private readonly client: RespClient
  private readonly watched: ReadonlyMap<number, Tokens>
  private readonly trace: Trace
  /** Once a step may have written, EXEC can no longer fail as a whole. */
  private hasApplied = false
  /** Whether the watched keys have been checked for some step. */
  private isChecked = false

  constructor(client: RespClient, watched: ReadonlyMap<number, Tokens>) {
    this.client = client
    this.watched = watched
    this.trace = client.trace
  }

  /** Returns false, with nothing applied, if a watched key has changed. Without commands on all keys, the first call starts at once. */
  async run(commands: readonly DataCommand[]): Promise<boolean> {
    const watched = [...this.watched.keys()]
    const hasKeyless = commands.some(({ kind }) => kind === 'keyless')
    const steps = hasKeyless ? await stepsOf(this.client, commands, watched) : byDatabase(commands, watched)
    if (hasKeyless || steps.length > 1) await checkLimits(this.client, commands)
    return (await this.runSteps(steps)) && (this.isChecked || (await this.areUnchangedOutside(null)))
  }

  async runAlone(command: Queued, run: () => RedisValue | Promise<RedisValue>): Promise<void> {
    this.client.database = command.database
    try {
      this.respond(command, await run())
    } catch (error) {
      this.respond(command, error as Error)
    }
  }

  private async runSteps(steps: readonly Step[]): Promise<boolean> {
    const { client, watched } = this
    if (!this.hasApplied) checkWatchable(steps, [...watched.keys()])
    for (const step of steps) {
      const needsCheck = !this.hasApplied && (step.kind === 'call' || isFlush(step.command))
      // The first call guards the keys of its database itself. A flush must not abort its own transaction.
      const guarded = step.kind === 'call' ? step.database : null
      const hasOthers = watched.size > (guarded !== null && watched.has(guarded) ? 1 : 0)
      if (needsCheck && hasOthers && !(await this.areUnchangedOutside(guarded))) return false
      if (step.kind === 'alone') {
        const { name, args } = step.command
        await this.runAlone(step.command, () => client.dispatcher.execute(client, name, args))
      } else if (!(await this.call(step.database, step.commands))) return false
      this.isChecked ||= needsCheck
      this.hasApplied ||= step.kind === 'call' ? step.commands.some(mayWrite) : mayWrite(step.command)
    }
    return true
  }

  private async call(database: number, commands: readonly DataCommand[]): Promise<boolean> {
    const { client } = this
    client.database = database
    const tokens = this.hasApplied ? noTokens : (this.watched.get(database) ?? noTokens)
    const responses: [DataCommand, RedisValue | Error][] = []
    try {
      if (!(await runCall(client, commands, tokens, this.trace, (...response) => responses.push(response))))
        return false
    } catch (error) {
      // A limit rejects the whole call, so its commands can run again.
      const smaller = mayConcernAllKeys(client, commands, error)
        ? divided(database, commands, isCounted(client, commands))
        : []
      if (smaller.some(({ kind }) => kind === 'alone')) return this.runSteps(smaller)
      if (!this.hasApplied) throw error
      for (const command of commands) responses.push([command, error as Error])
    }
    for (const [command, value] of responses) this.respond(command, value)
    return true
  }

  private async areUnchangedOutside(guarded: number | null): Promise<boolean> {
    for (const [database, tokens] of this.watched) {
      if (database === guarded) continue
      this.client.database = database
      if (!(await areUnchanged(this.client, tokens))) return false
    }
    return true
  }

  /** FLUSHALL has a response for each database, of which the first error counts. */
  private respond({ position }: Queued, value: RedisValue | Error): void {
    if (this.responses[position]?.kind === 'error') return
    this.responses[position] =
      value instanceof Error ? { kind: 'error', text: this.client.dispatcher.errorText(value) } : value
  }
}

/** Whether the error may be that of a script which stands for a command on all keys. Alone, such a command has no limit. */
function mayConcernAllKeys(client: RespClient, commands: readonly DataCommand[], error: unknown): boolean {
  if (!isLimitError(error) || error.code === 'OOM' || error.code === 'OVERLOADED') return false
  if (commands.every(({ kind }) => kind === 'keyed')) return false
  if (error.code === 'SCRIPT_LIMIT') return !commands.some(isScript)
  // With a script, all commands of a call across shards have the lower limits of a trial.
  return spansShards(client) || (error.code === 'REPLY_TOO_LARGE' && !commands.some(isFlush))
}
