/** The cluster as a target of `import`, and of a restore by commands. */
import { headerInputs } from '../../api/json/record.ts'
import { compressionField } from '../../api/streams/compression.ts'
import { partitionerField } from '../../api/streams/partitioner.ts'
import type { CommandTarget } from '../../backup/restore/by-commands.ts'
import { outcomesOf, type Staging } from '../../backup/restore/key-writer.ts'
import type { TimedRecord } from '../../backup/restore/write-back.ts'
import type { Client } from '../../client/client.ts'
import type { AtomicCommand } from '../../client/commands/atomic.ts'
import { CallError } from '../../client/core/call-error.ts'
import { RemoteError, RoundhouseError } from '../../errors.ts'
import { Record } from '../../gen/log/v1/log.ts'
import { CreateStreamRequest, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import type { Nodes } from '../core/connection.ts'
import { streamsOf } from './backup.ts'

/** With `isStaged`, clients never see a part of a large key. */
export function targetOf(nodes: Nodes, client: Client<Buffer>, isStaged = false): CommandTarget {
  const clientOf = async (database: number) =>
    database === 0 ? client : (await nodes.inDatabase(database)).connected()
  const rangeOf = async (stream: string, partition: number) => {
    const { parts } = await client.streams.describe(stream)
    const { start, end, error } = parts[partition]!
    if (start === null || end === null) throw new RoundhouseError('NOT_READY', { why: error ?? stream })
    return { start, end }
  }
  return {
    ...(isStaged ? { staging: stagingOf(client) } : {}),
    inDatabase: async database => targetOf(nodes, await clientOf(database), isStaged),
    run: (command, args) => client.run(command, ...args),
    load: async keys => outcomesOf(String(await client.run('KEY.LOAD', ...keys.flat()))),
    streams: async () => new Map((await streamsOf(nodes)).map(({ name, id }) => [name, id])),
    createStream: async ({
      name,
      partitions,
      partitioner,
      compression,
      kafkaConfigs = {},
      compactAfterMs,
      leastId,
    }) => {
      // No stream has this name, unless the response to an earlier attempt was lost.
      const request = CreateStreamRequest.fromPartial({
        name,
        partitions,
        leastId: BigInt(leastId),
        ifMissing: true,
        kafkaConfigs,
        ...(compactAfterMs === null ? {} : { compactAfterMs: BigInt(compactAfterMs) }),
        ...partitionerField(partitioner),
        ...compressionField(compression),
      })
      const { stream } = await nodes.call('write', StreamsClient, streams => streams.create, request)
      return Number(stream!.id)
    },
    restoreRetention: async ({ name, retention_ms: retentionMs, retention_bytes: retentionBytes }) => {
      await client.streams.change(name, { retentionMs, retentionBytes })
    },
    deleteStream: name => client.streams.delete(name),
    rangeOf,
    copy: async (name, partition, offset, records, sparseOffsets) => {
      const offsets = (sparseOffsets ?? []).map(BigInt)
      const request = { name, partition, offset: BigInt(offset), records: records.map(recordOf), offsets }
      try {
        await nodes.call('write', StreamsClient, streams => streams.copy, request)
      } catch (error) {
        // If the first attempt was applied and its response was lost, the retry finds the records already there.
        const isOutOfRange = error instanceof RemoteError && error.code === 'OFFSET_OUT_OF_RANGE'
        const lastOffset = sparseOffsets?.at(-1) ?? offset + records.length - 1
        if (!isOutOfRange || (await rangeOf(name, partition)).end !== lastOffset + 1) throw error
      }
    },
    produce: (stream, partition, record) => {
      const pairs = headerInputs(record)
      return client.produce(stream, { ...record, headers: pairs }, partition === null ? {} : { partition })
    },
    truncate: async (stream, partition, before) => {
      await client.streams.truncate(stream, { partition, before })
    },
  }
}

/** Staging is for keys that clients may read while they are being written. */
function stagingOf(client: Client<Buffer>): Staging {
  return {
    has: async key => Number(await client.run('EXISTS', key)) === 1,
    publish: async (staged, key, expiresAtMs, existing) => {
      const expiry = expiresAtMs === null ? ['PERSIST', staged] : ['PEXPIREAT', staged, expiresAtMs]
      const command = existing === 'new' ? 'RENAMENX' : 'RENAME'
      const operations = [expiry, [command, staged, key], ['DEL', staged]] as const
      try {
        const { replies } = await client.atomic(operations as readonly AtomicCommand[])
        return existing === 'new' && Number(replies[1]) === 0 ? 'kept' : 'keys'
      } catch (error) {
        if (!(error instanceof CallError) || error.code !== 'NO_SUCH_KEY') throw error
        // The key expired before it could be renamed, and nothing was changed.
        await client.run('UNLINK', staged, ...(existing === 'new' ? [] : [key]))
        return 'expired'
      }
    },
    remove: async staged => void (await client.run('UNLINK', staged)),
  }
}

function recordOf({ timestampMs, producerTimestampMs, key, ...record }: TimedRecord): Record {
  const timed = {
    ...record,
    timestampMs: BigInt(timestampMs),
    ...(producerTimestampMs === undefined ? {} : { producerTimestampMs: BigInt(producerTimestampMs) }),
  }
  return Record.fromPartial(key === undefined ? timed : { ...timed, key })
}
