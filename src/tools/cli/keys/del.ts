import { replyJson } from '../../../base/api/json/reply.ts'
import { connectionOptions, databaseOption, outputOption, withDatabase } from '../core/connection.ts'
import { printJson, printReply } from '../core/print.ts'
import type { Subcommand } from '../core/shell.ts'

export const delSubcommand: Subcommand = {
  path: ['del'],
  summary: 'Delete keys, and print how many existed',
  group: 'data',
  isWrite: true,
  positionals: [
    { name: 'key', kind: 'required', describe: 'The key to delete, of any type' },
    { name: 'keys', kind: 'many', describe: 'Further keys, which are deleted in the same transaction' },
  ],
  options: { ...outputOption, ...databaseOption, ...connectionOptions },
  examples: [
    ['del greeting', 'deletes one key'],
    ['del user:1 user:2', 'deletes both keys or neither'],
  ],
  notes: 'A missing key is not an error. Keys are exact names, not patterns.',
  run: (input, shell) =>
    withDatabase(input, shell, async nodes => {
      const response = await nodes.run('DEL', input.positionals)
      if (input.options.output !== 'json') printReply(shell.stdout, response)
      else printJson(shell.stdout, { outcome: 'applied', ...replyJson(response) })
    }),
}
