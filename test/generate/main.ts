/** Part of `npm run generate`: writes the generated files of the client and the CLI. With `--check`, it fails if they are out of date. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Parts, subcommandsFor } from '../../src/tools/cli/core/subcommands.ts'
import { adminCalls } from '../../src/wire/admin/calls.ts'
import { clientCommandFiles } from './client-commands.ts'

const subcommands = await subcommandsFor([], {} as Parts)

const files = {
  'src/tools/cli/core/generated/summaries.ts': `// Generated from the subcommands by \`npm run generate\`. Do not edit.

export const summaries = [
${subcommands.map(({ path, group, summary }) => `  ${JSON.stringify({ path, group, summary })},`).join('\n')}
] as const
`,
  ...clientCommandFiles(),
  'src/client/cluster/generated/access.ts': `// Generated from the definitions in src/wire/admin by \`npm run generate\`. Do not edit.

export const adminAccess = {
${adminCalls.map(([name, { need }]) => `  ${name}: '${need === 'admin' ? 'write' : 'read'}',`).join('\n')}
} as const
`,
}

for (const [name, text] of Object.entries(files)) {
  const path = join(import.meta.dirname, '../..', name)
  if (!process.argv.includes('--check')) writeFileSync(path, text)
  else if (readFileSync(path, 'utf8') !== text) {
    console.error(`${name} is out of date: run npm run generate`)
    process.exitCode = 1
  }
}
