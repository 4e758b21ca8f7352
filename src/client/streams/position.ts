import { ConsumeRequest, From, LogClient } from '../../base/gen/log/v1/log.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { type Deadline, sendRequest, unary } from '../core/pending-call.ts'
import type { Position } from './consume-options.ts'
import type { PartitionInfo } from './streams.ts'

/** Returns the offset that a position has in a partition whose range is known. An offset is returned unchecked. */
export async function offsetOf(
  { engine, timeoutMs, signal }: Deadline & { readonly engine: Engine },
  stream: { readonly name: string; readonly id: number },
  { partition, start, end, lastMs }: PartitionInfo,
  position: Position,
): Promise<number> {
  if (typeof position === 'number') return position
  if (position === 'earliest') return start!
  if (position === 'latest' || lastMs === null || lastMs < position.getTime()) return end!
  const request = ConsumeRequest.fromPartial({
    stream: stream.name,
    streamId: BigInt(stream.id),
    partition,
    from: From.TIMESTAMP,
    timestampMs: BigInt(position.getTime()),
    linearizable: true,
  })
  try {
    const call = unary(LogClient, log => log.consume, request)
    const { record } = await sendRequest(engine, { name: 'CONSUME', access: 'read', timeoutMs, signal }, call)
    return Math.min(end!, Number(record?.offset ?? end))
  } catch (error) {
    if (error instanceof CallError && error.code === 'OFFSET_OUT_OF_RANGE') return end!
    throw error
  }
}
