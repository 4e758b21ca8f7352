/**
 * `npm run test:scripts -- FOLDER` runs every *.txt under FOLDER against src/core/raft. It exits with status 1 if one fails.
 */
import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { usage } from '../../../command-line.ts'
import { runScript, scriptsUnder } from './run.ts'

const help = `Usage: npm run test:scripts -- FOLDER

Runs every *.txt in the folder against src/core/raft. The scripts use the format of etcd's Raft tests. Exits with status 1
if a script fails or the folder has none.`

const [folder] = process.argv.slice(2)
if (folder === '--help' || folder === '-h') {
  console.log(help)
  process.exit(0)
}
if (folder === undefined) usage('missing FOLDER argument')
if (!existsSync(folder)) usage(`${folder}: no such folder`)
let passed = 0
let failed = 0
for (const name of scriptsUnder(resolve(folder))) {
  const failures = runScript(resolve(folder), name)
  if (failures.length === 0) passed++
  else failed++
  for (const { line, command, expected, actual } of failures) {
    console.log(
      `${name}:${line}: ${command}: expected ${JSON.stringify(expected)}, actual ${JSON.stringify(actual)}`,
    )
  }
}
console.log(`${passed} passed, ${failed} failed`)
process.exitCode = failed > 0 || passed === 0 ? 1 : 0
