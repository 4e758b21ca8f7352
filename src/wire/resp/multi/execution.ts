/** Runs the commands of one EXEC. It selects their database, and its caller must select the connection's database again. */

import type { Trace } from '../../../cluster/node/slow-log/trace.ts'
import type { RedisValue } from '../../../core/commands/redis/value.ts'
import type { RespClient } from '../client.ts'
import { runCall } from './call.ts'
import { databaseOf, withFlushOfOne } from './database.ts'
import { checkKeyless } from './keyless.ts'
import type { DataCommand, Queued } from './queued.ts'
import { areUnchanged, type Tokens } from './watched-keys.ts'

const noTokens: Tokens = new Map()

export class Execution {
  /** By position. */
  readonly responses: RedisValue[] = []
  private readonly client: RespClient
  private readonly watched: ReadonlyMap<number, Tokens>
  private readonly trace: Trace

  constructor(client: RespClient, watched: ReadonlyMap<number, Tokens>) {
    this.client = client
    this.watched = watched
    this.trace = client.trace
  }

  /** Returns false, with nothing applied, if a watched key has changed. Without commands on all keys, the call starts at once. */
  async run(given: readonly DataCommand[]): Promise<boolean> {
    const { client, watched } = this
    const [first] = given
    if (first === undefined) return await this.areWatchedUnchanged()
    client.database = databaseOf(given, watched.keys())
    // One command on all keys, with no watched key to guard, runs as it does outside MULTI.
    if (given.length === 1 && first.kind === 'keyless' && watched.size === 0) {
      await this.runAlone(first, () => client.dispatcher.execute(client, first.name, first.args))
      return true
    }
    let commands = given
    if (given.some(({ kind }) => kind === 'keyless')) {
      commands = await withFlushOfOne(client, given)
      await checkKeyless(client, commands)
    }
    const tokens = watched.get(client.database) ?? noTokens
    return await runCall(client, commands, tokens, this.trace, (command, value) =>
      this.respond(command, value),
    )
  }

  async runAlone(command: Queued, run: () => RedisValue | Promise<RedisValue>): Promise<void> {
    this.client.database = command.database
    try {
      this.respond(command, await run())
    } catch (error) {
      this.respond(command, error as Error)
    }
  }

  private async areWatchedUnchanged(): Promise<boolean> {
    for (const [database, tokens] of this.watched) {
      this.client.database = database
      if (!(await areUnchanged(this.client, tokens))) return false
    }
    return true
  }

  private respond({ position }: Queued, value: RedisValue | Error): void {
    this.responses[position] =
      value instanceof Error ? { kind: 'error', text: this.client.dispatcher.errorText(value) } : value
  }
}
