import { openFilesMax } from '../../../base/lib/open-files.ts'
import { configNotes, notesOn } from '../../../server/config/file-values.ts'
import { readFiles, type SettingRow, settingRows } from '../../../server/config/settings.ts'
import { type Origin, originText } from '../../../server/config/table.ts'
import { connectionsWithin } from '../../../wire/shared/options.ts'
import { colorsFor } from '../core/colors.ts'
import { outputOption } from '../core/connection.ts'
import { printJson } from '../core/print.ts'
import { exitCodes, type Subcommand } from '../core/shell.ts'
import { table } from '../core/table.ts'
import { settingOptions } from './serve.ts'

export const filesNote = `Settings are read from these sources, highest precedence first:
  1. flags            --message-timeout 2s
  2. variables        MESSAGE_TIMEOUT=2s
  3. .env             variables in a file of that name in the working directory
  4. a file           named by --config-file or CONFIG_FILE; .yaml, .toml, .json or .env
  5. defaults
A key in a file is the flag's name with _ or -, such as message_timeout. A .env file uses the variable names.
Write durations as 250ms, 10s or 1h30m, and sizes as 64KiB, 512MiB or 2GiB. Lists are arrays or comma-separated.
An empty value counts as unset. Unknown keys are errors, except in .env, which other programs may share.

  node_id: n1                      # n1.yaml
  host: 127.0.0.1
  port: 8081
  seed: [127.0.0.1:8082, 127.0.0.1:8083]
  message_timeout: 2s

"roundhouse config show" lists all settings, and "roundhouse serve --help" describes them.`

export const configShowSubcommand: Subcommand = {
  path: ['config', 'show'],
  summary: 'Show the effective value and the source of every setting',
  group: 'node',
  collectsErrors: true,
  options: { ...outputOption, ...settingOptions() },
  examples: [
    ['config show', 'reads environment variables and .env'],
    ['config show --config-file node1.yaml --port 9000', 'accepts the same flags as serve'],
    ['config show -o json', '{"port": {"value": 9000, "source": "flag", "name": "--port"}, …}'],
  ],
  notes: filesNote,
  async run(input, shell) {
    const { output = 'text', ...flags } = input.options
    const isOutputKnown = output === 'text' || output === 'json'
    const problems = isOutputKnown ? input.problems : ['--output: expected text or json', ...input.problems]
    const files = readFiles(flags, shell.env, shell.directory)
    const rows = settingRows(flags, shell.env, problems, files)
    for (const note of [...notesOn(files.dotenv), ...configNotes(files.config)])
      shell.stderr.write(`warning: ${note}\n`)
    if (output === 'json') {
      printJson(shell.stdout, Object.fromEntries(rows.map(row => [row.key, jsonOf(row)])))
      return exitCodes.done
    }
    const colors = colorsFor(shell.stdout, shell.env)
    const lines = rows.map(({ key, text, origin }) => [
      key,
      text === '' ? '-' : text,
      origin === null ? 'default' : originText(origin),
    ])
    shell.stdout.write(`${table(colors, ['SETTING', 'VALUE', 'FROM'], lines)}\n`)
    shell.stdout.write(`${connectionsNote(openFilesMax())}\n`)
    return exitCodes.done
  },
}

/** The connection limit is not a setting, but operators need to know it before they start a node. */
export function connectionsNote(openFiles: number | null): string {
  const max = connectionsWithin(openFiles)
  const open =
    openFiles === null
      ? 'with no limit on open files'
      : `with a limit of ${openFiles} open files (ulimit -Hn)`
  return `A node started here, ${open}, accepts up to ${max} connections.`
}

function jsonOf({ value, origin }: SettingRow): Record<string, unknown> {
  return { value: value === '' ? null : value, ...sourceOf(origin) }
}

function sourceOf(origin: Origin | null): Record<string, unknown> {
  if (origin === null) return { source: 'default' }
  if (origin.kind !== 'file') return { source: origin.kind, name: origin.name }
  const { path, line, name } = origin
  return { source: 'file', name, file: path, ...(line === null ? {} : { line }) }
}
