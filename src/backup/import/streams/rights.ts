/** Finds out before the first copy what the destination denies. A node checks rights first, so no probe needs to be applied. */
import { randomUUID } from 'node:crypto'
import { hasCode, RemoteError } from '../../../base/errors.ts'
import { StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { amount } from '../../../base/lib/plural.ts'
import type { StreamsContext } from './context.ts'
import type { Cluster } from './ports.ts'
import { callsMax } from './reads.ts'

/** No stream has this partition. */
const noPartition = 2 ** 31 - 1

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

/** Throws DENIED if the destination's user may not copy records into this stream. */
export async function requireWritable(target: Cluster, name: string): Promise<void> {
  const request = { name, partition: noPartition, offset: 0n, records: [], offsets: [], endOffset: 1n }
  const denial = await denialOf(target.call('write', StreamsClient, each => each.copy, request))
  if (denial !== null) throw new RemoteError('DENIED', denial)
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
  // With a selection, the user may have rights only on its streams, and this probe would be denied for its name.
  if (!isAll) return
  const denial = await denialOf(
    target.call('write', StreamsClient, each => each.delete, { name: randomUUID() }),
  )
  if (denial !== null) log(`warning: ${denial}. If the source deletes one, the import is incomplete`)
}
