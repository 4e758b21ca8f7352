import { topicHelp } from './command-help.ts'
import { exitCodes, type Subcommand } from './shell.ts'
import { pageColumns } from './usage.ts'

/** `subcommands` returns all subcommands, including this one. */
export function helpSubcommand(subcommands: () => readonly Subcommand[]): Subcommand {
  return {
    path: ['help'],
    group: 'tools',
    summary: 'Show help for a subcommand or a database command',
    positionals: [
      {
        name: 'topic',
        kind: 'many',
        describe: 'A subcommand, a database command, or "commands"',
        offers: 'topics',
      },
    ],
    examples: [
      ['help SET', 'the SET command and its arguments'],
      ['help set', 'the set subcommand'],
      ['help commands', 'list all database commands'],
    ],
    async run(input, shell) {
      shell.stdout.write(
        `${topicHelp(input.positionals, subcommands(), pageColumns(shell.stdout.columns))}\n`,
      )
      return exitCodes.done
    },
  }
}
