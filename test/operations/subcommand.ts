/** Runs the real subcommands in this process. */

import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { Interrupted } from '../../src/tools/cli/core/shell.ts'
import { type Parts, subcommandsFor } from '../../src/tools/cli/core/subcommands.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'

export interface Result {
  readonly status: number
  readonly stdout: string
  /** Standard output and standard error. */
  readonly text: string
  /** The signal arrived before the subcommand had ended. */
  readonly wasInterrupted: boolean
}

const unused = () => Promise.reject(new Error('no operation needs this part'))
const parts: Parts = {
  openCopies: async directory => new LmdbStateStore({ directory, isTemporary: true }),
  startNode: unused,
  openSurvivors: unused,
  loadBench: unused,
  loadVerify: unused,
}
const sigint = 2

/** Presses Ctrl-C after `interruptMs`. */
export async function runSubcommand(
  args: readonly string[],
  addresses: readonly string[],
  {
    user = '',
    password = '',
    keyFile = '',
  }: Readonly<Partial<Record<'user' | 'password' | 'keyFile', string>>>,
  interruptMs: number,
): Promise<Result> {
  const shell = fakeShell({
    ROUNDHOUSE_NODE: addresses.join(','),
    BACKUP_KEY_FILE: keyFile,
    ROUNDHOUSE_USER: user,
    ROUNDHOUSE_PASSWORD: password,
    ROUNDHOUSE_FROM_USER: user,
    ROUNDHOUSE_FROM_PASSWORD: password,
  })
  const subcommands = await subcommandsFor(args, parts)
  const timer = setTimeout(() => shell.controller.abort(new Interrupted(sigint)), interruptMs)
  const status = await runCli(args, shell, subcommands)
  clearTimeout(timer)
  const stdout = shell.stdout.text()
  return { status, stdout, text: stdout + shell.stderr.text(), wasInterrupted: shell.signal.aborted }
}
