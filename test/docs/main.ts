/** `npm run docs`: writes the tables of tables.ts into their pages. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { tables, withTable } from './tables.ts'

const root = join(import.meta.dirname, '../..')
for (const { name, page, create } of tables) {
  const path = join(root, page)
  const before = readFileSync(path, 'utf8')
  const after = withTable(before, name, create())
  if (after === before) continue
  writeFileSync(path, after)
  console.log(`${page}: ${name}`)
}
