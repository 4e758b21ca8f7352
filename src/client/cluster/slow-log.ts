/** `client.slowLog`: the latest slow calls of the cluster. */
import { partsOf, type SlowCallSort, type SlowPart, slowCallSorts } from '../../base/api/slow-calls.ts'
import type { SlowCall as ProtoCall } from '../../base/gen/roundhouse/v1/admin.ts'
import type { Duration } from '../core/input.ts'
import { duration, integer, oneOf, optionsOf, text } from '../core/options.ts'
import type { AdminOf } from './admin.ts'
import { bigintOf, time } from './events.ts'

export interface SlowLogOptions {
  /** The number of calls, from 1 to 1,024. Defaults to 100. */
  readonly limit?: number | undefined
  /** Returns only the calls that clients sent to the node with this ID. */
  readonly node?: string | undefined
  /** Returns only the calls that ended then or later: a Date or ms since 1970. */
  readonly since?: Date | number | undefined
  /** Returns only the calls that took at least this long, in ms or as a string such as `2s`. */
  readonly min?: Duration | undefined
  /** `time` returns the newest calls first, and is the default. `duration` returns the slowest first. */
  readonly sort?: SlowCallSort | undefined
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
  readonly calls: readonly SlowCall[]
  /** The nodes that did not respond. */
  readonly missingNodes: readonly string[]
}

export async function readSlowLog(admin: AdminOf, options?: SlowLogOptions): Promise<SlowLog> {
  const name = 'SLOWLOG'
  const known = {
    limit: integer(1),
    node: text,
    since: time,
    min: duration(1, 0),
    sort: oneOf(...slowCallSorts),
  }
  const { limit = 0, node = '', since, min = 0, sort = 'time' } = optionsOf(options, known, name)
  const request = { nodeId: node, limit, sinceMs: bigintOf(since) ?? 0n, minUs: BigInt(min) * 1_000n, sort }
  const response = await admin(name).slowLog(request)
  const { calls, missingNodes } = response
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
