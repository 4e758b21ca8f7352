import { topicHelp } from './help.ts'
import { exitCodes, type Verb } from './shell.ts'
import { pageColumns } from './usage.ts'

/** `verbs` returns all subcommands, including this one. */
export function helpVerb(verbs: () => readonly Verb[]): Verb {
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
      shell.stdout.write(`${topicHelp(input.positionals, verbs(), pageColumns(shell.stdout.columns))}\n`)
      return exitCodes.done
    },
  }
}
