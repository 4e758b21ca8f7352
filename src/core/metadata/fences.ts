import { RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Command } from '../commands/command.ts'
import type { FenceRequest } from '../commands/geo/fence-request.ts'
import { fenceEvents } from '../keyspace/geo/fences.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { withFixedCount } from './doubling-end.ts'
import { rangeCountOf } from './fence-ranges.ts'
import { defineGuarded } from './late-requests.ts'
import { pastLostIds } from './lost-ids.ts'
import type { FenceCatalog, FenceRecord, StreamRecord } from './metadata.ts'
import { shardsWithout, slotsOfStream } from './partition-slots.ts'
import {
  define,
  fencesKey,
  flag,
  id,
  json,
  list,
  load,
  loadCluster,
  type Shape,
  store,
  storeCluster,
  text,
} from './rows.ts'
import { rejectIfStaged, StreamCatalog } from './stream-catalog.ts'

export const fenceCatalogLimits = {
  /** The limit per namespace. Every write to a geo object checks all fences of its namespace. */
  fencesMax: 1_000,
  /** The limit on the size of all fences, which a shard receives in one entry if it has missed a change. */
  bytesMax: 1024 * 1024,
} as const

export type CreateFenceRequest = FenceRequest & { readonly streamId: number }

export interface DeleteFenceRequest {
  readonly namespace: string
  readonly name: string
}

export const noFences: FenceCatalog = { version: 0, nextFence: 1, fences: [] }

export const loadFences = (keyspace: Keyspace) => load<FenceCatalog>(keyspace, fencesKey) ?? noFences

/** Throws STREAM_IN_USE if a fence writes to the stream. */
export function rejectIfFenced(keyspace: Keyspace, { id, name }: Pick<StreamRecord, 'id' | 'name'>): void {
  const fence = loadFences(keyspace).fences.find(({ streamId }) => streamId === id)
  if (fence !== undefined) throw new RoundhouseError('STREAM_IN_USE', { stream: name, fence: fence.name })
}

const namespace = (value: unknown) => typeof value === 'string' && value.length <= 512
const createShape: Shape<CreateFenceRequest> = {
  namespace,
  name: text,
  stream: text,
  streamId: id,
  shape: value => typeof value === 'object' && value !== null,
  detect: list(value => (fenceEvents as readonly unknown[]).includes(value)),
  isInitial: flag,
}

const subjectOf = ({ namespace, name }: DeleteFenceRequest) => `${namespace} ${name}`

/** Returns the fence. Creating an identical fence again succeeds. */
const create = defineGuarded<CreateFenceRequest>(
  'META.FENCE.CREATE',
  subjectOf,
  createShape,
  (keyspace, request) => {
    const cluster = loadCluster(keyspace)
    const { namespace, name, stream, streamId } = request
    rejectIfStaged(keyspace, stream)
    const events = new StreamCatalog(keyspace).all().find(each => each.id === streamId)
    if (events === undefined) throw new RoundhouseError('NO_SUCH_STREAM', { stream })
    // The stream can lack a partition in a shard if the shards have doubled since the node checked it.
    if (cluster.doublings !== undefined && shardsWithout(events, cluster.settings.shardCount).length > 0)
      throw new RoundhouseError('DOUBLING', {})
    const { version, nextFence, fences } = loadFences(keyspace)
    const known = fences.find(each => each.namespace === namespace && each.name === name)
    if (known !== undefined) {
      if (sameFence(known, request)) return json(known)
      throw new RoundhouseError('FENCE_EXISTS', { fence: name })
    }
    const { fencesMax, bytesMax } = fenceCatalogLimits
    if (fences.filter(each => each.namespace === namespace).length >= fencesMax)
      throw new RoundhouseError('OVERLOADED', { what: 'fences of a namespace', max: fencesMax })
    const hasRanges = keyspace.level >= featureLevels.fenceRanges
    const { shardCount } = cluster.settings
    const rangeCount = rangeCountOf(slotsOfStream(events), shardCount)
    // The current hold has checked only the ranges of the existing fences. After a retry, the next hold checks this fence's too.
    if (hasRanges && rangeCount === shardCount && cluster.doubling?.phase === 'holding')
      throw new RoundhouseError('DOUBLING', {})
    const fence: FenceRecord = {
      ...request,
      id: pastLostIds(keyspace, nextFence),
      createdMs: keyspace.nowMs,
      ...(hasRanges && { rangeCount }),
    }
    const row = {
      version: pastLostIds(keyspace, version + 1),
      nextFence: fence.id + 1,
      fences: [...fences, fence],
    }
    if (JSON.stringify(row).length > bytesMax)
      throw new RoundhouseError('OVERLOADED', { what: 'bytes of all fences', max: bytesMax })
    store(keyspace, fencesKey, row)
    const fixesCount = cluster.isShardCountAuto && !hasRanges
    const cause = `the creation of fence ${name}`
    storeCluster(keyspace, fixesCount ? withFixedCount(keyspace, cluster, cause) : cluster)
    return json(fence)
  },
)

function sameFence(a: CreateFenceRequest, b: CreateFenceRequest): boolean {
  const parts = ({ stream, streamId, shape, detect, isInitial }: CreateFenceRequest) =>
    JSON.stringify([stream, streamId, Object.entries(shape).sort(), detect, isInitial])
  return parts(a) === parts(b)
}

/** Returns whether the fence existed. */
const remove = defineGuarded<DeleteFenceRequest>(
  'META.FENCE.DELETE',
  subjectOf,
  { namespace, name: text },
  (keyspace, request) => {
    const cluster = loadCluster(keyspace)
    const { version, nextFence, fences } = loadFences(keyspace)
    const left = fences.filter(each => each.namespace !== request.namespace || each.name !== request.name)
    if (left.length === fences.length) return json(false)
    store(keyspace, fencesKey, { version: pastLostIds(keyspace, version + 1), nextFence, fences: left })
    storeCluster(keyspace, cluster)
    return json(true)
  },
)

/** The fences and their streams, read together so that a version means the same on every shard. */
export interface KnownFences extends FenceCatalog {
  readonly streams: readonly StreamRecord[]
}

/** Reads the catalog linearizably, because local metadata may be stale. */
const read = define<object>(
  'META.FENCE.LIST',
  {},
  keyspace => {
    const catalog = loadFences(keyspace)
    const used = new Set(catalog.fences.map(({ streamId }) => streamId))
    const streams = new StreamCatalog(keyspace).all().filter(each => used.has(each.id))
    return json({ ...catalog, streams } satisfies KnownFences)
  },
  'read',
)

export const fenceCommands: readonly Command[] = [create, remove, read]
