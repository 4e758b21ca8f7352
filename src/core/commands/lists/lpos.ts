import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { ListSearch } from '../../keyspace/types/lists.ts'
import { read } from '../command.ts'
import { rejectOptions, rejectSyntax } from '../shared/errors.ts'
import { int64Min, integerBytes, parseAmount, parseInt64 } from '../shared/integer.ts'
import { parseIndex } from '../shared/lists.ts'
import { count, nil } from '../shared/replies.ts'

export const lpos = read({
  name: 'LPOS',
  summary: 'Returns the index of an element; COUNT returns that many indexes, or all if it is 0',
  usage: 'key element [RANK rank] [COUNT count] [MAXLEN length]',
  returns: { default: 'maybeInteger', COUNT: 'integers' },
  redis: { since: '6.0.6', group: 'list', reply: args => (parse(args).isList ? 'integers' : 'integer') },
  work: 'unbounded',
  check: args => void parse(args),
  run(keyspace, args) {
    const { search, isList } = parse(args)
    const found = keyspace.lists.positions(args[0]!, args[1]!, search)
    if (!isList) return found[0] === undefined ? nil : count(found[0])
    return { kind: 'list', items: found.map(index => ({ value: integerBytes(index) })) }
  },
})

/** Throws SYNTAX, NOT_INTEGER. */
function parse(args: readonly Bytes[]): { readonly search: ListSearch; readonly isList: boolean } {
  let rank = 1
  let countMax: number | null = null
  let visitedMax = 0
  for (let i = 2; i < args.length; i += 2) {
    const option = toLatin1(args[i]!).toUpperCase()
    const value = args[i + 1]
    if (value === undefined) rejectSyntax('expected RANK, COUNT or MAXLEN, each with a number')
    if (option === 'RANK') {
      if (parseAmount(value) === int64Min) rejectOptions(outOfRange)
      rank = parseIndex(value)
      if (rank === 0) rejectOptions(rankZero)
    } else if (option === 'COUNT') countMax = parseBound(value, "COUNT can't be negative")
    else if (option === 'MAXLEN') visitedMax = parseBound(value, "MAXLEN can't be negative")
    else rejectSyntax('expected RANK, COUNT or MAXLEN, each with a number')
  }
  const search: ListSearch = {
    step: rank > 0 ? 1 : -1,
    skip: Math.abs(rank) - 1,
    countMax: countMax ?? 1,
    visitedMax,
  }
  return { search, isList: countMax !== null }
}

const outOfRange = `value is out of range, value must between ${-(2n ** 63n - 1n)} and ${2n ** 63n - 1n}`
const rankZero =
  "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list"

function parseBound(text: Bytes, words: string): number {
  return (parseInt64(text) ?? -1n) < 0n ? rejectOptions(words) : parseIndex(text)
}
