import { databaseCount, isDatabase } from '../../api/databases.ts'
import { RoundhouseError } from '../../errors.ts'
import type { Command } from '../command.ts'

/** Geo objects, partitioned streams and consumer groups belong to the cluster, and FLUSHALL covers every database. */
const outsideDatabases = /^(?:GEO|GROUP|STREAM|DATABASE)\.|^FLUSHALL$/

/** Whether the command works on the keys of one database. Any other command ignores the database of its call. */
export function usesDatabase({ name, keys }: Command): boolean {
  return keys !== 'none' && keys !== 'catalogue' && !outsideDatabases.test(name)
}

/** Throws INVALID_ARGUMENT. */
export function checkDatabase(database: number): void {
  if (!isDatabase(database))
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: `database ${database}`,
      accepted: `0 to ${databaseCount - 1}`,
    })
}
