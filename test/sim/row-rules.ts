/**
 * The rows of a shard must agree with each other. Replicas that make the same error stay equal, and no client sees a leak:
 *
 * - No key, group or partition is damaged, as `verify` checks it.
 * - The due index has exactly the expiries of the headers, including those that are flushed.
 * - Every element belongs to a key, a group or a partition, or is marked as garbage.
 * - No flushed header precedes the cursor of its sweep, and there is no cursor without a flush.
 */
import { checkPage } from '../../src/core/keyspace/check.ts'
import { Keyspace } from '../../src/core/keyspace/keyspace.ts'
import { usedDatabases } from '../../src/core/keyspace/rows/database-rows.ts'
import type { RowStore } from '../../src/core/keyspace/rows/row-store.ts'
import {
  decodeHeader,
  dueKey,
  elementPrefixes,
  endOf,
  fieldsDueMsOf,
  generationBytes,
  hasRows,
  parseDueKey,
  prefixes,
} from '../../src/core/keyspace/rows/rows.ts'

/** Partitions keep an index of their own among the nodes of trees. */
const ownedPrefixes = elementPrefixes.filter(prefix => prefix !== prefixes.node)
const generationIn = (row: string) => row.slice(1, 1 + generationBytes)

/** Returns what is wrong, or null. */
export function wrongRowsIn(rows: RowStore): string | null {
  const root = new Keyspace(rows)
  const { owners } = checkPage(root, { section: 0, name: '' }, Number.POSITIVE_INFINITY)
  for (const { kind, name, damage } of owners)
    if (damage !== null) return `${kind} ${name} is damaged: ${damage}`
  for (const database of [0, ...usedDatabases(rows)]) {
    const generations = owners.flatMap(each => (each.database === database ? (each.generation ?? []) : []))
    const wrong = wrongDatabase(root.inDatabase(database), new Set(generations))
    if (wrong !== null) return `in database ${database}, ${wrong}`
  }
  return null
}

function wrongDatabase({ rows, keys }: Keyspace, generations: Set<string>): string | null {
  const all = (prefix: string) => rows.range(prefix, endOf(prefix))
  const { flushedBefore } = keys
  const cursor = keys.flushes.cursorOf(keys.database)
  if (flushedBefore === 0 && cursor !== '') return `the sweep of a finished flush continues at ${cursor}`
  const due = new Set<string>()
  for (const [row, bytes] of all(prefixes.header)) {
    const [name, header] = [row.slice(1), decodeHeader(bytes, false)]
    if (header.revision < flushedBefore && name < cursor) return `the sweep of a flush has missed ${name}`
    if (header.expiresAtMs !== null) due.add(dueKey(header.expiresAtMs, 'key', name))
    if (fieldsDueMsOf(header) !== 0) due.add(dueKey(fieldsDueMsOf(header), 'fields', name))
    if (hasRows(header)) generations.add(header.generation)
  }
  for (const [row] of all(prefixes.due)) {
    const { kind, name } = parseDueKey(row)
    if ((kind === 'key' || kind === 'fields') && !due.delete(row))
      return `the due index has an expiry that ${name} lacks`
  }
  for (const row of due) return `the due index lacks an expiry of ${parseDueKey(row).name}`
  for (const [row] of all(prefixes.garbage)) generations.add(generationIn(row))
  for (const prefix of ownedPrefixes)
    for (const [row] of all(prefix))
      if (!generations.has(generationIn(row))) return `the row ${JSON.stringify(row)} has no owner`
  return null
}
