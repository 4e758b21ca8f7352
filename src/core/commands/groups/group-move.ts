import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { groupLock } from '../../keyspace/groups/group-lock.ts'
import { write } from '../command.ts'
import { groupStreams } from '../rights.ts'
import {
  checkGroup,
  checkMember,
  isWord,
  parseGeneration,
  parseOffset,
  parseOffsets,
} from '../shared/groups.ts'

/**
 * A conditional commit of offsets. A consumer passes the first offset that it has processed as the limit. The command then fails if one of
 * those records has been committed before, so a transaction that contains it applies their results only once. With ANY as the limit, the
 * owner of a partition can move its offset back.
 */
export const groupMove = write({
  name: 'GROUP.MOVE',
  summary:
    'Commits offsets for partitions that a member owns, also in a transaction; fails if an offset that is already committed is above its limit',
  usage: 'group member generation stream partition limit|ANY offset [stream partition limit|ANY offset …]',
  rights: args => groupStreams(args, 3, 4),
  frees: 'later',
  lockOf: ([group]) => groupLock(toLatin1(group!)),
  check([group, member, generation, ...args]) {
    checkGroup(groupMove, group!)
    checkMember(groupMove, member!)
    parseGeneration(generation!)
    movesOf(args)
  },
  run: (keyspace, [group, member, generation, ...args]) => ({
    kind: 'success',
    success: keyspace.groups.move(group!, member!, parseGeneration(generation!), movesOf(args)),
  }),
})

/** Throws WRONG_ARITY, INVALID_ARGUMENT. */
function movesOf(args: readonly Bytes[]) {
  const { name: command, usage } = groupMove
  if (args.length % 4 !== 0)
    throw new RoundhouseError('WRONG_ARITY', { command, usage: `${command} ${usage}` })
  const triples = args.filter((_, i) => i % 4 !== 2)
  return parseOffsets(groupMove, triples, parseOffset).map((each, i) => {
    const limit = args[4 * i + 2]!
    return { ...each, limit: isWord(limit, 'ANY') ? Number.POSITIVE_INFINITY : parseOffset(limit) }
  })
}
