import type { Bytes } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { findPlaces, parseSearch, placesReply, placesValue } from './search.ts'

export const geosearch = read({
  name: 'GEOSEARCH',
  summary: 'Places within a circle or a box around a position or a member',
  usage:
    'key FROMMEMBER member | FROMLONLAT longitude latitude BYRADIUS radius M | KM | FT | MI | BYBOX width height M | KM | FT | MI [ASC | DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]',
  arity: { min: 6, max: Number.POSITIVE_INFINITY },
  redis: {
    since: '6.2.0',
    group: 'geo',
    reply: 'array',
    value: (reply, args) => placesValue(reply, parse(args)),
  },
  since: 3,
  check: args => void parse(args),
  run(keyspace, args) {
    const search = parse(args)
    return placesReply(findPlaces(keyspace, args[0]!, search), search)
  },
})

const parse = (args: readonly Bytes[]) =>
  parseSearch(args.slice(1), { command: 'GEOSEARCH', begins: 'options', stores: 'none' })
