import { programVersion } from '../../../base/lib/version.ts'
import { outputOption } from './connection.ts'
import { printResult } from './print.ts'
import { exitCodes, type Subcommand } from './shell.ts'

export const versionSubcommand: Subcommand = {
  path: ['version'],
  summary: 'Print the version',
  group: 'tools',
  options: outputOption,
  async run(input, shell) {
    const about = {
      version: programVersion,
      node: process.version,
      platform: `${process.platform}-${process.arch}`,
    }
    const text = `roundhouse ${about.version} (Node.js ${about.node}, ${about.platform})`
    printResult(input, shell, about, text)
    return exitCodes.done
  },
}
