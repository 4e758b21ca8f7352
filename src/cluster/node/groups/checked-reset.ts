/**
 * Checks the offsets of GROUP.RESET against their partitions, which are in other shards than the group. A Kafka consumer would
 * respond to an offset that is out of range by skipping to the end.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { groupReset, parseGroupReset } from '../../../core/commands/groups/group-reset.ts'
import { parseCall } from '../../../core/commands/table.ts'
import { type Call, type CallResult, changedCall } from '../ports.ts'
import type { Router } from '../routing/router.ts'
import type { StreamService } from '../streams/ports.ts'

const partitionsAtOnce = 32

/** Returns null for any other call. */
export function executeReset(streams: StreamService, router: Router, call: Call): Promise<CallResult> | null {
  if (call.hops > 0 || call.command.length !== groupReset.name.length) return null
  if (call.command.toUpperCase() !== groupReset.name) return null
  return router.inOrder(call, async unordered => {
    parseCall(groupReset.name, call.args)
    const { offsets, isUnchecked, plainArgs } = parseGroupReset(call.args)
    const checked = isUnchecked ? [] : offsets.filter(({ offset }) => offset !== null)
    if (checked.some(({ stream }) => streams.known(stream) === undefined)) await streams.catchUp()
    await inParallel(checked, partitionsAtOnce, async ({ stream: id, partition, offset }) => {
      const stream = streams.known(id)?.name
      if (stream === undefined) throw new RoundhouseError('NO_SUCH_STREAM', { stream: `with ID ${id}` })
      const { start, end } = await streams.rangeOf(await streams.find(stream, partition, id))
      if (offset! < start || offset! > end)
        throw new RoundhouseError('OFFSET_OUT_OF_RANGE', {
          what: `${stream}/${partition}`,
          offset: offset!,
          start,
          end,
        })
    })
    return await router.execute(changedCall(unordered, { args: plainArgs }))
  })
}
