import { noLimit } from '../../base/api/databases.ts'
import type { DatabaseUsage } from '../../cluster/node/eviction/ports.ts'
import type { RespClient } from './client.ts'

/** Redis has one limit per server. INFO and CONFIG report that of the connection's database in its place. */
export function selectedDatabase({ dispatcher, database }: RespClient): DatabaseUsage {
  const known = dispatcher.options.node.databases.status().find(each => each.database === database)
  return known ?? { ...noLimit(database), keys: 0, bytes: 0, evictedKeys: 0 }
}
