import { isWritten } from '../../../backup/import/streams/reads.ts'
import type { RestoreTarget } from '../../../backup/restore/restore.ts'
import type { Sharding } from '../../../base/api/slot.ts'
import { hasCode } from '../../../base/errors.ts'
import { AdminClient, RestoreRequest } from '../../../base/gen/roundhouse/v1/admin.ts'
import { StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import { pause } from '../../../base/lib/clock.ts'
import type { Client } from '../../../client/client.ts'
import { compressCopied } from '../../../cluster/node/streams/compress.ts'
import type { Nodes } from '../core/connection.ts'
import { clusterLevelOf } from './backup-source.ts'
import { evictionsIn } from './evictions.ts'
import { installTargetOf } from './install-target.ts'
import { streamsTargetOf } from './streams-target.ts'
import { targetOf } from './write-target.ts'

const keysPerPage = 1_000
const retryMs = 200
/** A doubling can wait for an archive before it ends. */
const doublingMsMax = 120_000

/** A restore cannot start between the hold of a doubling and its end, which can outlast the timeout of a call. */
export async function afterDoubling<Response>({ signal }: Nodes, start: () => Promise<Response>) {
  for (const untilMs = performance.now() + doublingMsMax; ; await pause(retryMs, signal))
    try {
      return await start()
    } catch (error) {
      if (!hasCode(error, 'DOUBLING') || signal.aborted || performance.now() > untilMs) throw error
    }
}

export function restoreTargetOf(nodes: Nodes, client: Client<Buffer>): RestoreTarget {
  const clientOf = async (database: number) =>
    database === 0 ? client : (await nodes.inDatabase(database)).connected()
  const { run, streams } = targetOf(nodes, client)
  let layout: Sharding | null = null
  return {
    run,
    streams,
    images: installTargetOf(nodes, () => layout),
    staged: streamsTargetOf(nodes, client, () => layout),
    evictionsOf: evictionsIn(nodes),
    compress: compressCopied,
    featureLevel: () => clusterLevelOf(nodes),
    auditStream: async () => (await nodes.call('read', StreamsClient, each => each.list, {})).auditStream,
    keyCount: async () => {
      const others = await client.run('DATABASE.SIZES')
      const counts = (others as [Buffer, Buffer][]).map(([, keys]) => Number(String(keys)))
      return counts.reduce((sum, keys) => sum + keys, Number(await client.run('DBSIZE')))
    },
    hasGeoObjects: async () => ((await client.run('GEO.LIST')) as unknown[]).length > 0,
    async *keysWith(prefix, database) {
      const match = `${prefix.replace(/[*?[\]\\]/g, '\\$&')}*`
      yield* (await clientOf(database)).scan({ match, count: keysPerPage })
    },
    keyCountOf: async database => Number(await (await clientOf(database)).run('DBSIZE')),
    isUnwritten: async name => !(await isWritten(nodes, name)),
    readNote: async () => (await nodes.admin('restore', RestoreRequest.create())).note,
    writeNote: async ({ text: note, replaced: replacedStreams, ...rest }) => {
      const { shardCount, doublings = 0 } = await afterDoubling(nodes, () =>
        nodes.call('write', AdminClient, admin => admin.restore, { ...rest, note, replacedStreams }),
      )
      if (shardCount !== undefined) layout = { shardCount, shardEpoch: doublings }
    },
  }
}
