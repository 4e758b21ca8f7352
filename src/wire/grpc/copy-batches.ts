/** Converts the Kafka batches of Streams.CopyBatches to the runs of one copy. As for a producer, compressed ones stay compressed. */
import { invalid, RemoteError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import type { CopiedRun, RunsCopy } from '../../core/commands/streams/stream-fill.ts'
import { limits } from '../../core/keyspace/limits.ts'
import { producerTimestampMsMax } from '../../core/keyspace/streams/record-positions.ts'
import { errorCodes, KafkaError } from '../kafka/errors.ts'
import { appendTimeOf, batchAt } from '../kafka/records/batch-format.ts'
import { decodeBatch, type RecordRules } from '../kafka/records/decode-batch.ts'

/** A run takes three arguments of the entry. The bytes leave space for the numbers among them. */
const copyLimits = { runsMax: 5_000, bytesMax: 7 * 2 ** 20, runRecordsMax: limits.firstArgumentsMax }

/** The source has applied the topic's rules, which may have changed since. */
const rules: RecordRules = {
  recordBytesMax: copyLimits.bytesMax,
  needsKeys: false,
  earliestMs: 0,
  latestMs: producerTimestampMsMax,
}

/** A time beyond the shard's clock stands for the time of the append. */
const appendMs = Number.MAX_SAFE_INTEGER

interface Request {
  readonly name: string
  readonly from: number
  readonly to: number
  readonly batches: readonly Buffer[]
}

/** Takes as many batches as fit in one entry. Throws INVALID_ARGUMENT, and TOO_LARGE if the first does not fit. */
export function* runsOf(streams: StreamService, { name, from, to, batches }: Request): Pausable<RunsCopy> {
  const keepsCompression = streams.keepsCompression(name)
  const runs: { offset: number; count: number; timeMs: number; parts: Bytes[] }[] = []
  let bytes = 0
  let end = to
  for (const batch of batches) {
    const offset = batch.length < batchAt.records ? from : Number(batch.readBigInt64BE(batchAt.baseOffset))
    const decoded = yield* decode(batch, offset, keepsCompression)
    const compressing = decoded && streams.compressing(name, decoded)
    const records = compressing === null ? decoded : yield* compressing
    const last = runs.at(-1)
    bytes += records?.bytes.length ?? 0
    if (
      records === null ||
      records.count > copyLimits.runRecordsMax ||
      bytes > copyLimits.bytesMax ||
      runs.length === copyLimits.runsMax
    ) {
      if (last === undefined)
        throw new RemoteError(
          'TOO_LARGE',
          `the batch at offset ${offset} is too large to be copied whole; copy its records`,
        )
      end = last.offset + last.count
      break
    }
    const timeMs = Math.max(0, appendTimeOf(batch) ?? appendMs)
    // Small batches share a run, because each run costs a write to the log.
    if (
      last?.timeMs === timeMs &&
      last.offset + last.count === offset &&
      last.count + records.count <= copyLimits.runRecordsMax
    ) {
      last.count += records.count
      last.parts.push(records.bytes)
    } else runs.push({ offset, count: records.count, timeMs, parts: [records.bytes] })
    yield
  }
  const joined = runs.map(
    ({ offset, count, timeMs, parts }): CopiedRun => ({
      offset,
      count,
      timeMs,
      packed: Buffer.concat(parts),
    }),
  )
  return { from, to: end, runs: joined }
}

/** Returns null if the batch or one of its records is too large. */
function* decode(batch: Buffer, offset: number, keepsCompression: boolean) {
  try {
    return (yield* decodeBatch(batch, { rules, keepsCompression, keepsAppendTime: true })).records
  } catch (error) {
    if (!(error instanceof KafkaError)) throw error
    if (error.errorCode === errorCodes.MESSAGE_TOO_LARGE) return null
    throw invalid(`batch at offset ${offset}: ${error.message}`, 'a batch that a Kafka producer may send')
  }
}
