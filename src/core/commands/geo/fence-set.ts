import { slotCount } from '../../../base/api/slot.ts'
import { invalid } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import { isCount } from '../../../base/lib/shape.ts'
import { tryJson } from '../../../base/lib/try-json.ts'
import { type Fence, type FenceChanges, fenceEvents, fenceLimits } from '../../keyspace/geo/fences.ts'
import { write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { amountOf } from '../shared/stream-arguments.ts'

/**
 * The cluster sends this command to each shard. A version older than the shard's changes nothing. With a checksum, the command lists only
 * the added fences, followed by the IDs of the removed ones.
 */
export const fenceSet = write({
  name: 'FENCE.SET',
  summary: "Installs a version of the catalog's fences on a shard and returns the version that the shard has",
  usage: 'version fences [checksum] [id …]',
  rights: { kind: 'cluster-admin' },
  keys: 'every-shard',
  mayBeAtomic: false,
  since: ([, json]) =>
    json !== undefined && toUtf8(json).includes('"ranges":') ? featureLevels.fenceRanges : 1,
  check: args => void fencesOf(args),
  gather: parts =>
    count(Math.min(...parts.map(({ reply }) => (reply.kind === 'count' ? Number(reply.count) : 0)))),
  run(keyspace, args) {
    const { version, fences, changes } = fencesOf(args)
    if (changes === null) keyspace.fences.replace(version, fences)
    else keyspace.fences.change(version, changes)
    // The sweep processes the remaining objects.
    keyspace.geoObjects.startFences(fenceLimits.initialObjectsMax)
    return count(keyspace.fences.version)
  },
})

/**
 * Validates every field, because an unexpected exception in an entry would stop all replicas. Throws INVALID_ARGUMENT.
 */
function fencesOf([version, json, checksum, ...ids]: readonly Bytes[]): {
  version: number
  fences: readonly Fence[]
  changes: FenceChanges | null
} {
  const fences = tryJson(toUtf8(json!))
  if (!Array.isArray(fences) || !fences.every(isFence))
    throw invalid('fences', 'the fences of the catalog as JSON')
  const removedIds = ids.map(each => amountOf(each, 'fence id'))
  const changes =
    checksum === undefined ? null : { added: fences, removedIds, checksum: amountOf(checksum, 'checksum') }
  return { version: amountOf(version!, 'version', 1), fences, changes }
}

const isNumber = (value: unknown): value is number => Number.isFinite(value)
const isLatin1 = (value: unknown) =>
  typeof value === 'string' && [...value].every(char => char.charCodeAt(0) < 256)
const isPosition = (value: unknown) => {
  const { latitude, longitude } = (value ?? {}) as Record<string, unknown>
  return isNumber(latitude) && isNumber(longitude)
}

function isFence(value: unknown): value is Fence {
  const { id, namespace, name, shape, detect, isInitial, events, ranges } = (value ?? {}) as Record<
    string,
    unknown
  >
  const { stream, partition, key } = (events ?? {}) as Record<string, unknown>
  return (
    [id, stream, partition].every(isCount) &&
    isLatin1(namespace) &&
    isLatin1(key) &&
    typeof name === 'string' &&
    typeof isInitial === 'boolean' &&
    Array.isArray(detect) &&
    detect.every(event => fenceEvents.includes(event)) &&
    isShape(shape) &&
    (ranges === undefined || (Array.isArray(ranges) && ranges.length > 0 && ranges.every(isRange)))
  )
}

const isRange = (value: unknown) =>
  Array.isArray(value) && value.length === 2 && value.every(isCount) && value[1] < slotCount

function isShape(value: unknown): boolean {
  const { kind, latitudes, west, east, meters, corners } = (value ?? {}) as Record<string, unknown>
  if (kind === 'circle') return isPosition(value) && isNumber(meters)
  if (kind === 'polygon') return Array.isArray(corners) && corners.length >= 3 && corners.every(isPosition)
  return (
    kind === 'box' &&
    Array.isArray(latitudes) &&
    latitudes.length === 2 &&
    [...latitudes, west, east].every(isNumber)
  )
}
