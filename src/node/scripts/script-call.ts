/** A client's call that contains scripts: EVAL or EVALSHA alone, or any number of them among the commands of a transaction. */
import type { Command, Reply } from '../../commands/command.ts'
import type { Operation } from '../../commands/machine/envelope.ts'
import type { CommandTable } from '../../commands/machine/machine.ts'
import { type Evaluation, evaluationOf, isEvaluation } from '../../commands/scripts/scripts.ts'
import { atomicReply, repliesOf } from '../../commands/server/atomic.ts'
import { keysOf } from '../../commands/shared/scatter.ts'
import { parseSpanningCall } from '../../commands/table.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { Call } from '../ports.ts'

export interface Step extends Operation {
  /** Null for a command that is not a script. */
  readonly script: Evaluation | null
}

export class ScriptCall {
  readonly call: Call
  /** ATOMIC or KEY.EXEC, or null for a script alone. */
  readonly transaction: Command | null
  readonly steps: readonly Step[]
  readonly scripts: readonly Evaluation[]
  /** The keys that the call names, without empty ones. */
  readonly keys: readonly Bytes[]

  /** Throws what `parseCall` throws. */
  constructor(call: Call, command: Command, operations: readonly Operation[] | null, table: CommandTable) {
    this.call = call
    this.transaction = operations === null ? null : command
    const keys: Bytes[] = []
    this.steps = (operations ?? [{ command: command.name, args: call.args }]).map(
      ({ command: name, args }) => {
        const { command } = parseSpanningCall(name, args, table, false, call.database)
        for (const key of keysOf(command, args)) keys.push(key)
        return { command: name, args, script: isEvaluation(command) ? evaluationOf(command, args) : null }
      },
    )
    this.scripts = this.steps.flatMap(({ script }) => script ?? [])
    this.keys = keys
  }

  /** Returns the reply of each step. */
  split(reply: Reply): Reply[] {
    return this.transaction === null ? [reply] : repliesOf(reply)
  }

  join(replies: readonly Reply[]): Reply {
    return this.transaction === null ? replies[0]! : atomicReply(replies)
  }
}
