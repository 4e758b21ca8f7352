import { positionOf, scoreOf, world } from '../../geometry/cells.ts'
import { fromLatin1 } from '../../lib/bytes.ts'
import { type ListItem, read } from '../command.ts'

const letters = '0123456789bcdefghjkmnpqrstuvwxyz'
/** As geohash.org has it: to the poles. */
const wholeEarth = { ...world, south: -90, north: 90 }

export const geohash = read({
  name: 'GEOHASH',
  summary: 'Places as geohash.org writes them, 11 letters each; nothing for one that is missing',
  usage: 'key [member …]',
  redis: { since: '3.2.0', group: 'geo', reply: 'array' },
  since: 3,
  run({ sortedSets }, [key, ...members]) {
    sortedSets.count(key!)
    const items = members.map((member): ListItem => {
      const score = sortedSets.score(key!, member)
      return score === undefined ? {} : { value: fromLatin1(hashOf(score)) }
    })
    return { kind: 'list', items }
  },
})

/** Five bits a letter; of 52 bits none are left for the last. */
function hashOf(score: number): string {
  const bits = scoreOf(positionOf(score), wholeEarth)
  const word = Array.from({ length: 10 }, (_, i) => letters[Math.floor(bits / 2 ** (47 - 5 * i)) % 32])
  return `${word.join('')}0`
}
