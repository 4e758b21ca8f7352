import { slotCount } from '../../base/api/slot.ts'
import {
  isPartitioner,
  type Partitioner,
  partitionerField,
  partitioners,
} from '../../base/api/streams/partitioner.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import { fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import type { Command, Reply } from '../commands/command.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { rejectIfFenced } from './fences.ts'
import { defineGuarded } from './late-requests.ts'
import { pastLostIds } from './lost-ids.ts'
import type { ClusterRow, StreamRecord } from './metadata.ts'
import { copiedGrowths } from './partition-growth.ts'
import { slotsByName } from './partition-slots.ts'
import {
  define,
  flag,
  id,
  json,
  list,
  loadCluster,
  optional,
  type Shape,
  storeCluster,
  text,
} from './rows.ts'
import { type CatalogTotals, rejectIfStaged, StreamCatalog } from './stream-catalog.ts'
import { checkConfigs, configsField, isTopicConfigs, type TopicConfigs } from './topic-configs.ts'

/**
 * The limits of the stream catalog (stream-catalog.ts). The catalog assigns stream IDs and never reuses one. All stored
 * data refers to the ID, so a stream that is recreated under an old name starts empty. A stream can gain partitions, but
 * never loses one.
 */
export const streamLimits = {
  nameBytesMax: 255,
  /** The limit per stream. */
  partitionsMax: 1024,
  /** The limits per cluster. Each partition is a log with its own files on every replica. */
  streamsMax: 20_000,
  allPartitionsMax: 50_000,
  retentionMsMin: 1_000,
  compactAfterMsMin: 1_000,
  /** Leaves the same number of IDs available above it. */
  leastIdMax: 2 ** 52,
  /** Retention by size deletes whole 64 MiB segments, so a smaller limit could not be met. */
  retentionBytesMin: 64 * 1024 * 1024,
} as const

/** The limits per cluster below feature level 6. */
const unpagedLimits = { streamsMax: 1_000, allPartitionsMax: 10_000 } as const

/** The stream for Proglog clients, whose API has no stream names. It is created on first use. */
export const defaultStream = 'default'

export interface CreateStreamRequest {
  readonly name: string
  readonly partitions: number
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  /** A random number from the caller. A retry with the same nonce returns the stream that the request created. */
  readonly nonce: number
  /** If true, an existing stream of that name is returned instead of an error. */
  readonly ifMissing: boolean
}

export interface PlaceStreamRequest extends CreateStreamRequest {
  /** The permanent slot of each partition. */
  readonly slots: readonly number[]
  /** Absent if the stream is not compacted. */
  readonly compactAfterMs?: number
  /** Absent for the default. */
  readonly partitioner?: Partitioner
  readonly configs?: TopicConfigs
  /** The lowest ID to assign, so that a restored stream never has an ID that readers of the old one still hold. */
  readonly leastId?: number
  /** The number of partitions that the original of a copy had at first, if it has gained some. */
  readonly firstPartitions?: number
}

export interface DeleteStreamRequest {
  readonly name: string
  /** Prevents a late request from deleting a newer stream of the same name. */
  readonly id: number
}

export interface FindStreamRequest {
  readonly name: string
}

/** An absent field is left unchanged, and null removes the setting. */
export interface ChangedSettings {
  readonly retentionMs?: number | null
  readonly retentionBytes?: number | null
  readonly compactAfterMs?: number | null
  /** Replaces all configs. */
  readonly configs?: TopicConfigs
  /** The change fails with STREAM_CHANGED unless the stream has this revision. */
  readonly ifRevision?: number
  /** Allows adding partitions to a compacted stream, and compacting a stream that has gained some. */
  readonly force?: boolean
}

export interface ChangeStreamRequest extends DeleteStreamRequest, ChangedSettings {}

/** Throws INVALID_ARGUMENT. */
export function checkStreamName(name: string): void {
  const bytes = fromUtf8(name)
  const isText = toUtf8(bytes) === name && !/\p{Cc}/u.test(name)
  if (isText && bytes.length >= 1 && bytes.length <= streamLimits.nameBytesMax) return
  throw invalid(
    `stream name ${JSON.stringify(name.slice(0, 64))}`,
    `1 to ${streamLimits.nameBytesMax} bytes of UTF-8 without control characters`,
  )
}

