import { shardOfDatabase, singleShardDatabases } from '../../../base/api/databases.ts'
import { assert } from '../../../base/lib/assert.ts'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { type Reply, read } from '../command.ts'
import { integerBytes } from '../shared/integer.ts'

/** A database that was written and emptied again is listed with 0 keys. */
export const databaseSizes = read({
  name: 'DATABASE.SIZES',
  summary: 'Returns the number of keys in each database other than 0 that was ever written',
  usage: '',
  keys: 'shard-by-shard',
  rights: { kind: 'names', of: 'database' },
  mayBeAtomic: false,
  plan(_args, sharding) {
    const shards = new Set(singleShardDatabases.map(database => shardOfDatabase(database, sharding)))
    return {
      request: [...shards].map(shard => ({ shard, args: [] })),
      next: replies => replyOf(replies.flatMap(reply => [...sizesIn(reply)]).sort(([a], [b]) => a - b)),
    }
  },
  run: keyspace =>
    replyOf(
      keyspace
        .everyDatabase()
        .slice(1)
        .map(({ database, keyCount }) => [database, keyCount]),
    ),
})

function replyOf(sizes: readonly (readonly [database: number, keys: number])[]): Reply {
  const items = sizes.map(([database, keys]) => ({ key: integerBytes(database), value: integerBytes(keys) }))
  return { kind: 'list', items }
}

/** Returns the key counts in a reply of DATABASE.SIZES, by database. */
export function sizesIn(reply: Reply): Map<number, number> {
  assert(reply.kind === 'list', `a ${reply.kind} for DATABASE.SIZES`)
  return new Map(reply.items.map(({ key, value }) => [Number(toLatin1(key!)), Number(toLatin1(value!))]))
}
