/**
 * A leader of release 0.9.0 leaves its draws to every replica, and the first one from a collection has to count it
 * (keyspace/rows/ranks.ts). This does so in increments, before the entry. It only fills a cache, and visits each draw once,
 * so it ends whatever the cache retains.
 */
import { isError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { sizeOf } from '../../keyspace/keys.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { databasePrefix } from '../../keyspace/rows/database-rows.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { hasRows, prefixes } from '../../keyspace/rows/rows.ts'
import type { CommandTable } from '../command.ts'
import type { Envelope } from './envelope.ts'

type Envelopes = readonly (Envelope | null)[]

/** Returns null if the entry has no such draw. */
export function countAhead(rows: RowStore, table: CommandTable, envelopes: Envelopes): Pausable<void> | null {
  for (const envelope of envelopes)
    if (envelope?.level === featureLevels.proportionalCosts)
      for (const { command } of envelope.operations)
        if (table.get(command)?.draws !== undefined) return count(rows, table, envelopes)
  return null
}

function* count(rows: RowStore, table: CommandTable, envelopes: Envelopes): Pausable<void> {
  if (rows.counts === undefined) return
  const keyspace = new Keyspace(rows)
  keyspace.startRead(0, 0, null)
  for (const { operations, database = 0 } of envelopes.filter(each => each !== null))
    for (const { command, args } of operations) {
      if (table.get(command)?.draws === undefined) continue
      try {
        const header = keyspace.inDatabase(database).keys.find(toLatin1(args[0]!))
        if (header !== undefined && hasRows(header) && (header.type === 'set' || header.type === 'hash'))
          yield* rows.counts(databasePrefix(database) + prefixes.field + header.generation, sizeOf(header))
      } catch (error) {
        // The draw reports it.
        if (!isError(error)) throw error
      }
    }
}
