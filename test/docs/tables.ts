/**
 * The generated tables in the documentation, each between `<!-- NAME -->` and `<!-- /NAME -->` on its page. `npm run
 * docs` writes them, and the tests of each area fail if its table is out of date.
 */

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { commands as clientMethods } from '../../src/client/commands/table.ts'
import { commands } from '../../src/core/commands/table.ts'
import type { Form } from '../../src/server/config/forms.ts'
import { entries, fallbackText, flagsOf, variablesOf } from '../../src/server/config/table.ts'
import { familyOf } from '../../src/tools/cli/core/command-help.ts'
import { families } from '../../src/wire/http/metrics/families.ts'
import { commandsTable, missingTable } from './commands.ts'
import { errorsTable } from './error-codes.ts'
import { replyFieldsTable } from './reply-fields.ts'

const clusterNote = 'Reported only by the leader of the meta shard.'

export const tables = [
  { name: 'settings', page: 'docs/reference/configuration.md', create: settingsTable },
  { name: 'commands', page: 'docs/reference/commands.md', create: commandsTable },
  { name: 'reply-fields', page: 'docs/reference/commands.md', create: replyFieldsTable },
  { name: 'missing', page: 'docs/reference/redis.md', create: missingTable },
  { name: 'methods', page: 'docs/reference/typescript.md', create: methodsTable },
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
  const rows = entries.map(([, setting]) => {
    const flags = flagsOf(setting)
    const [usual, variables] = [flags[0]!.toUpperCase().replaceAll('-', '_'), variablesOf(setting)]
    assert.ok(variables.includes(usual), `the page says that ${usual} is a variable`)
    const names = [...flags.map(flag => `--${flag}`), ...variables.filter(each => each !== usual)]
    const fallback = setting.isRequired ? '(required)' : fallbackText(setting)
    return `| ${names.map(name => `\`${name}\``).join(', ')} | ${fallback} | ${setting.meaning.replace(' 0 disables it.', '')}${valuesOf(setting.form)} |`
  })
  return ['| Setting | Default | Meaning |', '|---|---|---|', ...rows].join('\n')
}

/** Returns the accepted values as a sentence, without what the page says once for all settings of that form. */
function valuesOf({ name, accepted }: Form<unknown>): string {
  if (['a path', 'true or false', 'an integer from 0 to 65535'].includes(accepted)) return ''
  if (accepted.startsWith('a reachable host:port')) return ''
  if (!['integer', 'duration', 'size', 'address'].includes(name))
    return ` Accepted: ${accepted.replace('comma-separated list', 'list').replace(/, such as [^(]*$/, '')}.`
  const short = accepted
    .replace(/^(an integer|a duration|a size) from /, '')
    .replace(/, such as [^;(]*[^;( ]/, '')
  return ` Accepted: ${short}.`
}

/** The metrics whose help text says no more than their name. */
const plainMetrics = new Set(
  `node_info replicas commands_in_flight commands_forwarded_total commands_retried_total journal_sync_duration_seconds
  journal_written_bytes_total journal_used_bytes checkpoints_total checkpoint_duration_seconds snapshots_sent_total
  snapshots_received_total snapshot_sent_bytes_total snapshot_received_bytes_total disk_free_bytes scrubs_total
  replicas_without_leader connections connections_limit connection_buffer_bytes stream_batches_total stream_records_total
  stream_reads_total blocked_pops watches cluster_database_limit_bytes cluster_database_evicted_keys_total cluster_shards
  cluster_shards_without_leader cluster_replicas_to_move ready`
    .split(/\s+/)
    .map(name => `roundhouse_${name}`),
)

function metricsTable(): string {
  for (const { name, type } of families) {
    const implied = name.endsWith('_total')
      ? 'counter'
      : name.endsWith('_duration_seconds')
        ? 'histogram'
        : 'gauge'
    assert.equal(type, implied, `the page derives the type of ${name} from its name`)
  }
  const list = (isOfCluster: boolean) => {
    const listed = families.filter(({ help }) => help.endsWith(clusterNote) === isOfCluster)
    const plain = listed.filter(({ name }) => plainMetrics.has(name)).map(({ name }) => `\`${name}\``)
    const others = listed
      .filter(({ name }) => !plainMetrics.has(name))
      .map(({ name, help }) => `- \`${name}\`: ${help.replace(clusterNote, '').trim()}`)
    return [`- ${plain.join(', ')}`, ...others].join('\n')
  }
  const caption = 'Only the leader of the meta shard reports these metrics, so aggregate them with `max`.'
  return ['## Node', list(false), '## Cluster', caption, list(true)].join('\n\n')
}

/** Lists the methods that are not simply named after their command. */
function methodsTable(): string {
  const groups = new Map<string, string[]>()
  for (const command of commands.values()) {
    const names = Object.entries(clientMethods).flatMap(([name, spec]) =>
      spec.name === command.name && name !== command.name.toLowerCase() ? [name] : [],
    )
    if (names.length > 0) groups.set(familyOf(command), [...(groups.get(familyOf(command)) ?? []), ...names])
  }
  const rows = [...groups].map(([group, names]) => `| ${group} | \`${names.join(' ')}\` |`)
  return ['| Group | Methods |', '|---|---|', ...rows].join('\n')
}
