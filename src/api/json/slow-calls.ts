/** The JSON form of the slow log, shared by the CLI (`-o json`), the HTTP API and the web UI. */
import type { SlowCall, SlowLogResponse } from '../../gen/roundhouse/v1/admin.ts'
import { partsOf, type SlowPart } from '../slow-calls.ts'
import { type JsonBytes, jsonOf } from './bytes.ts'

export interface SlowCallJson {
  readonly node_id: string
  readonly id: number
  readonly time: string
  readonly protocol: string
  readonly client: string
  readonly command: string
  readonly key: JsonBytes | null
  readonly key_kind: string | null
  readonly database: number
  readonly error: string | null
  readonly duration_us: number
  readonly parts_us: Readonly<Record<SlowPart, number>>
  readonly cause: string
  readonly cause_node: string
  readonly shard: number | null
  readonly reason: string
}

export interface SlowLogJson {
  readonly calls: readonly SlowCallJson[]
  readonly missing_nodes: readonly string[]
}

export function slowLogJson({ calls, missingNodes }: SlowLogResponse): SlowLogJson {
  return { calls: calls.map(callJson), missing_nodes: missingNodes }
}

function callJson(call: SlowCall): SlowCallJson {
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
