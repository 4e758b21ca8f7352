import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { nil } from '../shared/replies.ts'
import { checkNamespace, positionText } from './arguments.ts'

export const geoGet = read({
  name: 'GEO.GET',
  summary: 'Latitude and longitude of a thing, with a space between them',
  usage: 'namespace id',
  keys: 'second',
  since: 3,
  check: ([namespace]) => checkNamespace(namespace!),
  run(keyspace, [namespace, id]) {
    const thing = keyspace.places.get(toLatin1(namespace!), toLatin1(id!))
    return thing === undefined ? nil : { kind: 'value', value: fromLatin1(positionText(thing.position)) }
  },
})
