import type { Bytes } from '../../lib/bytes.ts'
import { write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { findPlaces, parseSearch, storePlaces } from './search.ts'

export const geosearchstore = write({
  name: 'GEOSEARCHSTORE',
  summary:
    'Makes a sorted set of the places that GEOSEARCH finds in another of the same slot; answers how many',
  usage:
    'destination source FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius M | KM | FT | MI | BYBOX width height M | KM | FT | MI [ASC | DESC] [COUNT count [ANY]] [STOREDIST]',
  arity: { min: 7, max: Number.POSITIVE_INFINITY },
  keys: 'pair',
  redis: { since: '6.2.0', group: 'geo', flags: 'denyoom', reply: 'integer' },
  since: 3,
  across: 'stored',
  check: args => void parse(args),
  run(keyspace, args) {
    const search = parse(args)
    return count(storePlaces(keyspace, args[0]!, findPlaces(keyspace, args[1]!, search), search))
  },
})

const parse = (args: readonly Bytes[]) =>
  parseSearch(args.slice(2), { command: 'GEOSEARCHSTORE', begins: 'options', stores: 'flag' })
