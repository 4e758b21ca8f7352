/**
 * Finds what would stop an import before anything is copied, and without writing. Rights are probed with calls that cannot succeed, which
 * works because a node checks rights first.
 */
import { randomUUID } from 'node:crypto'
import { hasCode, RemoteError } from '../../../base/errors.ts'
import { Record } from '../../../base/gen/log/v1/log.ts'
import { StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { sum } from '../../../base/lib/lists.ts'
import { amount } from '../../../base/lib/plural.ts'
import { streamLimits } from '../../../core/metadata/streams.ts'
import type { Changes, Preview } from '../source.ts'
import type { StreamsContext } from './context.ts'
import type { Position, StreamReader } from './ports.ts'
import { callsMax, catalogOf, rangeOf, retrying } from './reads.ts'

/** No stream has this partition. */
const noPartition = 2 ** 31 - 1
const streamsAtOnce = 8

/** Returns the message of a denial, or null. */
const denialOf = (probe: Promise<unknown>) =>
  probe.then(
    () => null,
    error => {
      if (hasCode(error, 'NO_SUCH_STREAM', 'NO_SUCH_PARTITION')) return null
      if (hasCode(error, 'DENIED')) return error.message
      throw error
    },
  )

/**
 * Returns the streams that can be copied, and adds the others to the failures. It reads the first record of each partition, or all records
 * in a dry run, because only reading reveals a missing right, an old message format or a record that cannot be stored.
 */
export async function checkStreams(
  context: Pick<StreamsContext, 'from' | 'target' | 'failures' | 'isCopied' | 'check'>,
  { retry, isDryRun }: Changes,
): Promise<Preview> {
  const { target, failures, isCopied, check } = context
  const from = retrying(context.from, retry)
  const streams = (await from.list()).filter(({ name }) => isCopied(name))
  const all = [...(await catalogOf(target)).streams, ...streams]
  const counts = [...new Map(all.map(each => [each.name, each.partitions])).values()]
  const { streamsMax, allPartitionsMax } = streamLimits
  if (counts.length > streamsMax || sum(counts) > allPartitionsMax)
    failures.add(
      'all topics',
      `a cluster has at most ${streamsMax} streams and ${allPartitionsMax} partitions`,
    )
  const topics = await inParallel(streams, streamsAtOnce, stream =>
    failures.attempt(`stream ${stream.name}`, async () => {
      const { name, partitions, kafkaConfigs: configs } = stream
      check?.(stream)
      const request = { name, partition: noPartition, offset: 0n, records: [Record.create()], offsets: [] }
      const denial = await denialOf(target.call('write', StreamsClient, each => each.copy, request))
      if (denial !== null) throw new RemoteError('DENIED', denial)
      const ranges = (await from.describe(name)).partitions.map(rangeOf)
      for (const [partition, { start, end }] of ranges.entries())
        await decode(
          from,
          { stream: name, partition, offset: start },
          isDryRun ? end : Math.min(end, start + 1),
        )
      return { name, partitions, offsets: sum(ranges.map(({ start, end }) => end - start)), configs }
    }),
  )
  const groups = isDryRun ? [...(await from.groups(streams)).keys()].sort() : []
  return {
    topics: topics.flatMap(each => each ?? []),
    groups: groups.map(name => String(Buffer.from(name, 'latin1'))),
  }
}

/** Decodes the records from a position up to `end`, except those that retention deletes meanwhile. */
async function decode(from: StreamReader, at: Position, end: number): Promise<void> {
  for (let { offset } = at; offset < end; )
    try {
      const page = await from.read({ ...at, offset }, end === offset + 1)
      for (const _ of page.records());
      offset = page.next
    } catch (error) {
      if (!hasCode(error, 'OFFSET_OUT_OF_RANGE')) throw error
      offset = Math.max(offset + 1, rangeOf((await from.describe(at.stream)).partitions[at.partition]!).start)
    }
}

/** Logs the rights that the import may need later. `isAll` means that every stream is selected. */
export async function checkRights(context: StreamsContext, isAll: boolean, log: (line: string) => void) {
  const { from, target, isCopied } = context
  const names = (await from.list()).map(({ name }) => name).filter(isCopied)
  if (names.length === 0) return
  const denials = await inParallel(names, callsMax.wide, name => {
    const request = { name, partition: noPartition, beforeOffset: 0n }
    return denialOf(target.call('write', StreamsClient, each => each.truncate, request))
  })
  const denied = denials.filter(each => each !== null)
  if (denied.length > 0)
    log(
      `warning: ${denied[0]}. This concerns ${amount(denied.length, 'stream')}. Records that the source's retention ` +
        'deletes stay here until the drain, and any other denied change makes the import incomplete',
    )
  // With a selection, the user may have rights only on the selected streams, so this probe with a random name would be denied.
  if (!isAll || context.vanished !== 'delete') return
  const denial = await denialOf(
    target.call('write', StreamsClient, each => each.delete, { name: randomUUID() }),
  )
  if (denial !== null) log(`warning: ${denial}. If the source deletes one, the import is incomplete`)
}
