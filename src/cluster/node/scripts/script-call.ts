/** A client's call that contains scripts: EVAL or EVALSHA alone, or any number of them among the commands of a transaction. */

import { outcomeUnknown } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command, CommandTable, Reply } from '../../../core/commands/command.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { retryRequestIn } from '../../../core/commands/scripts/outcome.ts'
import { type Evaluation, evaluationOf, isEvaluation } from '../../../core/commands/scripts/scripts.ts'
import { atomicReply, type ParsedOperation, repliesOf } from '../../../core/commands/server/atomic.ts'
import { parseSpanningCall } from '../../../core/commands/table.ts'
import { committedIn, unwrapCommitted } from '../../../core/commands/transactions/messages.ts'
import type { Call } from '../ports.ts'

export interface Statement extends Operation {
  /** Null for a command that is not a script. */
  readonly script: Evaluation | null
}

export class ScriptCall {
  readonly call: Call
  /** ATOMIC or KEY.EXEC, or null for a script alone. */
  readonly transaction: Command | null
  readonly statements: readonly Statement[]
  readonly scripts: readonly Evaluation[]
  /** The keys that the call names, without empty ones. */
  readonly keys: readonly Bytes[]
  /** The transaction depends on WATCH or another guard. */
  readonly isGuarded: boolean

  /** Throws what `parseCall` throws. */
  constructor(
    call: Call,
    command: Command,
    operations: readonly ParsedOperation[] | null,
    table: CommandTable,
  ) {
    this.call = call
    this.transaction = operations === null ? null : command
    const keys: Bytes[] = []
    const all: readonly ParsedOperation[] = operations ?? [{ command: command.name, args: call.args }]
    this.statements = all.map(({ command: name, args, parsed }) => {
      const { command, keys: own } = parsed ?? parseSpanningCall(name, args, table, false, call.database)
      for (const key of own) keys.push(key)
      return { command: name, args, script: isEvaluation(command) ? evaluationOf(command, args) : null }
    })
    this.scripts = this.statements.flatMap(({ script }) => script ?? [])
    this.keys = keys
    this.isGuarded = this.statements.some(statement => table.get(statement.command)?.isGuard === true)
  }

  /**
   * Returns the reply of each statement. A retry may get what its session stored for an attempt that took the other path: in
   * one shard, or across shards.
   */
  split(reply: Reply): Reply[] {
    const replies = this.repliesIn(reply)
    const all =
      committedIn(replies[0]!) === undefined ? replies : this.repliesIn(unwrapCommitted(replies[0]!))
    const isComplete = this.statements.every(
      ({ script }, i) => all[i] !== undefined && (script === null || all[i].kind !== 'success'),
    )
    if (isComplete || retryRequestIn(all[0]!) !== null) return all
    throw outcomeUnknown('the reply of the script was lost')
  }

  /** TXN.COMMIT gets only the first reply of a stored entry. */
  private repliesIn(reply: Reply): Reply[] {
    return this.transaction !== null && reply.kind === 'list' && reply.cursor === undefined
      ? repliesOf(reply)
      : [reply]
  }

  join(replies: readonly Reply[]): Reply {
    return this.transaction === null ? replies[0]! : atomicReply(replies)
  }
}
