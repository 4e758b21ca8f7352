/** The calls on the numbered databases and their size limits. */
import {
  type DatabaseLimit,
  databaseCount,
  evictionPolicies,
  parseEviction,
  parseMaxSize,
} from '../../base/api/databases.ts'
import { invalid } from '../../base/errors.ts'
import type { ChangeDatabaseRequest } from '../../base/gen/roundhouse/v1/admin.ts'
import { formatSize } from '../../base/lib/units.ts'
import { checkDatabase } from '../../core/commands/shared/databases.ts'
import { adminChange } from '../auth/operation.ts'
import type { AdminCalls } from './call.ts'
import { integer, type Parameter, text } from './parameters.ts'

const maxSize: Parameter<bigint> = {
  name: 'max_size',
  description: 'The limit, such as 10GiB, or none',
  accepted: 'a size, such as 10GiB, or none',
  read([given]) {
    const bytes = parseMaxSize(given!)
    return bytes === undefined ? undefined : BigInt(bytes)
  },
}

export const databaseCalls = {
  listDatabases: {
    need: 'status',
    audit: null,
    routes: [
      {
        method: 'GET',
        path: '/databases',
        summary: 'Returns the keys, size, limit and evictions of each database in use',
      },
    ],
    run: async ({ limitsOnly }, { databases }) => ({
      databases: (await databases.list(limitsOnly)).map(each => ({
        ...limitMessage(each),
        keys: BigInt(each.keys),
        bytes: BigInt(each.bytes),
        estimated: each.isEstimate,
        evictedKeys: BigInt(each.evictedKeys),
      })),
    }),
  },
  changeDatabase: {
    need: 'admin',
    audit: request => `change database ${request.database}: ${changeText(request)}`,
    event: request => adminChange(`database ${request.database} was changed: ${changeText(request)}`),
    routes: [
      {
        method: 'POST',
        path: '/databases/:database',
        summary: 'Changes the size limit or the eviction policy of a database',
        parameters: {
          database: integer(0, databaseCount - 1)('database'),
          maxBytes: maxSize,
          eviction: text('eviction', evictionPolicies.join(', ')),
        },
      },
    ],
    async run({ database, maxBytes: size, eviction: policy }, { databases }, { session }) {
      if (database === undefined || (size === undefined && policy === undefined))
        throw invalid('change of a database', 'its number, and a size limit or an eviction policy')
      checkDatabase(database)
      const eviction = parseEviction(policy ?? '')
      if (policy !== undefined && eviction === undefined)
        throw invalid(`eviction policy '${policy}'`, evictionPolicies.join(', '))
      const maxBytes = size === undefined ? undefined : Number(size)
      if (!Number.isSafeInteger(maxBytes ?? 0)) throw invalid(`size limit ${size}`, 'less than 8 PiB')
      const limit = await databases.change({ database, maxBytes, eviction }, session)
      const warning = await databases.checkFit(limit)
      return { ...limitMessage(limit), ...(warning !== undefined && { warning }) }
    },
  },
} satisfies Partial<AdminCalls>

const limitMessage = ({ database, maxBytes, eviction }: DatabaseLimit) => ({
  database,
  maxBytes: BigInt(maxBytes),
  eviction,
})

function changeText({ maxBytes, eviction }: ChangeDatabaseRequest): string {
  const size =
    maxBytes === undefined ? [] : [`max size ${maxBytes === 0n ? 'none' : formatSize(Number(maxBytes))}`]
  return [...size, ...(eviction === undefined ? [] : [`eviction ${eviction}`])].join(', ')
}
