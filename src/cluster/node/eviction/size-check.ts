import { RoundhouseError } from '../../../base/errors.ts'
import type { CommandTable, Reply } from '../../../core/commands/command.ts'
import { addsData } from '../../../core/commands/eviction/rules.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import type { Procedure, Trial } from '../transactions/trial/ports.ts'

export interface SizeCheckOptions {
  readonly commands: CommandTable
  readonly evictor?: { isFull(database: number): boolean }
}

/**
 * Decides OOM for an interactive transaction, from the commands that the client sent. Its pieces cannot tell: half of an SMOVE is
 * an SADD. The error is the procedure's result, so a retry of a call that has committed still gets its reply from the session.
 */
export function withSizeCheck(
  { commands, evictor }: SizeCheckOptions,
  statements: readonly Operation[],
  run: (trial: Trial, isDatabaseFull: boolean) => Reply | Promise<Reply>,
): Procedure {
  let isFull: boolean | undefined
  return trial => {
    // All passes must make the same calls. Only database 0 spans shards.
    isFull ??= evictor?.isFull(0) === true
    if (isFull && statements.some(({ command }) => addsData(commands.get(command)!)))
      return Promise.reject(new RoundhouseError('OOM', { database: 0 }))
    return run(trial, isFull)
  }
}
