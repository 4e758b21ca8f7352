/** A cluster as the source of a backup. */

import { checkedLevel } from '../../../backup/cluster-level.ts'
import type { BackupSource } from '../../../backup/dump/backup.ts'
import { paced, type ReadCopy } from '../../../backup/dump/pull.ts'
import { kafkaConfigsField, type StreamEntry } from '../../../backup/format/manifest.ts'
import { catalogOf } from '../../../backup/import/streams/reads.ts'
import { slotsOfShard, tagOfSlot } from '../../../base/api/slot.ts'
import { compressionField } from '../../../base/api/streams/compression.ts'
import { partitionerField } from '../../../base/api/streams/partitioner.ts'
import { AdminService, ReadCopyRequest } from '../../../base/gen/roundhouse/v1/admin.ts'
import type { ListStreamsResponse } from '../../../base/gen/roundhouse/v1/streams.ts'
import { encodeMessage, strictReader } from '../../../base/net/grpc/proto-io.ts'
import { fetchStatus, withRetries } from '../core/calls.ts'
import type { Nodes } from '../core/connection.ts'
import { BulkConnections } from './bulk-connection.ts'

/** A node that takes longer for a chunk may be frozen. */
const chunkMsMax = 7_000

/** The caller must close the source. */
export async function sourceOf(nodes: Nodes, isFullSpeed = false): Promise<BackupSource & { close(): void }> {
  const status = await fetchStatus(nodes.bound())
  checkedLevel(nodes.address, status)
  const connections = new BulkConnections(nodes)
  const close = () => {
    nodes.signal.removeEventListener('abort', close)
    connections.close()
  }
  nodes.signal.addEventListener('abort', close)
  const read = readerOf(nodes, connections)
  return {
    close,
    clusterId: status.clusterId,
    shardCount: async () => (await nodes.admin('map', {})).shardCount,
    streams: async () => entriesOf(await catalogOf(nodes)),
    takeBarrier: async () => {
      const { shards: barriers, heldMs } = await nodes.admin('cut', {}, nodes.timeoutMs)
      return {
        heldMs,
        shards: barriers.map(({ nodeId: node, index }) => ({ node, index: Number(index) })),
      }
    },
    copy: (shard, barrier, shardCount) =>
      withRetries(nodes, async () => {
        const at = barrier === null ? {} : { cut: { nodeId: barrier.node, index: BigInt(barrier.index) } }
        // A concurrent second attempt would only slow the node down.
        const found = await nodes.admin('copyShard', { shardId: shard, shardCount, ...at }, nodes.timeoutMs)
        return {
          node: found.nodeId,
          id: found.copyId,
          processId: found.processId,
          index: Number(found.index),
          term: Number(found.term),
          parts: found.parts.map(({ name, bytes, crc32 }) => ({ name, bytes: Number(bytes), crc: crc32 })),
        }
      }),
    read: isFullSpeed ? read : paced(read),
    databaseLimits: async () => (await nodes.admin('listDatabases', { limitsOnly: true })).databases,
    featureLevel: () => clusterLevelOf(nodes),
    revisionOf: async (shard, shardCount) => {
      // Any key of the shard works, because the response carries the shard's revision.
      const key = `{${tagOfSlot(slotsOfShard(shard, shardCount).from)}}`
      return Number((await nodes.run('GET', [key])).revision)
    },
    drop: async ({ node: nodeId, id: copyId }) => {
      await nodes.admin('dropCopy', { nodeId, copyId })
    },
  }
}

export async function clusterLevelOf(nodes: Nodes): Promise<number> {
  const status = await fetchStatus(nodes)
  return checkedLevel(nodes.address, status)
}

/** The protobuf tag of `ReadCopyResponse.bytes`. */
const chunkTag = (1 << 3) | 2

/** Reads over a bulk connection. After any failure, the ordinary call finds another node or reports the reason. */
function readerOf(nodes: Nodes, connections: BulkConnections): ReadCopy {
  return async ({ node: nodeId, id: copyId }, part, position, length) => {
    const request = { nodeId, copyId, part, position: BigInt(position), length }
    if (nodes.address !== null && !nodes.signal.aborted) {
      const parts = [encodeMessage(ReadCopyRequest, request)]
      const attempt = await connections.to(nodes.address).call(AdminService.readCopy.path, parts, chunkMsMax)
      // The generated decoder would copy the chunk.
      const reader = attempt.ok && attempt.response.length > length ? strictReader(attempt.response) : null
      if (reader?.uint32() === chunkTag) return reader.bytes()
    }
    const call = () => nodes.admin('readCopy', request)
    return (await withRetries(nodes, call)).bytes
  }
}

function entriesOf({ streams }: ListStreamsResponse): StreamEntry[] {
  return streams.map(
    ({
      name,
      id,
      partitions,
      retentionMs,
      retentionBytes,
      compactAfterMs,
      partitioner,
      compression,
      kafkaConfigs,
      slots,
      restored,
      firstPartitions,
      originId,
      originNonce,
    }) => ({
      name,
      id: Number(id),
      partitions,
      retention_ms: retentionMs === undefined ? null : Number(retentionMs),
      retention_bytes: retentionBytes === undefined ? null : Number(retentionBytes),
      compact_after_ms: compactAfterMs === undefined ? null : Number(compactAfterMs),
      ...partitionerField(partitioner),
      ...compressionField(compression),
      ...kafkaConfigsField(kafkaConfigs),
      ...(slots.length === 0 ? {} : { slots }),
      ...(restored && { restored }),
      ...(firstPartitions === undefined ? {} : { first_partitions: firstPartitions }),
      ...(originId === undefined ? {} : { origin: { id: Number(originId), nonce: Number(originNonce) } }),
    }),
  )
}
