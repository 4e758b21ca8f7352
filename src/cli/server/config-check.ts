import { readSettingsFile } from '../../config/file.ts'
import { checkFile } from '../../config.ts'
import { outputOption } from '../core/connection.ts'
import { printAnswer } from '../core/print.ts'
import { exitCodes, type Verb } from '../core/shell.ts'
import { filesNote } from './config-show.ts'

export const configCheckVerb: Verb = {
  path: ['config', 'check'],
  summary: 'Look for mistakes in a file of settings: 0 if there are none, 78 if there are',
  group: 'node',
  positionals: [
    {
      name: 'FILE',
      kind: 'required',
      describe: 'ends in .yaml, .yml, .toml, .json or .env',
      offers: 'files',
    },
  ],
  options: outputOption,
  examples: [['config check node1.yaml', 'every mistake in it, with its line and what is accepted']],
  notes: filesNote,
  async run(input, shell) {
    const path = input.positionals[0]!
    const { mistakes, notes, count } = checkFile(readSettingsFile(path)!)
    for (const note of notes) shell.stderr.write(`warning: ${note}\n`)
    const ok = mistakes.length === 0
    const text = ok ? `${path}: ok, ${count} setting${count === 1 ? '' : 's'}` : mistakes.join('\n')
    printAnswer(input, shell, { file: path, ok, settings: count, mistakes, notes }, text)
    return ok ? exitCodes.done : exitCodes.badConfig
  },
}
