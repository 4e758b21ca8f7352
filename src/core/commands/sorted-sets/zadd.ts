import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { AddRule, ScoredMembers } from '../../keyspace/types/sorted-sets.ts'
import { write } from '../command.ts'
import { readWrite, writeOnly } from '../rights.ts'
import { rejectNotANumber, rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { count, nil, valueOrNil } from '../shared/replies.ts'
import { readScore, scoreBytes } from '../shared/score.ts'

export const zadd = write({
  name: 'ZADD',
  summary: 'Sets the scores of members and returns how many are new; CH also counts changed scores',
  usage: 'key [NX | XX] [GT | LT] [CH] [INCR] score member [score member …]',
  returns: 'custom',
  rights: args => (readOptions(args).options.has('INCR') ? readWrite : writeOnly),
  events: (args, isGone) => (isGone ? 'del' : readOptions(args).options.has('INCR') ? 'zincr' : 'zadd'),
  redis: {
    since: '1.2.0',
    group: 'sorted-set',
    flags: 'denyoom fast',
    reply: args => (readOptions(args).options.has('INCR') ? 'double' : 'integer'),
  },
  // This includes the scores, which are never long.
  check: args => void parse(args),
  slices: { width: 2, startOf: args => readOptions(args).at },
  run(keyspace, args) {
    const { pairs, rule, countsChanges } = parse(args)
    const results = keyspace.sortedSets.add(args[0]!, pairs, rule, rejectNotANumber)
    if (rule.isIncrement) {
      const [result] = results
      return result!.outcome === 'rejected' ? nil : valueOrNil(scoreBytes(result!.score, keyspace.level))
    }
    const counted = countsChanges ? ['added', 'updated'] : ['added']
    return count(results.filter(({ outcome }) => counted.includes(outcome)).length)
  },
})

/** Returns the options, which precede the first score, and the index of that score. */
function readOptions(args: readonly Bytes[]) {
  const options = new Set<string>()
  let at = 1
  for (; at < args.length; at++) {
    const option = toLatin1(args[at]!).toUpperCase()
    if (!['NX', 'XX', 'GT', 'LT', 'CH', 'INCR'].includes(option)) break
    options.add(option)
  }
  return { options, at }
}

/** Throws SYNTAX, NOT_FLOAT, TOO_LARGE. */
function parse(args: readonly Bytes[]) {
  const { options, at } = readOptions(args)
  const length = (args.length - at) / 2
  if (length === 0 || !Number.isInteger(length)) rejectSyntax('expected pairs of score and member')
  if (options.has('NX') && options.has('XX'))
    rejectOptions('XX and NX options at the same time are not compatible')
  if (
    (options.has('GT') && options.has('LT')) ||
    (options.has('NX') && (options.has('GT') || options.has('LT')))
  )
    rejectOptions('GT, LT, and/or NX options at the same time are not compatible')
  if (options.has('INCR') && length > 1) rejectOptions('INCR option supports a single increment-element pair')
  const scores = new Array<number>(length)
  for (let i = 0; i < length; i++) scores[i] = readScore(args[at + 2 * i]!)
  const pairs: ScoredMembers = { length, [Symbol.iterator]: () => pairsOf(scores, args, at + 1) }
  const rule: AddRule = {
    only: options.has('NX') ? 'new' : options.has('XX') ? 'present' : null,
    move: options.has('GT') ? 'up' : options.has('LT') ? 'down' : null,
    isIncrement: options.has('INCR'),
  }
  return { pairs, rule, countsChanges: options.has('CH') }
}

function* pairsOf(
  scores: readonly number[],
  args: readonly Bytes[],
  first: number,
): Generator<[number, Bytes]> {
  for (let i = 0; i < scores.length; i++) yield [scores[i]!, args[first + 2 * i]!]
}
