/** Mutations of the size limits of databases. */
import type { Mutation } from './mutations.ts'

export const evictionMutations: readonly Mutation[] = [
  {
    name: 'evict-from-wrong-database',
    reason: 'An eviction deletes the keys of the same names in a database without a limit.',
    file: 'src/core/commands/eviction/eviction.ts',
    find: 'const { rows, keys } = keyspace',
    replace: 'const { rows } = keyspace, { keys } = keyspace.inDatabase(keyspace.database ^ 2)',
  },
  {
    name: 'evict-after-turned-off',
    reason: 'A change of the limit is acknowledged while leaders still evict under the previous one.',
    file: 'src/cluster/node/eviction/databases.ts',
    find: '.limitRevision >= revision',
    replace: '.limitRevision >= 0',
  },
]
