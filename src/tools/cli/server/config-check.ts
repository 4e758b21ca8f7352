import { readSettingsFile } from '../../../server/config/file.ts'
import { missingTrust } from '../../../server/config/security.ts'
import { checkFiles, namedFileErrors, tlsFilesOf } from '../../../server/config/settings.ts'
import type { Settings } from '../../../server/config/table.ts'
import { outputOption } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { exitCodes, type Subcommand } from '../core/shell.ts'
import { filesNote } from './config-show.ts'

export const configCheckSubcommand: Subcommand = {
  path: ['config', 'check'],
  summary: 'Validate the settings files of a node and the files they name; exits with status 78 on errors',
  group: 'node',
  positionals: [
    { name: 'FILE', kind: 'required', describe: 'A .yaml, .yml, .toml, .json or .env file', offers: 'files' },
    {
      name: 'MORE',
      kind: 'many',
      describe: 'More files of the same node; a later one takes precedence',
      offers: 'files',
    },
  ],
  options: {
    'settings-only': {
      kind: 'boolean',
      describe:
        'Do not open the certificate, users, policy and secret files, for example if they are on another machine',
    },
    ...outputOption,
  },
  examples: [
    ['config check node1.yaml', 'lists every error with its file and line'],
    ['config check roundhouse.env n1.env', 'checks a shared file together with a node’s own'],
  ],
  notes: filesNote,
  async run(input, shell) {
    const path = input.positionals.join(' ')
    const files = input.positionals.map(each => readSettingsFile(each)!)
    const own = checkFiles(...files)
    const { count, settings } = own
    const named = input.options['settings-only'] === true ? null : await checkNamedFiles(settings)
    const trust = missingTrust(settings, named?.allowsAnonymous === true)
    const problems = [...new Set([...own.problems, ...(named?.problems ?? []), ...trust.errors])]
    const notes = [...own.notes, ...trust.notes]
    for (const note of notes) shell.stderr.write(`warning: ${note}\n`)
    const ok = problems.length === 0
    const also =
      own.variables.length === 0 ? '' : `; only the environment can set ${own.variables.join(', ')}`
    const text = ok ? `${path}: ok, ${count} setting${count === 1 ? '' : 's'}${also}` : problems.join('\n')
    printResult(input, shell, { file: path, ok, settings: count, errors: problems, notes }, text)
    if (!ok && files.length === 1 && files[0]!.format === 'env')
      shell.stderr.write('If the node reads more files, as under systemd, name them all in one command.\n')
    return ok ? exitCodes.done : exitCodes.badConfig
  },
}

/** Uses the loaders of `serve`, so relative paths start at the working directory. */
async function checkNamedFiles(settings: Settings) {
  const tls = tlsFilesOf(settings)
  const { checkAccess } = await import('../../../wire/auth/files.ts')
  const { problems, allowsAnonymous } = await checkAccess(settings, tls !== null && tls.server.ca !== '')
  return { problems: [...namedFileErrors(settings), ...problems], allowsAnonymous }
}
