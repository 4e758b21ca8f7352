import { toLatin1 } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { count } from '../shared/replies.ts'
import { sumCounts } from '../shared/scatter.ts'
import { checkNamespace } from './arguments.ts'

export const geoCount = read({
  name: 'GEO.COUNT',
  summary: 'Number of things in a namespace',
  usage: 'namespace',
  keys: 'every-shard',
  since: 3,
  gather: sumCounts,
  check: ([namespace]) => checkNamespace(namespace!),
  run: (keyspace, [namespace]) => count(keyspace.places.count(toLatin1(namespace!))),
})
