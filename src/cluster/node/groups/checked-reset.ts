/**
 * Checks the offsets of GROUP.RESET against their partitions, which are in other shards than the group. A Kafka consumer would
 * respond to an offset that is out of range by skipping to the end.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { groupReset, parseGroupReset } from '../../../core/commands/groups/group-reset.ts'
import { atomic, operationsOf } from '../../../core/commands/server/atomic.ts'
import { isWord } from '../../../core/commands/shared/groups.ts'
import { parseSpanningCall } from '../../../core/commands/table.ts'
import { type Call, type CallResult, execute } from '../ports.ts'
import type { Router } from '../router.ts'
import type { StreamService } from '../streams/streams.ts'

const partitionsAtOnce = 32

/** Runs GROUP.RESET, or a transaction that has one. Returns null for any other call. */
export function executeReset(streams: StreamService, router: Router, call: Call): Promise<CallResult> | null {
  if (call.hops > 0) return null
  const name = call.command.toUpperCase()
  if (name !== groupReset.name && !(name === atomic.name && hasReset(call))) return null
  return router.inOrder(call, async unordered => {
    for (const { command, args } of parseSpanningCall(name, call.args).statements)
      if (command === groupReset) await checkRanges(streams, args)
    return await execute(router, unordered)
  })
}

/** A malformed transaction is left to the router. */
function hasReset({ args, database = 0 }: Call): boolean {
  // This spares an ordinary transaction a second parse.
  if (database !== 0 || !args.some(arg => isWord(arg, groupReset.name))) return false
  try {
    return operationsOf(args).some(({ command }) => command === groupReset.name)
  } catch {
    return false
  }
}

async function checkRanges(streams: StreamService, args: readonly Bytes[]): Promise<void> {
  const { offsets, isUnchecked } = parseGroupReset(args)
  const checked = isUnchecked ? [] : offsets.filter(({ offset }) => offset !== null)
  if (checked.some(({ stream }) => streams.known(stream) === undefined)) await streams.catchUp()
  await inParallel(checked, partitionsAtOnce, async ({ stream: id, partition, offset }) => {
    const stream = streams.known(id)?.name
    if (stream === undefined) throw new RoundhouseError('NO_SUCH_STREAM', { stream: `with ID ${id}` })
    const { start, end } = await streams.rangeOf(await streams.find(stream, partition, id))
    const what = `${stream}/${partition}`
    if (offset! < start || offset! > end)
      throw new RoundhouseError('OFFSET_OUT_OF_RANGE', { what, offset: offset!, start, end })
  })
}
