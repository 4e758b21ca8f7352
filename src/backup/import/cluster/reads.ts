/** Reads what a cluster has besides keys, in forms that are equal for a cluster and its copy. */
import { setTimeout as pause } from 'node:timers/promises'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import {
  type ListStreamsResponse,
  type Stream,
  StreamsClient,
} from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { decodeBytes, readValue } from '../../../client/commands/reply.ts'
import { areaWords } from '../../../client/geo/geo.ts'
import type { KafkaOffset } from '../../../core/keyspace/groups/kafka/messages.ts'
import type { FenceLine, GroupLine } from '../../format/lines.ts'
import type { Cluster } from '../streams/ports.ts'

/** The limits of concurrent calls: those that a node passes to several shards, and those for one shard. */
export const callsMax = { wide: 16, narrow: 256 } as const

const retryMs = 100

type Pairs = [name: Buffer, value: Buffer][]

export async function run<Reply>(
  cluster: Cluster,
  command: string,
  args: readonly (string | Uint8Array)[] = [],
) {
  return readValue(await cluster.run(command, args), decodeBytes) as Reply
}

/** Throws NOT_READY instead of returning an outdated list. */
export async function catalogOf(cluster: Cluster): Promise<ListStreamsResponse> {
  for (
    const untilMs = performance.now() + cluster.timeoutMs;
    performance.now() < untilMs;
    await pause(retryMs)
  ) {
    const catalog = await cluster.call('read', StreamsClient, streams => streams.list, {})
    if (catalog.isStale !== true) return catalog
  }
  throw new RoundhouseError('NOT_READY', {
    why: `${cluster.address} cannot read the current list of streams`,
  })
}

/** The offsets of a group by `stream/partition`. */
export type Offsets = ReadonlyMap<string, GroupLine['offsets'][number]>

/** Returns the offsets in these streams by the latin1 name of their group. Groups without any are left out. */
export async function groupsOf(cluster: Cluster, streams: readonly Stream[]): Promise<Map<string, Offsets>> {
  const names = new Map(streams.map(({ id, name }) => [Number(id), name]))
  const listed = streams.length === 0 ? [] : await run<Pairs>(cluster, 'GROUP.LIST')
  const groups = await inParallel(listed, callsMax.narrow, async ([group]) => {
    // This reads native groups too, and only this has the metadata and the epoch.
    const json = await run(cluster, 'GROUP.KAFKA.OFFSETS', [group, '{"streams":null}'])
    const offsets = (JSON.parse(String(json)) as KafkaOffset[]).flatMap(
      ({ stream: id, leaderEpoch, ...rest }) => {
        const stream = names.get(id)
        if (stream === undefined || rest.offset < 0) return []
        return [[`${stream}/${rest.partition}`, { stream, ...rest, leader_epoch: leaderEpoch }] as const]
      },
    )
    return [group.toString('latin1'), new Map(offsets)] as const
  })
  return new Map(groups.filter(([, offsets]) => offsets.size > 0))
}

/** The latin1 names of the namespaces that have geo objects in any of the clusters. */
export async function namespacesOf(...clusters: readonly Cluster[]): Promise<Set<string>> {
  const lists = await Promise.all(clusters.map(cluster => run<Pairs>(cluster, 'GEO.LIST')))
  return new Set(lists.flat().map(([name]) => name.toString('latin1')))
}

/** Yields pages with the IDs of a namespace. */
export async function* idsOf(cluster: Cluster, namespace: Buffer): AsyncGenerator<Buffer[]> {
  const everywhere = [namespace, ...'BOX -90 -180 90 180 LIMIT 2000 CURSOR'.split(' ')]
  let cursor = '0'
  do {
    const page = await run<{ cursor: string; items: Pairs }>(cluster, 'GEO.WITHIN', [...everywhere, cursor])
    yield page.items.map(([id]) => id)
    cursor = page.cursor
  } while (cursor !== '0')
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
