import { buffer } from 'node:stream/consumers'
import { replyJson } from '../../../base/api/json/reply.ts'
import { withSuggestion } from '../core/calls.ts'
import { connectionOptions, databaseOption, outputOption, withDatabase } from '../core/connection.ts'
import { printJson, printReply } from '../core/print.ts'
import { inputOf, type Subcommand, UsageError } from '../core/shell.ts'
import { readLines, runAtomic } from './run-atomic.ts'

export const runSubcommand: Subcommand = {
  path: ['run'],
  summary: 'Run any command: SET, HGETALL, INCR, …',
  group: 'data',
  isWrite: true,
  positionals: [
    {
      name: 'command',
      kind: 'optional',
      describe: 'One of the commands below (case-insensitive)',
      offers: 'commands',
    },
    { name: 'args', kind: 'many', describe: 'Arguments of the command, usually starting with the key' },
  ],
  options: {
    atomic: {
      kind: 'text',
      isFile: true,
      describe: 'Run the commands in a file, one per line, atomically: all are applied or none',
    },
    ...outputOption,
    ...databaseOption,
    ...connectionOptions,
  },
  examples: [
    ['run HSET user name Ada', 'prints (integer) 1'],
    ['run HGETALL user', 'prints one line per field'],
    ['run INCRBY counter -- -5', 'put arguments that start with a dash after --'],
    ['run --atomic order.txt', 'one command per line: SET order:7 new NX, PRODUCE orders "7 is new"'],
  ],
  async run(input, shell) {
    const [command = '', ...args] = input.positionals
    const { atomic } = input.options
    if ((command === '') === (atomic === undefined))
      throw new UsageError(['expected a command, or a file of commands with --atomic FILE'])
    const stdin = atomic === '-' ? inputOf(shell) : undefined
    if (stdin === null) throw new UsageError(['standard input is not available at the prompt; name a file'])
    const lines = atomic === undefined ? null : readLines(String(atomic), stdin && (await buffer(stdin)))
    const isJson = input.options.output === 'json'
    return await withDatabase(input, shell, async nodes => {
      if (lines !== null) {
        await nodes.client()
        const { responses, revision } = await runAtomic(nodes, lines)
        const applied = { outcome: 'applied', revision: Number(revision) }
        if (isJson) printJson(shell.stdout, { ...applied, replies: responses.map(replyJson) })
        else for (const response of responses) printReply(shell.stdout, response)
        return
      }
      const response = await nodes.run(command, args).catch(error => {
        throw withSuggestion(error, command)
      })
      if (isJson) printJson(shell.stdout, { outcome: 'applied', ...replyJson(response) })
      else printReply(shell.stdout, response)
    })
  },
}
