/** `/streams`: the stream catalog. Responses match `stream … -o json`. */

import { partitionJson, streamJson } from '../../base/api/json/stream.ts'
import { parsePartitioner } from '../../base/api/streams/partitioner.ts'
import { hasCode, invalid } from '../../base/errors.ts'
import { parseDuration, parseSize } from '../../base/lib/units.ts'
import type { StreamOptions } from '../../cluster/node/streams/ports.ts'
import type { StreamRecord } from '../../core/metadata/metadata.ts'
import { checkedPartitioner, streamLimits } from '../../core/metadata/streams.ts'
import { compressionOf, withCompression } from '../../core/metadata/topic-configs.ts'
import { type HttpRequest, json } from './exchange.ts'
import { failedCondition, preconditionFailed, preconditionsOf } from './preconditions.ts'
import { bytesOfPart, integerOf } from './query.ts'
import type { Route } from './service.ts'

export function streamRoutes(): readonly Route[] {
  return [
    {
      method: 'GET',
      path: '/streams',
      summary: 'Lists all streams',
      produces: ['application/json'],
      need: 'client',
      serve: ({ principal }) => json(principal.service.streams.list().map(jsonOf)),
    },
    {
      method: 'GET',
      path: '/streams/:name',
      summary: 'Describes a stream and the location and offsets of its partitions',
      produces: ['application/json'],
      need: 'client',
      async serve({ principal }, [part]) {
        await principal.service.streams.catchUp()
        const { stream, partitions } = await principal.service.streams.describe(nameOf(part!))
        const parts = partitions.map(({ timestampMs, ...each }) => {
          const isKnown = each.error === null
          const held = isKnown ? {} : { start: null, end: null, bytes: null, records: null }
          return partitionJson({ ...each, ...held, lastMs: isKnown && timestampMs > 0 ? timestampMs : null })
        })
        return json({ ...jsonOf(stream), parts })
      },
    },
    {
      method: 'PUT',
      path: '/streams/:name',
      summary: 'Creates a stream if it does not exist',
      query: {
        partitions: 'Number of partitions, 1 by default',
        partitioner: 'Hash that maps keys to partitions: murmur2 (the default) or xxhash64',
        compression: 'How records are stored: producer (the default), uncompressed, gzip or snappy',
        retention: 'How long records are retained, such as 7d; unlimited by default',
        retention_bytes: 'Size limit per partition, such as 1GiB; unlimited by default',
        compact_after:
          'Enables compaction: keeps the latest record per key and deletes older ones at this age, such as 1m',
      },
      headers: {
        'If-Match': '*: 412 unless the stream exists. Streams have no ETags',
        'If-None-Match': '*: 412 if the stream exists',
      },
      checksPreconditions: true,
      produces: ['application/json'],
      need: 'client',
      async serve(request, [part]) {
        const { query } = request
        const compactAfterMs = amountOf(query, 'compact_after', parseDuration, 'a duration such as 1m')
        const compression = query.get('compression')
        const wanted = {
          ...(compression === null ? {} : { configs: withCompression({}, compression) }),
          ...(compactAfterMs === null ? {} : { compactAfterMs }),
          ...checkedPartitioner(query.get('partitioner') ?? undefined),
          name: nameOf(part!),
          partitions: integerOf(query, 'partitions', 1, 1, streamLimits.partitionsMax),
          retentionMs: retentionMsOf(query),
          retentionBytes: retentionBytesOf(query),
        }
        const stream = await createIf(request, wanted)
        if (stream === null) return preconditionFailed()
        // Programs repeat their PUT at every start, also after a PATCH, so a difference is not an error.
        const ignored = differingParameters(wanted, stream).filter(name => query.has(name))
        return json({ outcome: 'applied', ...jsonOf(stream), ...(ignored.length > 0 && { ignored }) })
      },
    },
    {
      method: 'PATCH',
      path: '/streams/:name',
      summary: 'Changes the given settings of a stream, or adds partitions',
      query: {
        partitions: 'New number of partitions, which cannot be less than the current one',
        force: 'With true, partitions can be added to a compacted stream',
        compression: 'How new records are stored: producer, uncompressed, gzip or snappy',
        retention: 'How long records are retained, such as 7d, or none',
        retention_bytes: 'Size limit per partition, such as 1GiB, or none',
      },
      locate: locateStream,
      produces: ['application/json'],
      need: 'client',
      async serve({ principal, query }, [part]) {
        const partitions = integerOf(query, 'partitions', null, 1, streamLimits.partitionsMax)
        const compression = query.get('compression')
        const force = query.get('force') ?? 'false'
        if (force !== 'true' && force !== 'false') throw invalid(`force ${force}`, 'true or false')
        const changes = {
          ...(partitions === null ? {} : { partitions }),
          ...(partitions !== null && force === 'true' ? { force: true } : {}),
          ...(compression === null ? {} : { compression }),
          ...(query.has('retention') ? { retentionMs: retentionMsOf(query) } : {}),
          ...(query.has('retention_bytes') ? { retentionBytes: retentionBytesOf(query) } : {}),
        }
        if (Object.keys(changes).length === 0)
          throw invalid(
            'change of a stream',
            'partitions, compression, retention or retention_bytes in the query',
          )
        return json({
          outcome: 'applied',
          ...jsonOf(await principal.service.streams.change(nameOf(part!), changes)),
        })
      },
    },
    {
      method: 'DELETE',
      path: '/streams/:name',
      summary: 'Deletes a stream with all its records',
      locate: locateStream,
      produces: ['application/json'],
      need: 'client',
      async serve({ principal }, [part]) {
        const name = nameOf(part!)
        await principal.service.streams.delete(name)
        return json({ outcome: 'applied', name })
      },
    },
  ]
}

