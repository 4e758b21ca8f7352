/**
 * Redis's numbered databases. Database 0 is spread over all shards by slot (slot.ts). Each of the others lives in one
 * shard, so any command on its keys is a single entry.
 */
export const databaseCount = 16

/** 1 to 15. */
export const singleShardDatabases: readonly number[] = Array.from(
  { length: databaseCount - 1 },
  (_, i) => i + 1,
)

export function isDatabase(number: number): boolean {
  return Number.isInteger(number) && number >= 0 && number < databaseCount
}

/** Returns the shard of a database other than 0. Stored data depends on this mapping, so it must never change. */
export function shardOfDatabase(database: number, shardCount: number): number {
  return database % shardCount
}

/** True for the commands on geo objects, partitioned streams and consumer groups, which belong to no database. */
export function isOutsideDatabases(command: string): boolean {
  return /^(?:GEO|GROUP|STREAM)\./.test(command)
}
