import { positionOf } from '../../geometry/cells.ts'
import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { type ListItem, read } from '../command.ts'
import { degreesText, positionValue } from './search.ts'

export const geopos = read({
  name: 'GEOPOS',
  summary: 'Longitude and latitude of places; nothing for one that is missing',
  usage: 'key [member …]',
  redis: {
    since: '3.2.0',
    group: 'geo',
    reply: 'array',
    value(reply) {
      if (reply.kind !== 'list') return null
      const items = reply.items.map(({ value }) =>
        value === undefined ? ({ kind: 'null-array' } as const) : positionValue(toLatin1(value).split(' ')),
      )
      return { kind: 'array', items }
    },
  },
  since: 3,
  run({ sortedSets }, [key, ...members]) {
    sortedSets.count(key!)
    const items = members.map((member): ListItem => {
      const score = sortedSets.score(key!, member)
      if (score === undefined) return {}
      const { longitude, latitude } = positionOf(score)
      return { value: fromLatin1(`${degreesText(longitude)} ${degreesText(latitude)}`) }
    })
    return { kind: 'list', items }
  },
})
