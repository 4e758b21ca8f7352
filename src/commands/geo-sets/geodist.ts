import { distanceOf, positionOf } from '../../geometry/cells.ts'
import { fromLatin1 } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { refuseSyntax } from '../shared/refusals.ts'
import { nil } from '../shared/replies.ts'
import { readUnit } from './search.ts'

export const geodist = read({
  name: 'GEODIST',
  summary: 'How far two places are from each other, in metres or the unit given',
  usage: 'key member1 member2 [M | KM | FT | MI]',
  redis: { since: '3.2.0', group: 'geo', reply: 'bulk' },
  since: 3,
  check([, , , unit, ...more]) {
    if (more.length > 0) refuseSyntax('one unit')
    if (unit !== undefined) readUnit(unit)
  },
  run({ sortedSets }, [key, first, second, unit]) {
    const [a, b] = [sortedSets.score(key!, first!), sortedSets.score(key!, second!)]
    if (a === undefined || b === undefined) return nil
    const distance = distanceOf(positionOf(a), positionOf(b)) / (unit === undefined ? 1 : readUnit(unit))
    return { kind: 'value', value: fromLatin1(distance.toFixed(4)) }
  },
})
