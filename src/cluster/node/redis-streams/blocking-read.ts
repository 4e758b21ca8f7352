/**
 * XREAD and XREADGROUP with BLOCK. Such a call is a plain read, followed by a wait in the queues of the blocking pops
 * (pubsub/waiting-pops.ts) if that found nothing. Each attempt is an ordinary call with the caller's rights, so the wait
 * holds no state in any shard and continues across a change of leader.
 */
import { waitMsMax } from '../../../base/api/pubsub/blocking-pops.ts'
import { withoutBlock } from '../../../base/api/redis-streams/read-arguments.ts'
import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { parseRead } from '../../../core/commands/redis-streams/xread.ts'
import { idText, minId } from '../../../core/keyspace/redis-streams/ids.ts'
import type { WaitingPop } from '../pubsub/ports.ts'
import { tailCall, tailIn } from './tail.ts'

export type StartedRead<Result> =
  | { readonly kind: 'done'; readonly result: Result }
  | { readonly kind: 'waiting'; readonly pop: WaitingPop<Result>; readonly waitMs: number }

/** Makes the first attempt. `run` executes one call for the caller. */
export async function startRead<Result extends { readonly reply: Reply }>(
  name: string,
  args: readonly Bytes[],
  run: (command: string, args: readonly Bytes[]) => Promise<Result>,
): Promise<StartedRead<Result>> {
  const { split, positions, group, count, waitMs } = parseRead(args, name === 'XREADGROUP')
  const { keys } = split
  const tailOf = async (key: Bytes) => tailIn((await run(...tailCall(key, null))).reply)
  // `$` is resolved once, so that the entries added between two attempts are not skipped.
  const after =
    group === null
      ? await Promise.all(keys.map(async (key, i) => positions[i] ?? (await tailOf(key))?.lastId ?? minId))
      : null
  const ids = split.ids.map((id, i) =>
    after !== null && positions[i] === null ? fromLatin1(idText(after[i]!)) : id,
  )
  const plainArgs = withoutBlock(split, ids)
  const attempt = async () => {
    const result = await run(name, plainArgs)
    return result.reply.kind === 'nil' ? null : result
  }
  const first = after !== null && positions.every(id => id === null) ? null : await attempt()
  if (first !== null) return { kind: 'done', result: first }

  const isStream = (key: Bytes) =>
    tailOf(key).then(
      tail => tail !== null,
      error => !hasCode(error, 'WRONG_TYPE'),
    )
  const pop = () =>
    attempt().catch(async (error: unknown) => {
      const isLost = group !== null && hasCode(error, 'WRONG_TYPE', 'NO_STREAM_KEY_GROUP')
      if (isLost && (await Promise.all(keys.map(isStream))).includes(false))
        throw new RoundhouseError('STREAM_KEY_DELETED', {})
      throw error
    })
  const reader = group === null ? { group, after: after! } : { group, count }
  return {
    kind: 'waiting',
    pop: { type: 'stream', keys, reader, pop },
    waitMs: Math.min(waitMs, waitMsMax),
  }
}
