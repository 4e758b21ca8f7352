/** Shared by the subcommands that wait for the cluster. */
import { type Input, UsageError } from '../core/shell.ts'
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
