/** The size limits of the databases. commands/eviction/eviction.ts explains how a change reaches the shards. */
import {
  type DatabaseLimit,
  type EvictionPolicy,
  evictionPolicies,
  isDatabase,
  noLimit,
} from '../../base/api/databases.ts'
import type { Command } from '../commands/command.ts'
import { define, id, json, loadCluster, optional, storeCluster } from './rows.ts'

/** An absent field keeps its value. */
export interface DatabaseChange {
  readonly database: number
  readonly maxBytes?: number | undefined
  readonly eviction?: EvictionPolicy | undefined
}

export const changeDatabase: Command = define<DatabaseChange>(
  'META.DATABASE',
  {
    database: value => isDatabase(value as number),
    maxBytes: optional(id),
    eviction: optional(value => evictionPolicies.includes(value as EvictionPolicy)),
  },
  (keyspace, { database, maxBytes, eviction }) => {
    const { databases = [], ...cluster } = loadCluster(keyspace)
    const old = databases.find(each => each.database === database) ?? noLimit(database)
    const limit: DatabaseLimit = {
      database,
      maxBytes: maxBytes ?? old.maxBytes,
      eviction: eviction ?? old.eviction,
      // The time is above the revisions that a forced meta shard has lost, and that the other shards still have.
      revision: Math.max(old.revision + 1, keyspace.nowMs),
    }
    const all = [...databases.filter(each => each !== old), limit].sort((a, b) => a.database - b.database)
    storeCluster(keyspace, { ...cluster, databases: all })
    return json(limit)
  },
)