/** Throws INVALID_ARGUMENT. */
export function checkPartitions(partitions: number): void {
  const max = streamLimits.partitionsMax
  if (Number.isInteger(partitions) && partitions >= 1 && partitions <= max) return
  throw invalid(`partitions ${partitions}`, `1 to ${max}`)
}

/** Throws INVALID_ARGUMENT. */
export function checkRetention({ retentionMs, retentionBytes }: Partial<CreateStreamRequest>): void {
  checkAtLeast('retention', retentionMs, streamLimits.retentionMsMin, 'ms')
  checkAtLeast('retention by size', retentionBytes, streamLimits.retentionBytesMin, 'bytes')
}

/** Throws INVALID_ARGUMENT. */
export function checkCompactAfter(compactAfterMs: number | null | undefined): void {
  checkAtLeast('compaction after', compactAfterMs, streamLimits.compactAfterMsMin, 'ms')
}

/**
 * Rejects a change that combines compaction with added partitions, in either order. Compaction works within a partition, so a key
 * that maps to another one would keep its old value despite its tombstone.
 */
export function checkKeysStay(
  stream: StreamRecord,
  changes: ChangedSettings & { readonly partitions?: number },
): void {
  const { partitions = stream.partitions, compactAfterMs = stream.compactAfterMs ?? null } = changes
  if (compactAfterMs === null || changes.force === true) return
  if (partitions > stream.partitions)
    throw invalid(
      `partitions ${partitions} for the compacted stream ${stream.name}, whose keys would be separated from their tombstones`,
      `${stream.partitions}; copy the records to a new stream, or use the option force of stream change`,
    )
  if (stream.compactAfterMs === undefined && stream.growths !== undefined)
    throw invalid(
      `compaction for the stream ${stream.name}, whose added partitions have separated keys from their tombstones`,
      'none; copy the records to a new compacted stream, or set force in the gRPC call Streams.Change',
    )
}

/** Returns the option for a requested partitioner. Throws INVALID_ARGUMENT. */
export function checkedPartitioner(name: string | undefined): { readonly partitioner?: Partitioner } {
  if (name === undefined) return {}
  if (isPartitioner(name)) return { partitioner: name }
  throw invalid(`partitioner ${JSON.stringify(name.slice(0, 64))}`, partitioners.join(' or '))
}

function checkAtLeast(
  description: string,
  value: number | null | undefined,
  min: number,
  unit: string,
): void {
  if (value === null || value === undefined || (Number.isSafeInteger(value) && value >= min)) return
  throw invalid(`${description} ${value} ${unit}`, `${min} ${unit} or more, or none`)
}

export const isRetention = (value: unknown) => value === null || id(value)
export const isSlots = list(slot => id(slot) && (slot as number) < slotCount, streamLimits.partitionsMax)
export const isLeastId = (value: unknown) => id(value) && (value as number) <= streamLimits.leastIdMax

const createShape: Shape<CreateStreamRequest> = {
  name: text,
  partitions: id,
  retentionMs: isRetention,
  retentionBytes: isRetention,
  nonce: id,
  ifMissing: value => typeof value === 'boolean',
}

const nameOf = ({ name }: FindStreamRequest) => name

const create = defineGuarded<CreateStreamRequest>(
  'META.STREAM.CREATE',
  nameOf,
  createShape,
  (keyspace, request) => addStream(keyspace, request, {}),
)

/** Like META.STREAM.CREATE, but the request specifies the slots of the partitions. */
const place = defineGuarded<PlaceStreamRequest>(
  'META.STREAM.PLACE',
  nameOf,
  {
    ...createShape,
    slots: isSlots,
    compactAfterMs: optional(id),
    partitioner: optional(isPartitioner),
    configs: optional(isTopicConfigs),
    leastId: optional(isLeastId),
    firstPartitions: optional(id),
  },
  (keyspace, request) => {
    const { slots, compactAfterMs } = request
    checkPlacement(request)
    return addStream(keyspace, request, {
      slots,
      ...(compactAfterMs === undefined ? {} : { compactAfterMs }),
      ...partitionerField(request.partitioner),
      ...configsField(request.configs),
      ...copiedGrowths(request.firstPartitions, keyspace.level),
    })
  },
)

