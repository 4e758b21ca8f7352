/** Shared by the subcommands that wait for the cluster. */
import { writeNote } from '../core/progress.ts'
import { type Input, type Shell, UsageError } from '../core/shell.ts'
import { integerOf } from '../streams/streams.ts'

export const pollMs = 500
const nodesMax = 1_000

/** The value of `--nodes`, or 0 without it. The option is valid only together with `flag`. */
export function nodeCountOf({ options }: Input, flag: string): number {
  if (options.nodes === undefined) return 0
  if (options[flag] !== true || String(options.nodes).includes(':'))
    throw new UsageError([
      `--nodes is the number of nodes to wait for and needs --${flag}; --node takes addresses`,
    ])
  return integerOf(options.nodes, '--nodes', 1, nodesMax)
}

/** Text that differs only in its numbers is repeated at most this often. */
const repeatMs = 5_000

/** Tells the user on standard error what a subcommand is waiting for, without a line for every poll. */
export class WaitingNotes {
  private readonly shell: Shell
  private last = ''
  private shownAtMs = 0

  constructor(shell: Shell) {
    this.shell = shell
  }

  show(reason: string): void {
    const wordsOf = (text: string) => text.replaceAll(/[\d.]+/g, '')
    const isRecent = wordsOf(reason) === wordsOf(this.last) && performance.now() - this.shownAtMs < repeatMs
    if (isRecent || reason === this.last) return
    writeNote(this.shell.stderr, `waiting: ${reason}`)
    this.last = reason
    this.shownAtMs = performance.now()
  }
}
