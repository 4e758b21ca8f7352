import type { Bytes } from '../../../base/lib/bytes.ts'
import { write } from '../command.ts'
import { groupStreams } from '../rights.ts'
import { checkGroup, isWord, parseOffset, parseOffsets } from '../shared/groups.ts'
import { done } from '../shared/replies.ts'

/**
 * Fails while members own the partitions. FORCE removes those members first, and they must join again. UNCHECKED is for the node
 * that receives the call, which otherwise checks the range of each offset (cluster/node/groups/checked-reset.ts).
 */
export const groupReset = write({
  name: 'GROUP.RESET',
  summary:
    'Moves the committed offsets of a consumer group within their partitions, or with UNCHECKED anywhere; NONE deletes an offset',
  usage: 'group [FORCE] [UNCHECKED] stream partition offset|NONE [stream partition offset|NONE …]',
  rights: args => groupStreams(args, wordsOf(args).offsetsAt, 3),
  destroys: true,
  frees: 'later',
  check: args => void parseGroupReset(args),
  run(keyspace, args) {
    const { offsets, isForced } = parseGroupReset(args)
    keyspace.groups.reset(args[0]!, offsets, isForced)
    return done
  },
})

function wordsOf(args: readonly Bytes[]) {
  const isForced = isWord(args[1], 'FORCE')
  const uncheckedAt = isForced ? 2 : 1
  const isUnchecked = isWord(args[uncheckedAt], 'UNCHECKED')
  return { isForced, isUnchecked, offsetsAt: uncheckedAt + Number(isUnchecked) }
}

/** Throws WRONG_ARITY, EMPTY_KEY, TOO_LARGE, INVALID_ARGUMENT. */
export function parseGroupReset(args: readonly Bytes[]) {
  checkGroup(groupReset, args[0]!)
  const { isForced, isUnchecked, offsetsAt } = wordsOf(args)
  const offsets = parseOffsets(groupReset, args.slice(offsetsAt), text =>
    isWord(text, 'NONE') ? null : parseOffset(text),
  )
  return { offsets, isForced, isUnchecked }
}
