/** The JSON form of the slow log, shared by the CLI (`-o json`), the HTTP API and the web UI. */
import type { SlowCall, SlowLogResponse } from '../../gen/roundhouse/v1/admin.ts'
import { partsOf } from '../slow-calls.ts'
import { jsonOf } from './bytes.ts'

export type SlowLogJson = ReturnType<typeof slowLogJson>
export type SlowCallJson = ReturnType<typeof callJson>

export function slowLogJson({ calls, missingNodes }: SlowLogResponse) {
  return { calls: calls.map(callJson), missing_nodes: missingNodes }
}

function callJson(call: SlowCall) {
  return {
    node_id: call.nodeId,
    id: Number(call.id),
    time: new Date(Number(call.timeMs)).toISOString(),
    protocol: call.protocol,
    client: call.client,
    command: call.command,
    key: call.keyKind === '' ? null : jsonOf(call.key),
    key_kind: call.keyKind || null,
    database: call.database,
    error: call.errorCode || null,
    duration_us: Number(call.durationUs),
    parts_us: partsOf(part => Number(call.partsUs?.[part] ?? 0)),
    cause: call.cause,
    cause_node: call.causeNode,
    shard: call.shard ?? null,
    reason: call.reason,
  }
}