/** Throws INVALID_ARGUMENT, TOO_LARGE. */
export function checkPlacement(request: {
  readonly partitions: number
  readonly slots: readonly number[]
  readonly compactAfterMs?: number | undefined
  readonly configs?: TopicConfigs | undefined
}): void {
  const { slots, partitions, compactAfterMs } = request
  checkCompactAfter(compactAfterMs)
  checkConfigs(request.configs)
  if (slots.length !== partitions)
    throw invalid(`${slots.length} slots`, `one for each of ${partitions} partitions`)
}

function addStream(
  keyspace: Keyspace,
  request: CreateStreamRequest & Pick<PlaceStreamRequest, 'leastId'>,
  placement: Pick<StreamRecord, 'slots' | 'compactAfterMs' | 'partitioner' | 'configs' | 'growths'>,
): Reply {
  const cluster = loadCluster(keyspace)
  const { name, partitions, retentionMs, retentionBytes, nonce, ifMissing, leastId = 0 } = request
  checkStreamName(name)
  checkPartitions(partitions)
  checkRetention(request)
  const catalog = new StreamCatalog(keyspace)
  const known = catalog.find(name)
  if (known !== undefined) {
    if (ifMissing || known.nonce === nonce) return json(known)
    throw new RoundhouseError('STREAM_EXISTS', { stream: name })
  }
  rejectIfStaged(keyspace, name)
  checkCapacity(catalog, 1, partitions)
  const stream: StreamRecord = {
    name,
    id: pastLostIds(keyspace, Math.max(nextStreamOf(cluster), leastId)),
    partitions,
    ...placement,
    retentionMs,
    retentionBytes,
    createdMs: keyspace.nowMs,
    nonce,
  }
  catalog.put(stream)
  storeCluster(keyspace, { ...cluster, nextStream: stream.id + 1 })
  return json(stream)
}

/** Throws STREAMS_FULL unless the catalog can take that many more streams and partitions. */
function checkCapacity(catalog: StreamCatalog, streams: number, partitions: number): void {
  const { totals, isPaged } = catalog
  checkTotals({ streams: totals.streams + streams, partitions: totals.partitions + partitions }, isPaged)
}

/** Throws STREAMS_FULL. */
export function checkTotals({ streams, partitions }: CatalogTotals, isPaged = true): void {
  const { streamsMax, allPartitionsMax } = isPaged ? streamLimits : unpagedLimits
  if (streams > streamsMax) throw new RoundhouseError('STREAMS_FULL', { what: 'streams', max: streamsMax })
  if (partitions > allPartitionsMax)
    throw new RoundhouseError('STREAMS_FULL', { what: 'partitions', max: allPartitionsMax })
}

/**
 * Deletes a stream, unless a fence writes to it. A missing stream is not an error, because the request may be a retry.
 */
const remove = defineGuarded<DeleteStreamRequest>(
  'META.STREAM.DELETE',
  nameOf,
  { name: text, id },
  (keyspace, request) => {
    const cluster = loadCluster(keyspace)
    const catalog = new StreamCatalog(keyspace)
    if (catalog.find(request.name)?.id !== request.id) return json({})
    rejectIfFenced(keyspace, request)
    catalog.remove(request.name)
    storeCluster(keyspace, cluster)
    return json({ stampMs: keyspace.nowMs })
  },
)

const changeShape: Shape<ChangeStreamRequest> = {
  name: text,
  id,
  retentionMs: optional(isRetention),
  retentionBytes: optional(isRetention),
  compactAfterMs: optional(isRetention),
  configs: optional(isTopicConfigs),
  ifRevision: optional(id),
  force: optional(flag),
}

/** Throws NO_SUCH_STREAM. */
function findStream(keyspace: Keyspace, name: string, id?: number): StreamRecord {
  const known = new StreamCatalog(keyspace).find(name)
  if (known === undefined || known.id !== (id ?? known.id))
    throw new RoundhouseError('NO_SUCH_STREAM', { stream: name })
  return known
}

