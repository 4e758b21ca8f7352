/** Part of `npm run generate`: writes the client's command files. With `--check`, it fails if they are out of date. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { clientCommandFiles } from './client-commands.ts'

for (const [name, text] of Object.entries(clientCommandFiles())) {
  const path = join(import.meta.dirname, '../..', name)
  if (!process.argv.includes('--check')) writeFileSync(path, text)
  else if (readFileSync(path, 'utf8') !== text) {
    console.error(`${name} is out of date: run npm run generate`)
    process.exitCode = 1
  }
}
