/** Admin.SlowLog, which the HTTP API also serves. */
import { partsOf, slowCallsLimit } from '../../api/slow-calls.ts'
import { RoundhouseError } from '../../errors.ts'
import type { SlowLogRequest, SlowLogResponse } from '../../gen/roundhouse/v1/admin.ts'
import type { Service } from '../../node/ports.ts'

export async function slowLogMessage(
  service: Service,
  { nodeId, limit }: SlowLogRequest,
): Promise<SlowLogResponse> {
  if (limit > slowCallsLimit.max)
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: 'limit',
      accepted: `at most ${slowCallsLimit.max}`,
    })
  const query = { node: nodeId || undefined, limit: limit || slowCallsLimit.fallback }
  const { calls, missing } = await service.slowCalls(query)
  return {
    missingNodes: [...missing],
    calls: calls.map(call => ({
      nodeId: call.node,
      id: BigInt(call.id),
      timeMs: BigInt(call.timeMs),
      protocol: call.protocol,
      client: call.client,
      command: call.command,
      key: Buffer.from(call.subject?.name ?? '', 'latin1'),
      keyKind: call.subject?.kind ?? '',
      database: call.subject?.database ?? 0,
      errorCode: call.error,
      durationUs: BigInt(call.durationUs),
      partsUs: partsOf(part => BigInt(call.partsUs[part])),
      cause: call.cause,
      causeNode: call.causeNode,
      shard: call.shard ?? undefined,
      reason: call.reason,
    })),
  }
}