function storeChanged(keyspace: Keyspace, cluster: ClusterRow, changed: StreamRecord): Reply {
  const catalog = new StreamCatalog(keyspace)
  const stream = catalog.isPaged
    ? { ...changed, revision: pastLostIds(keyspace, revisionOf(changed) + 1) }
    : changed
  catalog.put(stream)
  storeCluster(keyspace, cluster)
  return json(stream)
}

const change = defineGuarded<ChangeStreamRequest>(
  'META.STREAM.CHANGE',
  nameOf,
  changeShape,
  (keyspace, request) => {
    const cluster = loadCluster(keyspace)
    checkRetention(request)
    checkCompactAfter(request.compactAfterMs)
    checkConfigs(request.configs)
    const known = findStream(keyspace, request.name, request.id)
    if (request.ifRevision !== undefined && request.ifRevision !== revisionOf(known))
      throw new RoundhouseError('STREAM_CHANGED', { stream: known.name })
    // The node has checked this too, but another request may have added partitions since.
    if (keyspace.level >= featureLevels.keysStay) checkKeysStay(known, request)
    const { retentionMs = known.retentionMs, retentionBytes = known.retentionBytes } = request
    const { compactAfterMs = known.compactAfterMs, configs = known.configs } = request
    // JSON omits the undefined fields.
    const changed = {
      ...known,
      retentionMs,
      retentionBytes,
      compactAfterMs: compactAfterMs ?? undefined,
      configs: configsField(configs).configs,
    } as StreamRecord
    // After a recovery, shards may have a higher revision. They reject retention until the settings are stored again.
    const mayBeBehind = pastLostIds(keyspace, revisionOf(known)) > revisionOf(known)
    if (!mayBeBehind && JSON.stringify(changed) === JSON.stringify(known)) return json(known)
    return storeChanged(keyspace, cluster, changed)
  },
)

export interface ExtendStreamRequest extends DeleteStreamRequest, Pick<ChangedSettings, 'force'> {
  /** The partition count that the caller saw. If the stream has a different count by now, it is left unchanged. */
  readonly partitions: number
  readonly slots: readonly number[]
}

/** Appends partitions in the given slots. This changes which partition a producer's key maps to. */
const extend = define<ExtendStreamRequest>(
  'META.STREAM.EXTEND',
  {
    name: text,
    id,
    partitions: id,
    slots: isSlots,
    force: optional(flag),
  },
  (keyspace, { name, id, partitions, slots, force = false }) => {
    const cluster = loadCluster(keyspace)
    const known = findStream(keyspace, name, id)
    if (known.partitions !== partitions) return json(known)
    checkPartitions(partitions + slots.length)
    if (keyspace.level >= featureLevels.keysStay)
      checkKeysStay(known, { partitions: partitions + slots.length, force })
    const catalog = new StreamCatalog(keyspace)
    // Below feature level 6, this fails in a cluster that cannot take another stream.
    checkCapacity(catalog, catalog.isPaged ? 0 : 1, slots.length)
    return storeExtended(keyspace, cluster, known, slots)
  },
)

export function storeExtended(
  keyspace: Keyspace,
  cluster: ClusterRow,
  known: StreamRecord,
  slots: readonly number[],
): Reply {
  const { name, partitions } = known
  const knownSlots = known.slots ?? slotsByName(name, partitions)
  const extended = { ...known, partitions: partitions + slots.length, slots: [...knownSlots, ...slots] }
  const growths = [...(known.growths ?? []), { atMs: keyspace.nowMs, from: partitions }]
  const { isPaged } = new StreamCatalog(keyspace)
  return storeChanged(keyspace, cluster, isPaged ? { ...extended, growths } : extended)
}

/**
 * Returns the stream. Only this linearizable read may report that a stream does not exist, because local metadata may
 * be stale.
 */
const find = define<FindStreamRequest>(
  'META.STREAM.FIND',
  { name: text },
  (keyspace, { name }) => {
    loadCluster(keyspace)
    return json(findStream(keyspace, name))
  },
  'read',
)

export const revisionOf = ({ revision = 0 }: Pick<StreamRecord, 'revision'>) => revision

export function nextStreamOf(cluster: ClusterRow): number {
  return cluster.nextStream ?? 1
}

export const streamCommands: readonly Command[] = [create, remove, change, find, place, extend]
