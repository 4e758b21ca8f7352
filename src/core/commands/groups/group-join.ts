import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, quote } from '../../../base/lib/bytes.ts'
import { strategies } from '../../keyspace/groups/assignment.ts'
import type { Joining } from '../../keyspace/groups/groups.ts'
import { limits } from '../../keyspace/limits.ts'
import { write } from '../command.ts'
import { groupStreams } from '../rights.ts'
import {
  checkGroup,
  checkMember,
  isWord,
  membershipReply,
  parseNumber,
  parseStream,
} from '../shared/groups.ts'

const usage = 'group member timeoutMs range|sticky stream partitions [stream partitions …]'

/** A member that joins again starts over: earlier requests under its name belong to an old generation. */
export const groupJoin = write({
  name: 'GROUP.JOIN',
  summary: 'Adds a member to a consumer group and returns its generation and partitions',
  usage,
  rights: args => groupStreams(args, 4, 2),
  arity: { min: 6, max: 4 + 2 * limits.groupStreamsMax },
  frees: 'later',
  check: args => void parse(args),
  run: (keyspace, args) => membershipReply(keyspace.groups.join(args[0]!, parse(args))),
})

/** Throws WRONG_ARITY, EMPTY_KEY, TOO_LARGE, INVALID_ARGUMENT. */
function parse(args: readonly Bytes[]): Joining {
  checkGroup(groupJoin, args[0]!)
  const [, member, timeout, strategyText] = args
  checkMember(groupJoin, member!)
  const timeoutMs = parseNumber('timeout in ms', timeout!, limits.groupTimeoutMsMin, limits.groupTimeoutMsMax)
  const strategy = strategies.find(name => isWord(strategyText, name.toUpperCase()))
  if (strategy === undefined) throw invalid(`assignment ${quote(strategyText!)}`, strategies.join(', '))
  if (args.length % 2 !== 0)
    throw new RoundhouseError('WRONG_ARITY', { command: 'GROUP.JOIN', usage: `GROUP.JOIN ${usage}` })
  const reads = new Map<number, number>()
  for (let i = 4; i < args.length; i += 2) {
    const stream = parseStream(args[i]!)
    if (reads.has(stream)) throw invalid(`second number of partitions of stream ${stream}`, 'one per stream')
    reads.set(stream, parseNumber('number of partitions', args[i + 1]!, 1, limits.groupPartitionsMax))
  }
  return {
    member: member!,
    timeoutMs,
    strategy,
    reads: [...reads].sort(([a], [b]) => a - b).map(([stream, partitions]) => ({ stream, partitions })),
  }
}
