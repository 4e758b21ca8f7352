import type { Bytes } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { ShardPiece, TransactionState } from './attempt.ts'
import { Rejected, type Steps } from './steps.ts'
import { usableReplica } from './trial/local-shard.ts'
import { argumentsOf, extendDeadline, widthOf } from './width.ts'

/**
 * Reads several shards at one instant without locks or entries, and returns each piece's encoded replies. Returns null if
 * the keys keep changing. Throws Rejected, CONFLICT, or the error of a shard that is unavailable.
 *
 * Each round gives every leader a revision that was committed before the round started. The leader waits for exclusive
 * locks, reads, and reports whether a key has changed since that revision. If none has, every reply was also valid at
 * the start of the round. The first round uses the revisions that this node has seen, so it is usually the only one.
 *
 * A caller that holds locks must not wait for others, so it passes false for `mayWait`.
 */
export async function readSnapshot(
  steps: Steps,
  state: TransactionState,
  pieces: readonly ShardPiece[],
  mayWait = true,
): Promise<Map<number, Bytes> | null> {
  const since = pieces.map(({ shard }) => {
    const replica = usableReplica(steps, shard)
    const local = { sinceRevision: replica?.revision ?? 0, sinceMs: replica?.logClockMs ?? 0 }
    const read = state.leaderStates?.get(shard)
    return read !== undefined && read.sinceRevision > local.sinceRevision ? read : local
  })
  const width = widthOf(steps.options, pieces.length, argumentsOf(pieces))
  const isLarge = width !== Number.POSITIVE_INFINITY
  const rounds = since.some(({ sinceRevision }) => sinceRevision === 0) ? 3 : 2
  for (let round = 0; round < rounds; round++) {
    const replies = new Map<number, Bytes>()
    let isConsistent = true
    const read = async ({ shard, piece }: ShardPiece, i: number) => {
      if (isLarge) await steps.pause()
      const { response, revision } = await steps.read(shard, { mayWait, piece, ...since[i]! }, state)
      if (response instanceof Error) throw new Rejected(response)
      const [, logClockMs = 0, changed] = response.numbers
      since[i] = { sinceRevision: revision, sinceMs: logClockMs }
      state.revisions.set(shard, revision)
      replies.set(shard, response.bytes)
      if (isLarge) extendDeadline(state)
      if (changed === 1) isConsistent = false
    }
    await (isLarge
      ? inParallel([...pieces.keys()], width, i => read(pieces[i]!, i))
      : Promise.all(pieces.map(read)))
    if (isConsistent || pieces.length === 1) return replies
  }
  return null
}
