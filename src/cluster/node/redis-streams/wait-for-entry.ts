import { invalid } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { parseId } from '../../../core/keyspace/redis-streams/ids.ts'
import { execute, plainCall } from '../ports.ts'
import { type ElementWait, firstReady } from '../pubsub/commands.ts'
import type { Service } from '../service.ts'
import { readersToWake, type StreamReader, tailCall, tailIn } from './tail.ts'

export interface EntryWait extends Omit<ElementWait, 'type'> {
  /** For XREAD, the ID to read after in each key. */
  readonly afterIds: readonly string[]
  /** For XREADGROUP, the group and the most entries that the caller will read, or 0 for all. */
  readonly group: Bytes | undefined
  readonly count: number
}

/** Waits in turn with the blocked readers, and returns the first key that the caller should now read. It changes nothing. */
export function waitForEntry(
  service: Pick<Service, 'submit' | 'pops'>,
  wait: EntryWait,
): Promise<Bytes | null> {
  const { keys, database, waitMs, timeoutMs, signal, origin } = wait
  const reader = readerOf(wait)
  const find = () =>
    firstReady(keys, async key => {
      const { reply } = await execute(service, {
        ...plainCall(...tailCall(key, reader.group), timeoutMs),
        database,
      })
      return readersToWake(key, tailIn(reply), [{ request: { keys, reader } }], 0).length
    })
  const pop = { type: 'stream', keys, database, reader, find, pop: find, origin } as const
  return service.pops.take(reader.group === null ? pop : { ...pop, isDeferred: true }, waitMs, signal)
}

function readerOf({ keys, afterIds, group, count }: EntryWait): StreamReader {
  if (group !== undefined) return { group, count: count || Number.POSITIVE_INFINITY }
  const after = afterIds.flatMap(id => parseId(id) ?? [])
  if (after.length === keys.length && afterIds.length === keys.length) return { group: null, after }
  throw invalid('wait for a stream entry', 'a group, or one ID such as 1700000000000-0 for each key')
}
