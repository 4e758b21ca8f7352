import { featureLevels } from '../../../base/feature-levels.ts'
import { listRows } from '../../keyspace/list.ts'
import { read } from '../command.ts'
import { planList, shardReply } from './list-plan.ts'
import { readListQuery } from './list-query.ts'

export const keyList = read({
  name: 'KEY.LIST',
  summary:
    'Returns a page of keys in byte order, with their types, values, revisions and expiries; a cursor other than 0 continues the list',
  usage: '[PREFIX prefix] [FROM key] [TO key] [REV] [NOVALUES] [LIMIT count] [BYTES count] [CURSOR cursor]',
  rights: { kind: 'names', of: 'key' },
  keys: 'shard-by-shard',
  since: featureLevels.keyLists,
  mayBeAtomic: false,
  check: args => void readListQuery(args),
  plan: (args, { shardCount }, random) => planList(args, shardCount, random),
  /** Returns one shard's keys, which the plan merges. */
  run: ({ keys }, args) => shardReply(listRows(keys, readListQuery(args)), keys.revision),
})
