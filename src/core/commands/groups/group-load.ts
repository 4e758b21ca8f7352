import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import { write } from '../command.ts'
import { groupStreams } from '../rights.ts'
import { checkGroup, parseOffset, parseOffsets } from '../shared/groups.ts'
import { done } from '../shared/replies.ts'

export const groupLoad = write({
  name: 'GROUP.LOAD',
  summary: 'Restores the offsets of a consumer group, with their metadata, in partitions that have none',
  usage: 'group stream partition offset metadata epoch [stream partition offset metadata epoch …]',
  rights: args => groupStreams(args, 1, 5),
  mayBeAtomic: false,
  check([group, ...args]) {
    checkGroup(groupLoad, group!)
    offsetsOf(args)
  },
  run(keyspace, [group, ...args]) {
    keyspace.groups.load(group!, offsetsOf(args))
    return done
  },
})

/** Throws WRONG_ARITY, TOO_LARGE, INVALID_ARGUMENT. */
function offsetsOf(args: readonly Bytes[]) {
  const { name: command, usage } = groupLoad
  if (args.length % 5 !== 0) throw new RoundhouseError('WRONG_ARITY', { command, usage })
  const numbers = args.filter((_, i) => i % 5 < 3)
  return parseOffsets(groupLoad, numbers, parseOffset).map((each, i) => {
    const metadata = toUtf8(args[5 * i + 3]!)
    const leaderEpoch = epochOf(toUtf8(args[5 * i + 4]!))
    const max = limits.offsetMetadataBytesMax
    if (metadata.length <= max) return { ...each, metadata, leaderEpoch }
    throw new RoundhouseError('TOO_LARGE', { what: 'metadata of an offset', bytes: metadata.length, max })
  })
}

function epochOf(text: string): number | undefined {
  if (text === '-1') return undefined
  if (/^\d{1,10}$/.test(text) && Number(text) < 2 ** 31) return Number(text)
  throw invalid('leader epoch', '0 to 2147483647, or -1 for none')
}