const jsonOf = (stream: StreamRecord) => streamJson({ ...stream, compression: compressionOf(stream) })

function differingParameters(wanted: Omit<StreamOptions, 'ifMissing'>, stream: StreamRecord): string[] {
  const differs = {
    partitions: wanted.partitions !== stream.partitions,
    partitioner: wanted.partitioner !== parsePartitioner(stream.partitioner),
    compression: compressionOf(wanted) !== compressionOf(stream),
    retention: wanted.retentionMs !== stream.retentionMs,
    retention_bytes: wanted.retentionBytes !== stream.retentionBytes,
    compact_after: wanted.compactAfterMs !== stream.compactAfterMs,
  }
  return Object.entries(differs).flatMap(([name, isDifferent]) => (isDifferent ? [name] : []))
}

/** Returns the new or existing stream, or null if a precondition is false. */
async function createIf(
  request: HttpRequest,
  options: Omit<StreamOptions, 'ifMissing'>,
): Promise<StreamRecord | null> {
  const { streams } = request.principal.service
  const conditions = preconditionsOf(request) ?? { match: null, noneMatch: null }
  const allows = (exists: boolean) => failedCondition(conditions, { exists }) === null
  try {
    // The metadata shard decides atomically whether the name is taken.
    if (allows(false)) return await streams.create({ ...options, ifMissing: allows(true) })
    // A PUT does not change an existing stream.
    return allows(true) ? (await streams.describe(options.name)).stream : null
  } catch (error) {
    if (hasCode(error, 'STREAM_EXISTS', 'NO_SUCH_STREAM')) return null
    throw error
  }
}

export const locateStream: NonNullable<Route['locate']> = ({ principal }, [part]) =>
  principal.service.streams.find(nameOf(part!), 0)

/** Throws INVALID_ARGUMENT. */
export function nameOf(part: string): string {
  const bytes = bytesOfPart(part)
  const name = bytes.toString()
  if (Buffer.from(name).equals(bytes)) return name
  throw invalid('stream name', 'UTF-8')
}

const retentionMsOf = (query: HttpRequest['query']) =>
  amountOf(query, 'retention', parseDuration, 'a duration such as 36h or 7d')
const retentionBytesOf = (query: HttpRequest['query']) =>
  amountOf(query, 'retention_bytes', parseSize, 'a size such as 512MiB or 1GiB')

/** Returns null for no limit. */
function amountOf(
  query: HttpRequest['query'],
  name: string,
  parse: (text: string) => number | undefined,
  accepted: string,
): number | null {
  const text = query.get(name)
  if (text === null || text === 'none') return null
  const amount = parse(text)
  if (amount === undefined || amount === 0) throw invalid(name, accepted)
  return amount
}
