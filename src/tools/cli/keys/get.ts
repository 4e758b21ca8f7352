import { jsonOf } from '../../../base/api/json/bytes.ts'
import { listedKeyJson } from '../../../base/api/json/reply.ts'
import type { Client } from '../../../client/client.ts'
import { connectionOptions, databaseOption, outputOption, withDatabase } from '../core/connection.ts'
import { isJson, printJson, printReply, quoted } from '../core/print.ts'
import { exitCodes, type Input, type Shell, type Subcommand, UsageError } from '../core/shell.ts'

export const getSubcommand: Subcommand = {
  path: ['get'],
  whenOutputCloses: () => 'stop',
  summary: 'Print the value of a key, or list keys in order',
  group: 'data',
  positionals: [{ name: 'key', kind: 'optional', describe: 'The key to read' }],
  options: {
    prefix: { kind: 'text', alias: 'p', describe: "List the keys with this prefix; '' matches every key" },
    from: { kind: 'text', describe: 'List this key and greater ones' },
    to: { kind: 'text', describe: 'List the keys that are less than this one' },
    reverse: { kind: 'boolean', describe: 'Start the list with the greatest key' },
    'keys-only': { kind: 'boolean', describe: 'List the keys without their values' },
    max: { kind: 'text', describe: 'List at most this many keys', elsewhere: ['limit', 'count'] },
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
    ['get --prefix user:', 'prints each key that starts with user: and its value, in byte order'],
    [
      'get --prefix job: --reverse --max 1 -o json',
      'prints the last key, with its type, revision and expiry',
    ],
    ['get photo --raw > photo.jpg', 'saves a binary value to a file'],
    ['get greeting -o json', 'distinguishes a missing key (null) from the string "(nil)"'],
  ],
  notes:
    'A missing key prints (nil) and exits with status 0. Pipes and files receive the exact bytes. In a terminal, a value with control characters is quoted. ' +
    'A list has one line for each key, with quoted names and values, or one JSON object.',
  run: (input, shell) =>
    withDatabase(input, shell, async nodes => {
      if (isList(input)) return await printList(await nodes.client(), input, shell)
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

/** Throws UsageError. */
function isList({ positionals, options }: Input): boolean {
  const given = (names: readonly string[]) =>
    names.find(name => options[name] !== undefined && options[name] !== false)
  const hasRange = given(['prefix', 'from', 'to']) !== undefined
  if (hasRange === positionals.length > 0)
    throw new UsageError(['expected either a key, or --prefix, --from or --to'])
  const misplaced = given(hasRange ? ['raw'] : ['reverse', 'keys-only', 'max'])
  if (misplaced === undefined) return hasRange
  throw new UsageError([`--${misplaced} needs ${hasRange ? 'a key' : '--prefix, --from or --to'}`])
}

async function printList(client: Client<Buffer>, input: Input, { stdout }: Shell): Promise<undefined> {
  const { maxOf } = await import('../core/listen.ts')
  const { prefix, from, to } = input.options as Readonly<Record<string, string | undefined>>
  const [reverse, values] = [input.options.reverse === true, input.options['keys-only'] !== true]
  for await (const listed of client.list({ prefix, from, to, reverse, values, limit: maxOf(input) })) {
    const { key, value, type } = listed
    if (isJson(input)) printJson(stdout, listedKeyJson(listed))
    else stdout.write(`${quoted(key)}${!values ? '' : value === null ? ` (${type})` : ` ${quoted(value)}`}\n`)
    await stdout.drained?.()
  }
}
