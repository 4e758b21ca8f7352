import { jsonOf } from '../../../base/api/json/bytes.ts'
import { connectionOptions, databaseOption, outputOption, withDatabase } from '../core/connection.ts'
import { printJson, printReply } from '../core/print.ts'
import { exitCodes, type Subcommand } from '../core/shell.ts'

export const getSubcommand: Subcommand = {
  path: ['get'],
  summary: 'Print the value of a key',
  group: 'data',
  positionals: [{ name: 'key', kind: 'required', describe: 'The key to read' }],
  options: {
    raw: {
      kind: 'boolean',
      describe: 'Print only the value, without a newline; exit with status 1 if the key is missing',
    },
    ...outputOption,
    ...databaseOption,
    ...connectionOptions,
  },
  examples: [
    ['get greeting', 'prints the value and a newline'],
    ['get photo --raw > photo.jpg', 'saves a binary value to a file'],
    ['get greeting -o json', 'distinguishes a missing key (null) from the string "(nil)"'],
  ],
  notes:
    'A missing key prints (nil) and exits with status 0. Pipes and files receive the exact bytes. In a terminal, a value with control characters is quoted.',
  run: (input, shell) =>
    withDatabase(input, shell, async nodes => {
      const response = await nodes.run('GET', input.positionals)
      if (input.options.output === 'json') {
        const value = response.response?.$case === 'value' ? jsonOf(response.response.value) : null
        printJson(shell.stdout, { key: input.positionals[0], value, revision: Number(response.revision) })
      } else if (input.options.raw === true) {
        // Raw output cannot otherwise distinguish a missing key from an empty value.
        if (response.response?.$case !== 'value') return exitCodes.failed
        shell.stdout.write(response.response.value)
      } else {
        printReply(shell.stdout, response)
      }
    }),
}
