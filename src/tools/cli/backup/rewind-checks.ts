/** Finds the users of the selected streams that keep a rewind from starting. */

import type { Filter } from '../../../backup/restore/filter.ts'
import type { RewindTarget } from '../../../backup/restore/rewind/ports.ts'
import { RemoteError, RoundhouseError } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { countText } from '../core/print.ts'

type Target = Pick<RewindTarget, 'fences' | 'streams' | 'run'>

const streamsAtOnce = 8
const namedGroupsMax = 10

/** `fetched` has the IDs of the streams that Kafka connections read. Throws STREAM_IN_USE or GROUP_ACTIVE. */
export async function checkStreams(
  target: Target,
  filter: Filter,
  fetched: readonly number[],
): Promise<void> {
  await rejectFenced(target, filter)
  await rejectMembers(target, filter, fetched)
}

/** A rewind of everything replaces the fences too. Any other would take a fence's stream away. */
async function rejectFenced(target: Target, filter: Filter): Promise<void> {
  const fences = filter.isAll || !filter.hasStreams ? [] : await target.fences()
  const found = fences.find(({ events }) => filter.stream(events) !== null)
  if (found !== undefined)
    throw new RoundhouseError('STREAM_IN_USE', { stream: found.events, fence: found.fence })
}

/** A consumer would continue with the records that it has fetched, and write their results into the restored data. */
async function rejectMembers(target: Target, filter: Filter, fetched: readonly number[]): Promise<void> {
  const selected = [...(await target.streams())].filter(([name]) => filter.stream(name) !== null)
  const active = await inParallel(selected, streamsAtOnce, async ([stream, id]) => {
    const groups = (await target.run('GROUP.LIST', [String(id)])) as [name: Buffer, counts: Buffer][]
    const withMembers = groups.flatMap(([name, counts]) => {
      const members = Number.parseInt(String(counts), 10)
      return members === 0
        ? []
        : `group ${quote(name)} of stream ${stream} has ${countText(members, 'member')}`
    })
    // A Kafka consumer that assigns its own partitions joins no group.
    const isAssigned = withMembers.length === 0 && fetched.includes(id)
    return isAssigned ? [`a Kafka consumer reads stream ${stream}`] : withMembers
  })
  const all = active.flat()
  if (all.length === 0) return
  const more = all.length > namedGroupsMax ? `, and ${all.length - namedGroupsMax} more` : ''
  throw new RemoteError(
    'GROUP_ACTIVE',
    `nothing was changed, because ${all.slice(0, namedGroupsMax).join(', ')}${more}: stop the consumers, which may hold records that the rewind discards, and repeat the command`,
  )
}
