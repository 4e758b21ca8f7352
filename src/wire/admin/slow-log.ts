/** The call that reads the slow log. */
import { slowLogJson } from '../../base/api/json/slow-calls.ts'
import { partsOf, slowCallSorts, slowCallsLimit } from '../../base/api/slow-calls.ts'
import { invalid } from '../../base/errors.ts'
import type { SlowCall as ProtoCall } from '../../base/gen/roundhouse/v1/admin.ts'
import type { SlowCall, SlowCalls, SlowCallsQuery, Subject } from '../../cluster/node/slow-log/ports.ts'
import type { Operation } from '../auth/operation.ts'
import { keyObject, knowsStream, type Rights } from '../auth/rules/rights.ts'
import type { AdminCalls } from './call.ts'
import { integer, microseconds, text, time, timeForms } from './parameters.ts'

const { max, fallback } = slowCallsLimit

/** Removes the names that the caller could not list. The calls stay, because their times reveal no data. */
export const visibleSlowCalls: Operation<SlowCallsQuery, SlowCalls> = {
  need: 'monitor',
  audit: null,
  async run(query, node, { guard }) {
    const { calls, missing } = await node.slowCalls(query)
    const rights = guard.rights()
    return {
      calls: calls.map(call => (maySee(rights, call.subject) ? call : { ...call, subject: null })),
      missing,
    }
  },
}

export function maySee(rights: Rights, subject: Subject | null): boolean {
  if (subject === null) return true
  const { kind, name, database } = subject
  if (kind === 'stream') return knowsStream(rights, `stream:${name}`)
  return rights.may('read', kind === 'key' ? keyObject(database, name) : `${kind}:${name}`)
}

export const slowLogCalls = {
  slowLog: {
    need: 'status',
    audit: null,
    routes: [
      {
        method: 'GET',
        path: '/slowlog',
        summary: 'Returns the latest slow calls and where their time went, as `slowlog -o json` does',
        parameters: {
          limit: integer(1, max)('limit', `The number of calls, from 1 to ${max} (default ${fallback})`),
          nodeId: text('node', 'Only the calls that clients sent to the node with this ID'),
          sinceMs: time('since', `Only the calls that ended then or later: ${timeForms}`),
          minUs: microseconds('min', 'Only the calls that took at least this long, such as 500ms'),
          sort: text('sort', 'time (newest first, the default) or duration (slowest first)'),
        },
        json: slowLogJson,
      },
    ],
    async run({ nodeId, limit, sinceMs, minUs, sort: given }, node, caller) {
      if (limit > max) throw invalid('limit', `at most ${max}`)
      const sort = slowCallSorts.find(each => each === (given || 'time'))
      if (sort === undefined) throw invalid('sort', slowCallSorts.join(' or '))
      const query = {
        node: nodeId || undefined,
        limit: limit || fallback,
        sinceMs: Number(sinceMs),
        minUs: Number(minUs),
        sort,
      }
      const { calls, missing } = await visibleSlowCalls.run(query, node, caller)
      return { calls: calls.map(callMessage), missingNodes: [...missing], sort }
    },
  },
} satisfies Partial<AdminCalls>

function callMessage({ node, subject, error, ...call }: SlowCall): ProtoCall {
  return {
    ...call,
    nodeId: node,
    id: BigInt(call.id),
    timeMs: BigInt(call.timeMs),
    key: Buffer.from(subject?.name ?? '', 'latin1'),
    keyKind: subject?.kind ?? '',
    database: subject?.database ?? 0,
    errorCode: error,
    durationUs: BigInt(call.durationUs),
    partsUs: partsOf(part => BigInt(call.partsUs[part])),
    shard: call.shard ?? undefined,
  }
}
