/**
 * The generated tables in the documentation, each between `<!-- NAME -->` and `<!-- /NAME -->` on its page. `npm run
 * docs` writes them, and the tests of each area fail if its table is out of date.
 */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { familyOf } from '../../src/cli/core/help.ts'
import { commands as clientMethods } from '../../src/client/commands/table.ts'
import { commands } from '../../src/commands/table.ts'
import { entries, fallbackText, flagsOf, variablesOf } from '../../src/config/table.ts'
import { families } from '../../src/wire/http/metrics/families.ts'
import { commandsTable } from './commands.ts'
import { errorsTable } from './error-codes.ts'

export const tables = [
  { name: 'settings', page: 'docs/reference/configuration.md', create: settingsTable },
  { name: 'commands', page: 'docs/reference/commands.md', create: commandsTable },
  { name: 'methods', page: 'docs/guides/typescript.md', create: methodsTable },
  { name: 'metrics', page: 'docs/reference/metrics.md', create: metricsTable },
  { name: 'errors', page: 'docs/reference/errors.md', create: errorsTable },
] as const

/** Asserts that a table in the documentation is up to date. */
export function assertShown(table: (typeof tables)[number]['name']): void {
  const { page, create } = tables.find(({ name }) => name === table)!
  const text = readFileSync(join(import.meta.dirname, '../..', page), 'utf8')
  assert.ok(text === withTable(text, table, create()), `the table in ${page} is not up to date: npm run docs`)
}

/** Returns `page` with the named table replaced by `text`. Throws if the page has no markers for it. */
export function withTable(page: string, name: string, text: string): string {
  const [start, end] = [`<!-- ${name} -->\n`, `\n<!-- /${name} -->`]
  const from = page.indexOf(start)
  const to = page.indexOf(end, from)
  if (from < 0 || to < 0) throw new Error(`there is no place for the table of ${name}`)
  return page.slice(0, from + start.length) + text + page.slice(to)
}

function settingsTable(): string {
  const code = (texts: readonly string[]) => texts.map(each => `\`${each}\``).join(', ')
  const rows = entries.map(
    ([, setting]) =>
      `| ${code(flagsOf(setting).map(flag => `--${flag}`))} | ${code(variablesOf(setting))} | ` +
      `${setting.isRequired ? '(required)' : fallbackText(setting)} | ${setting.meaning} Accepted: ${setting.form.accepted}. |`,
  )
  return ['| Flag | Variable | Default | Meaning |', '|---|---|---|---|', ...rows].join('\n')
}

function metricsTable(): string {
  const rows = families.map(({ name, type, help }) => `| \`${name}\` | ${type} | ${help} |`)
  return `| Metric | Type | Description |\n|---|---|---|\n${rows.join('\n')}`
}

function methodsTable(): string {
  const groups = new Map<string, string[]>()
  for (const command of commands.values()) {
    const names = Object.entries(clientMethods).flatMap(([name, spec]) =>
      spec.name === command.name ? [name] : [],
    )
    if (command.redis?.reply === 'page') names.push(command.name.toLowerCase())
    if (names.length > 0) groups.set(familyOf(command), [...(groups.get(familyOf(command)) ?? []), ...names])
  }
  const rows = [...groups].map(([group, names]) => `| ${group} | \`${names.join(' ')}\` |`)
  return ['| Group | Methods |', '|---|---|', ...rows].join('\n')
}
