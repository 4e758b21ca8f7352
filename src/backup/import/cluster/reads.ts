/**
 * Reads what a cluster has besides keys and streams. Geo objects and fences are returned in a form that is the same for a cluster and its
 * copy, so they can be compared.
 */
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { hasCode, importError, nullIf } from '../../../base/errors.ts'
import { AdminClient } from '../../../base/gen/roundhouse/v1/admin.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { areaWords } from '../../../client/geo/geo.ts'
import { keepsPartitions, markedSlots } from '../../../core/metadata/fence-ranges.ts'
import { slotsOfStream } from '../../../core/metadata/partition-slots.ts'
import type { FenceLine } from '../../format/lines.ts'
import { reorderingIn, reorderTextOf, slotsToKeep } from '../../restore/fences.ts'
import { pagesOf } from '../follow/ledger.ts'
import type { Cluster, Sides, StreamReader } from '../streams/ports.ts'
import { callsMax, describe, type Pairs, readerOf, run } from '../streams/reads.ts'

/** A cluster omits from its lists and watches what the user may not read. A request for `*` needs the right for all names. */
export async function requireVisible(cluster: Cluster, databases: readonly number[]): Promise<void> {
  try {
    await describe(cluster, '*').catch(nullIf('NO_SUCH_STREAM'))
    await cluster.run('GEO.GET', ['*', '*'])
    // Each database has its own connection, and many handshakes at once can time out.
    for (const database of databases) await (await cluster.inDatabase(database)).run('DBSIZE', [])
  } catch (error) {
    if (!hasCode(error, 'DENIED')) throw error
    const why = `its user must be able to read all keys, geo objects and streams; grant that, or select what to copy (${error.message})`
    throw importError(`${cluster.address}`, why)
  }
}

/** See `Subscription.flushes`. */
export async function lastFlushOf(cluster: Cluster): Promise<string[]> {
  const request = { kinds: ['flush'], nodeId: '', limit: 1 }
  const { events } = await cluster.call('read', AdminClient, admin => admin.listEvents, request)
  return events.map(({ timeMs }) => `${timeMs}`)
}

/** The latin1 names of the namespaces that have geo objects in any of the clusters. */
export async function namespacesOf(...clusters: readonly Cluster[]): Promise<Set<string>> {
  const lists = await Promise.all(clusters.map(cluster => run<Pairs>(cluster, 'GEO.LIST')))
  return new Set(lists.flat().map(([name]) => name.toString('latin1')))
}

/** Yields pages with the IDs of a namespace. */
export async function* idsOf(cluster: Cluster, namespace: Buffer): AsyncGenerator<Buffer[]> {
  const everywhere = [namespace, ...'BOX -90 -180 90 180 LIMIT 2000 CURSOR'.split(' ')]
  const read = (cursor: string) => run(cluster, 'GEO.WITHIN', [...everywhere, cursor])
  for await (const items of pagesOf<Pairs[number]>(read)) yield items.map(([id]) => id)
}

/** Returns the latitude, longitude and any expiry time of each object, or undefined if it does not exist. */
export function objectsOf(cluster: Cluster, namespace: Buffer, ids: readonly Buffer[]) {
  return inParallel(ids, callsMax.narrow, async id =>
    (await run<Buffer | null>(cluster, 'GEO.GET', [namespace, id, 'WITHEXPIRY']))?.toString(),
  )
}

export async function fencesOf(cluster: Cluster): Promise<FenceLine[]> {
  const namespaces = await run<Buffer[]>(cluster, 'GEO.FENCE.NAMESPACES')
  const lists = await inParallel(namespaces, callsMax.wide, async namespace =>
    (await run<Pairs>(cluster, 'GEO.FENCE.LIST', [namespace])).map(([name, json]) => {
      const { stream: events, area, detect } = JSON.parse(String(json))
      return {
        fence: String(name),
        namespace: jsonOf(namespace),
        area: areaWords(area).map(String),
        detect,
        events,
      }
    }),
  )
  return lists.flat()
}

async function layoutOf(cluster: Cluster): Promise<{ shardCount: number; level: number }> {
  const { shards, featureLevel } = await cluster.call('read', AdminClient, admin => admin.status, {})
  return { shardCount: shards.length, level: featureLevel }
}

/** Lists the streams of the present fences with the slots that their copies need. */
export async function fenceAwareReader(cluster: Cluster): Promise<StreamReader> {
  const [reader, fences] = [readerOf(cluster), await fencesOf(cluster)]
  if (fences.length === 0) return reader
  const { shardCount } = await layoutOf(cluster)
  const list = async (name?: string) =>
    (await reader.list(name)).map(each => ({
      ...each,
      slots: slotsToKeep(each, fences, shardCount) ?? each.slots,
    }))
  return { ...reader, list }
}

/** Rejects a destination in which the present fences could not keep the order of their events. */
export async function requireEventOrder({ source, target }: Sides): Promise<void> {
  const fences = await fencesOf(source)
  if (fences.length === 0) return
  const original = {
    streams: await readerOf(source).list(),
    shard_count: (await layoutOf(source)).shardCount,
  }
  const why = reorderingIn(original, fences, await layoutOf(target))
  if (why !== null) throw importError(`${source.address}`, why)
}

/** Returns why a copy of the fence would change the order of its events, or null. Either side may have changed since the import started. */
export async function reorderingOf(fence: FenceLine, { source, target }: Sides): Promise<string | null> {
  const [[original], [copy]] = await Promise.all([
    readerOf(source).list(fence.events),
    readerOf(target).list(fence.events),
  ])
  if (original === undefined || copy === undefined) return null
  const slots = markedSlots(slotsOfStream(original), (await layoutOf(source)).shardCount)
  if (keepsPartitions(slots, { ...(await layoutOf(target)), slots: slotsOfStream(copy) })) return null
  return `${reorderTextOf(fence)}; to accept that, create it here with GEO.FENCE.CREATE and SPREAD`
}
