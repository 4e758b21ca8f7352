import { scoreOf } from '../../geometry/cells.ts'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import { write } from '../command.ts'
import { refuseNotANumber, refuseOptions, refuseSyntax } from '../shared/refusals.ts'
import { count } from '../shared/replies.ts'
import { readPosition } from './search.ts'

export const geoadd = write({
  name: 'GEOADD',
  summary: 'Puts places into a sorted set; answers how many are new, with CH how many moved too',
  usage: 'key [NX | XX] [CH] longitude latitude member [longitude latitude member …]',
  redis: { since: '3.2.0', group: 'geo', flags: 'denyoom', reply: 'integer' },
  since: 3,
  check: args => void parse(args),
  run(keyspace, args) {
    const { pairs, only, countsChanges } = parse(args)
    const rule = { only, move: null, isIncrement: false }
    const added = keyspace.sortedSets.add(args[0]!, pairs, rule, refuseNotANumber)
    const isCounted = (outcome: string) => outcome === 'added' || (countsChanges && outcome === 'updated')
    return count(added.filter(({ outcome }) => isCounted(outcome)).length)
  },
})

/** Throws SYNTAX, NOT_FLOAT. */
function parse([, ...args]: readonly Bytes[]) {
  const options = new Set<string>()
  let at = 0
  for (; at < args.length; at++) {
    const option = toLatin1(args[at]!).toUpperCase()
    if (!['NX', 'XX', 'CH'].includes(option)) break
    options.add(option)
  }
  const places = args.slice(at)
  if (places.length === 0 || places.length % 3 !== 0)
    refuseSyntax('longitude, latitude and member come together')
  if (options.has('NX') && options.has('XX')) refuseOptions('syntax error')
  const pairs: [score: number, member: Bytes][] = []
  for (let i = 0; i < places.length; i += 3)
    pairs.push([scoreOf(readPosition(places[i]!, places[i + 1]!)), places[i + 2]!])
  const only = options.has('NX') ? ('new' as const) : options.has('XX') ? ('present' as const) : null
  return { pairs, only, countsChanges: options.has('CH') }
}
