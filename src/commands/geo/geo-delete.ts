import { toLatin1 } from '../../lib/bytes.ts'
import { write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { sumCounts } from '../shared/scatter.ts'
import { checkNamespace } from './arguments.ts'

export const geoDelete = write({
  name: 'GEO.DELETE',
  summary: 'Forgets things; answers how many there were',
  usage: 'namespace id [id …]',
  keys: 'behind-first',
  since: 3,
  frees: true,
  gather: sumCounts,
  check: ([namespace]) => checkNamespace(namespace!),
  run(keyspace, [namespace, ...ids]) {
    let deleted = 0
    for (const id of ids) if (keyspace.places.delete(toLatin1(namespace!), toLatin1(id))) deleted++
    return count(deleted)
  },
})
