/** `client.slowLog`: the latest slow calls of the cluster. */
import { partsOf, type SlowPart } from '../../api/slow-calls.ts'
import type { SlowCall as ProtoCall } from '../../gen/roundhouse/v1/admin.ts'
import { integer, optionsOf, text } from '../core/options.ts'
import type { AdminOf } from './admin.ts'

export interface SlowLogOptions {
  /** The number of calls, from 1 to 1,024. Defaults to 100. */
  readonly limit?: number | undefined
  /** Returns only the calls that clients sent to the node with this ID. */
  readonly node?: string | undefined
}

export interface SlowCall {
  /** The node that the client called, and its ID for the entry. */
  readonly node: string
  readonly id: number
  /** When the call ended, in ms since 1970. */
  readonly timeMs: number
  readonly protocol: string
  /** The client's address and port. */
  readonly client: string
  readonly command: string
  /** The first key, the stream or the geo namespace, as UTF-8. null if there is none or you may not see it. */
  readonly key: string | null
  readonly database: number
  /** The code of the call's error, or null. */
  readonly error: string | null
  readonly durationUs: number
  /** They add up to `durationUs`. */
  readonly partsUs: Readonly<Record<SlowPart, number>>
  /** What took the most time, such as `journal_sync`, and where. */
  readonly cause: string
  readonly causeNode: string
  readonly shard: number | null
  /** The cause in words. */
  readonly reason: string
}

export interface SlowLog {
  /** Newest first. */
  readonly calls: readonly SlowCall[]
  /** The nodes that did not respond, or that run a release without this log. */
  readonly missingNodes: readonly string[]
}

export async function readSlowLog(admin: AdminOf, options?: SlowLogOptions): Promise<SlowLog> {
  const name = 'SLOWLOG'
  const { limit = 0, node = '' } = optionsOf(options, { limit: integer(1), node: text }, name)
  const { calls, missingNodes } = await admin(name).slowLog({ nodeId: node, limit })
  return { calls: calls.map(callOf), missingNodes }
}

function callOf(call: ProtoCall): SlowCall {
  return {
    node: call.nodeId,
    id: Number(call.id),
    timeMs: Number(call.timeMs),
    protocol: call.protocol,
    client: call.client,
    command: call.command,
    key: call.keyKind === '' ? null : call.key.toString(),
    database: call.database,
    error: call.errorCode || null,
    durationUs: Number(call.durationUs),
    partsUs: partsOf(part => Number(call.partsUs?.[part] ?? 0)),
    cause: call.cause,
    causeNode: call.causeNode,
    shard: call.shard ?? null,
    reason: call.reason,
  }
}
