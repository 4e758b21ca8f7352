import { loadNodeCertificates } from '../../../base/net/tls/node-certificates.ts'
import { readSettingsFile } from '../../../server/config/file.ts'
import { checkFile, tlsFilesOf } from '../../../server/config/settings.ts'
import type { Settings } from '../../../server/config/table.ts'
import { outputOption } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { exitCodes, type Subcommand } from '../core/shell.ts'
import { filesNote } from './config-show.ts'

export const configCheckSubcommand: Subcommand = {
  path: ['config', 'check'],
  summary: 'Validate a settings file and the files it names; exits with status 78 on errors',
  group: 'node',
  positionals: [
    {
      name: 'FILE',
      kind: 'required',
      describe: 'A .yaml, .yml, .toml, .json or .env file',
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
  examples: [['config check node1.yaml', 'lists every error with its file and line']],
  notes: filesNote,
  async run(input, shell) {
    const path = input.positionals[0]!
    const { problems: own, notes, count, settings } = checkFile(readSettingsFile(path)!)
    const named = input.options['settings-only'] === true ? [] : await checkNamedFiles(settings)
    const problems = [...new Set([...own, ...named])]
    for (const note of notes) shell.stderr.write(`warning: ${note}\n`)
    const ok = problems.length === 0
    const text = ok ? `${path}: ok, ${count} setting${count === 1 ? '' : 's'}` : problems.join('\n')
    printResult(input, shell, { file: path, ok, settings: count, errors: problems, notes }, text)
    return ok ? exitCodes.done : exitCodes.badConfig
  },
}

/** Uses the loaders of `serve`, so relative paths start at the working directory. */
async function checkNamedFiles(settings: Settings): Promise<string[]> {
  const tls = tlsFilesOf(settings)
  const certificates = tls === null ? null : loadNodeCertificates(tls, Date.now())
  const { checkAccess } = await import('../../../wire/auth/files.ts')
  return [
    ...(certificates?.ok === false ? certificates.problems.map(each => `TLS: ${each}`) : []),
    ...(await checkAccess(settings, tls !== null && tls.server.ca !== '')),
  ]
}
