import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { byDistance } from '../../keyspace/geo/objects.ts'
import { type ListItem, read } from '../command.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { checkNamespace, positionText, readMeters, readObjectsMax, readPosition } from './arguments.ts'

const countDefault = 10

export const geoNearest = read({
  name: 'GEO.NEAREST',
  summary:
    'Returns the geo objects nearest to a position, each with its latitude, longitude and distance in meters',
  usage: 'namespace latitude longitude [COUNT count] [WITHIN meters]',
  arity: { min: 3, max: 7 },
  keys: 'every-shard',
  check: args => void parse(args),
  gather(parts, args) {
    const found = parts.flatMap(({ reply }) => {
      assert(reply.kind === 'list', 'things come in a list')
      return reply.items
    })
    const order = found.map(item => ({ item, id: toLatin1(item.key!), meters: metersIn(item) }))
    order.sort(byDistance)
    return { kind: 'list', items: order.slice(0, parse(args).count).map(({ item }) => item) }
  },
  run(keyspace, args) {
    const { count, meters, position } = parse(args)
    const objects = keyspace.geoObjects.nearest(toLatin1(args[0]!), position, count, meters)
    const items = objects.map(({ id, position, meters }) => ({
      key: fromLatin1(id),
      value: fromLatin1(`${positionText(position)} ${meters}`),
    }))
    return { kind: 'list', items }
  },
})

function metersIn({ value }: ListItem): number {
  const text = toLatin1(value!)
  return Number(text.slice(text.lastIndexOf(' ') + 1))
}

/** Throws SYNTAX, INVALID_ARGUMENT. */
function parse([namespace, latitude, longitude, ...options]: readonly Bytes[]) {
  checkNamespace(namespace!)
  const position = readPosition(latitude!, longitude!)
  let count = countDefault
  let meters = Number.POSITIVE_INFINITY
  for (let at = 0; at < options.length; at += 2) {
    const name = toLatin1(options[at]!).toUpperCase()
    const value = options[at + 1]
    if (value !== undefined && name === 'COUNT') count = readObjectsMax(value)
    else if (value !== undefined && name === 'WITHIN') meters = readMeters(value)
    else rejectSyntax('the options are COUNT count and WITHIN meters')
  }
  return { position, count, meters }
}
