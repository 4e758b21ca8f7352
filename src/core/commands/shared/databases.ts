import { databaseCount, isDatabase } from '../../../base/api/databases.ts'
import { invalid } from '../../../base/errors.ts'
import type { Command } from '../command.ts'

const coverEveryDatabase: readonly string[] = ['FLUSHALL', 'DATABASE.SIZES', 'SCRIPT', 'SHARD.CHECK']

/** Whether the command works on the keys of one database. Any other command ignores the database of its call. */
export function usesDatabase({ name, dataKind, keys }: Command): boolean {
  return keys !== 'none' && keys !== 'catalogue' && dataKind === 'key' && !coverEveryDatabase.includes(name)
}

/** Throws INVALID_ARGUMENT. */
export function checkDatabase(database: number): void {
  if (!isDatabase(database)) throw invalid(`database ${database}`, `0 to ${databaseCount - 1}`)
}
