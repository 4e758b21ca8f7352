/** The cluster as a target of `import`. */
import { outcomesOf, type Staging } from '../../../backup/restore/key-writer.ts'
import type { TimedRecord, WriteTarget } from '../../../backup/restore/write-back.ts'
import { headerInputs } from '../../../base/api/json/record.ts'
import { type Partitioner, parsePartitioner } from '../../../base/api/streams/partitioner.ts'
import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import { ConsumeRequest, LogClient, Record } from '../../../base/gen/log/v1/log.ts'
import { CreateStreamRequest, StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import { emptyBytes, equalBytes } from '../../../base/lib/bytes.ts'
import type { Client } from '../../../client/client.ts'
import type { AtomicCommand } from '../../../client/commands/atomic.ts'
import { CallError } from '../../../client/core/call-error.ts'
import type { Nodes } from '../core/connection.ts'

interface CommandTarget extends WriteTarget {
  /** The names and current IDs of all streams. */
  streams(): Promise<ReadonlyMap<string, number>>
  /**
   * Creates a stream without retention, so that old records are not deleted before they can be read. Returns its
   * ID. Throws STREAM_EXISTS if one with other settings exists.
   */
  createStream(stream: {
    readonly name: string
    readonly partitions: number
    readonly compactAfterMs: number | null
    readonly partitioner?: Partitioner | undefined
    readonly kafkaConfigs?: Readonly<{ [name: string]: string }> | undefined
    readonly slots?: readonly number[] | undefined
  }): Promise<number>
  deleteStream(name: string): Promise<void>
}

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
  const requireRecord: CommandTarget['requireRecord'] = async (stream, partition, offset, given) => {
    const request = ConsumeRequest.fromPartial({
      stream,
      partition,
      offset: BigInt(offset),
      linearizable: true,
    })
    try {
      const { record } = await nodes.call('read', LogClient, log => log.consume, request)
      // A copied record never has a later timestamp than the original, whereas a producer's record has the time of its append.
      const isSame =
        record?.offset === BigInt(offset) &&
        record.timestampMs <= given.timestampMs &&
        equalBytes(record.value, given.value) &&
        equalBytes(record.key ?? emptyBytes, given.key ?? emptyBytes)
      if (isSame) return
    } catch (error) {
      if (!hasCode(error, 'RESTORING', 'OFFSET_OUT_OF_RANGE')) throw error
      // While clients are held, no producer can write either.
      if (error.code === 'RESTORING' && (await rangeOf(stream, partition)).end > offset) return
    }
    throw new RoundhouseError('OFFSET_TAKEN', { stream, partition, offset })
  }
  return {
    requireRecord,
    ...(isStaged ? { staging: stagingOf(client) } : {}),
    inDatabase: async database => targetOf(nodes, await clientOf(database), isStaged),
    run: (command, args) => client.run(command, ...args),
    load: async keys => outcomesOf(String(await client.run('KEY.LOAD', ...keys.flat()))),
    streams: async () => {
      const { streams } = await nodes.call('read', StreamsClient, each => each.list, {})
      return new Map(streams.map(({ name, id }) => [name, Number(id)]))
    },
    createStream: async ({ name, partitions, partitioner, kafkaConfigs = {}, compactAfterMs, slots }) => {
      const request = CreateStreamRequest.fromPartial({
        name,
        partitions,
        leastId: 1n,
        ifMissing: true,
        kafkaConfigs,
        ...(slots && { placement: { slots: [...slots] } }),
        ...(compactAfterMs === null ? {} : { compactAfterMs: BigInt(compactAfterMs) }),
        partitioner: parsePartitioner(partitioner),
      })
      const { stream } = await nodes.call('write', StreamsClient, streams => streams.create, request)
      // The stream may have existed: an earlier attempt or a client may have created it.
      const isSame =
        stream!.partitions === partitions &&
        stream!.compactAfterMs === request.compactAfterMs &&
        (stream!.retentionMs ?? stream!.retentionBytes) === undefined &&
        parsePartitioner(stream!.partitioner) === request.partitioner &&
        Object.entries(kafkaConfigs).every(([config, value]) => stream!.kafkaConfigs[config] === value)
      if (!isSame) throw new RoundhouseError('STREAM_EXISTS', { stream: name })
      return Number(stream!.id)
    },
    deleteStream: name => client.streams.delete(name),
    rangeOf,
    copy: async (name, partition, offset, records, sparseOffsets, areGapsAborted) => {
      const offsets = (sparseOffsets ?? []).map(BigInt)
      const endOffset = areGapsAborted && offsets.length > 0 ? offsets.at(-1)! + 1n : undefined
      const request = {
        name,
        partition,
        offset: BigInt(offset),
        records: records.map(recordOf),
        offsets,
        endOffset,
      }
      try {
        await nodes.call('write', StreamsClient, streams => streams.copy, request)
      } catch (error) {
        // If the first attempt was applied and its response was lost, the retry finds the records already there.
        if (!hasCode(error, 'OFFSET_OUT_OF_RANGE')) throw error
        await requireRecord(
          name,
          partition,
          sparseOffsets?.at(-1) ?? offset + records.length - 1,
          records.at(-1)!,
        )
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
      const renaming = [expiry, [command, staged, key], ['DEL', staged]]
      const guard = existing === 'copied' ? ['KEY.MARKED', key, 'XX'] : ['KEY.MARKED', key]
      const isMarked = existing === 'marked' || existing === 'copied'
      const operations = isMarked ? [guard, ...renaming, ['KEY.MARK', key]] : renaming
      try {
        const { replies } = await client.atomic(operations as unknown as AtomicCommand[])
        return existing === 'new' && Number(replies[1]) === 0 ? 'kept' : 'keys'
      } catch (error) {
        // A client has written or deleted the key, or it has expired before it could be renamed. Nothing was changed.
        if (!(error instanceof CallError) || !['CONDITION_NOT_MET', 'NO_SUCH_KEY'].includes(error.code))
          throw error
        await client.run('UNLINK', staged, ...(existing === 'replace' ? [key] : []))
        return error.code === 'NO_SUCH_KEY' ? 'expired' : 'kept'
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
