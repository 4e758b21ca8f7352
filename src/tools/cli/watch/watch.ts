/**
 * `watch KEY` and `watch --prefix P` print changes as they are committed. When interrupted, the watch prints a cursor
 * to resume from. If resuming would skip changes, as after COMPACTED, it also prints the error.
 */

import { changeJson, existingJson } from '../../../base/api/json/change.ts'
import type { InitialEvent } from '../../../client/watch/watch.ts'
import { colorsFor } from '../core/colors.ts'
import { connectionOptions, databaseOption, outputOption, withDatabase } from '../core/connection.ts'
import { cursorOf, maxOf, printWatch } from '../core/listen.ts'
import { printJson, quoted } from '../core/print.ts'
import { type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { timeText } from '../streams/streams.ts'

export const watchSubcommand: Subcommand = {
  path: ['watch'],
  whenOutputCloses: () => 'stop',
  maySucceedAfterSignal: ({ options }) => options.max === undefined,
  summary: 'Print changes to a key, or to all keys with a prefix, as they happen',
  group: 'data',
  positionals: [{ name: 'key', kind: 'optional', describe: 'The key to watch' }],
  options: {
    prefix: {
      kind: 'text',
      alias: 'p',
      describe: "Watch all keys with this prefix; '' matches every key",
      elsewhere: ['match', 'pattern'],
    },
    from: {
      kind: 'text',
      describe:
        'Resume after this cursor, as printed by an earlier watch; by default, only new changes are shown',
      elsewhere: ['rev', 'revision', 'cursor', 'since', 'offset'],
    },
    initial: {
      kind: 'boolean',
      describe: 'Print the existing keys first, and again whenever changes were missed',
    },
    max: { kind: 'text', describe: 'Exit after this many events', elsewhere: ['limit', 'count'] },
    ...outputOption,
    ...databaseOption,
    ...connectionOptions,
  },
  examples: [
    ['watch user:1', 'prints changes to one key until Ctrl-C'],
    ['watch --prefix user: --initial', 'prints the existing keys, and then their changes'],
    ['watch --prefix user: -o json', 'prints one JSON object per line'],
    ['watch --prefix user: --from CURSOR', 'resumes an earlier watch from the cursor that it printed'],
  ],
  notes:
    'Changes are ordered within a shard, but not across shards. On Ctrl-C, the watch prints a cursor to resume from (as the ' +
    'last line with -o json). Nodes retain only the recent changes of each shard, in memory. If the cursor is too old, the ' +
    'watch fails with COMPACTED and prints a new cursor to start from. With --initial, it loads the keys again instead. A load ' +
    'is between the lines "loading" and "loaded", and replaces everything that was printed before it.',
  run: (input, shell) =>
    withDatabase(input, shell, async nodes => {
      const [key] = input.positionals
      const { prefix, output } = input.options
      if ((key === undefined) === (prefix === undefined))
        throw new UsageError(['expected either a key or --prefix'])
      const [cursor, max] = [cursorOf(input), maxOf(input)]
      const client = await nodes.listening()
      const target = key === undefined ? { prefix: String(prefix) } : { key }
      const watcher = client.watch({ ...target, from: cursor, initial: input.options.initial === true })
      await printWatch(watcher, max, input, shell, change => print(change, output === 'json', shell))
    }),
}

function print(event: InitialEvent<Buffer>, isJson: boolean, { stdout, env }: Shell): void {
  const colors = colorsFor(stdout, env)
  if (event.kind === 'loading' || event.kind === 'loaded') {
    if (isJson) printJson(stdout, event)
    else stdout.write(`${colors.dim(event.kind)}\n`)
    return
  }
  if (isJson) {
    printJson(stdout, event.kind === 'existing' ? existingJson(event) : changeJson(event))
    return
  }
  const { kind, key, type, value, isValueOmitted } = event
  const note = isValueOmitted ? ' (value omitted)' : type === 'string' ? '' : ` (${type})`
  const text = `${quoted(key)}${value === null ? note : ` ${quoted(value)}`}\n`
  const action = kind === 'set' ? colors.green('set   ') : colors.red(kind.padEnd(6))
  stdout.write(kind === 'existing' ? text : `${colors.dim(timeText(event.timestampMs))}  ${action}  ${text}`)
}
