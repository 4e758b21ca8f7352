/** Runs the steps of one EXEC in order (steps.ts). It selects the database of each, and its caller restores the connection's. */

import type { Trace } from '../../../cluster/node/slow-log/trace.ts'
import type { RedisValue } from '../../../core/commands/redis/value.ts'
import type { RespClient } from '../client.ts'
import { checkLimits, runCall } from './call.ts'
import { type DataCommand, mayWrite, type Queued } from './queued.ts'
import { byDatabase, stepsOf } from './steps.ts'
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

  constructor(client: RespClient, watched: ReadonlyMap<number, Tokens>) {
    this.client = client
    this.watched = watched
    this.trace = client.trace
  }

  /** Returns false, with nothing applied, if a watched key has changed. Without commands on all keys, the first call starts at once. */
  async run(commands: readonly DataCommand[]): Promise<boolean> {
    const { client } = this
    const watched = [...this.watched.keys()]
    const hasKeyless = commands.some(({ kind }) => kind === 'keyless')
    const steps = hasKeyless ? await stepsOf(client, commands, watched) : byDatabase(commands, watched)
    if (steps.length > 1) await checkLimits(client, commands)
    for (const step of steps) {
      // Until a step has written, each guards the keys of its own database, and those of the others are checked before it.
      const hasOthers = watched.some(database => database !== step.database)
      if (!this.hasApplied && hasOthers && !(await this.areUnchangedOutside(step.database))) return false
      if (step.isPlain) {
        const command = step.commands[0]!
        await this.runAlone(command, () => client.dispatcher.execute(client, command.name, command.args))
      } else if (!(await this.call(step.database, step.commands))) return false
      this.hasApplied ||= step.commands.some(mayWrite)
    }
    return steps.length > 0 || (await this.areUnchangedOutside(null))
  }

  async runAlone(command: Queued, run: () => RedisValue | Promise<RedisValue>): Promise<void> {
    this.client.database = command.database
    try {
      this.respond(command, await run())
    } catch (error) {
      this.respond(command, error as Error)
    }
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
