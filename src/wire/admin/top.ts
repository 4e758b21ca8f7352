/** The call that samples the cluster's load. */
import { topJson } from '../../base/api/json/top.ts'
import { topDurationMs, topRows, topSorts, topViews } from '../../base/api/top.ts'
import { invalid } from '../../base/errors.ts'
import type { TopRates } from '../../base/gen/roundhouse/v1/admin.ts'
import { formatDuration } from '../../base/lib/units.ts'
import { weightOf } from '../../cluster/node/top/heavy-rows.ts'
import type { Counts, Label } from '../../cluster/node/top/ports.ts'
import type { Rights } from '../auth/rules/rights.ts'
import type { AdminCalls } from './call.ts'
import { integer, milliseconds, shard, text } from './parameters.ts'
import { maySee } from './slow-log.ts'

const durations = `${formatDuration(topDurationMs.min)} to ${formatDuration(topDurationMs.max)}`

export const topCalls = {
  top: {
    need: 'status',
    audit: null,
    routes: [
      {
        method: 'GET',
        path: '/top',
        summary:
          'Samples the calls of all nodes and returns the busiest keys or clients, as `top -o json` does',
        parameters: {
          by: text('by', `What a row stands for: ${topViews.join(', ')} (default key)`),
          sort: text('sort', 'calls (the default), bytes or time'),
          durationMs: milliseconds(
            'duration',
            `How long to sample, from ${durations} (default ${formatDuration(topDurationMs.fallback)})`,
          ),
          shard: shard('shard', 'Only the calls that use this shard'),
          limit: integer(1, topRows.max)(
            'limit',
            `The number of rows, from 1 to ${topRows.max} (default ${topRows.fallback})`,
          ),
        },
        json: topJson,
      },
    ],
    async run(request, node, { guard }) {
      const by = choiceOf('by', request.by, topViews)
      const sort = choiceOf('sort', request.sort, topSorts)
      const durationMs = request.durationMs || topDurationMs.fallback
      if (durationMs < topDurationMs.min || durationMs > topDurationMs.max)
        throw invalid('duration', durations)
      if (request.limit > topRows.max) throw invalid('limit', `at most ${topRows.max}`)
      const { total, rows, missing } = await node.top({ by, sort, durationMs, shard: request.shard })
      const rights = guard.rights()
      return {
        by,
        sort,
        durationMs,
        total: ratesOf(total),
        rows: rows.slice(0, request.limit || topRows.fallback).map(row => ({
          kind: row.label.kind,
          name: isVisible(rights, row.label) ? Buffer.from(row.label.name, 'latin1') : undefined,
          database: row.label.database,
          partition: row.label.partition,
          user: row.label.user ?? '',
          rates: ratesOf(row),
          share: rounded(Math.min(1, weightOf(row, sort) / (weightOf(total, sort) || 1)), 4),
          shard: row.shard ?? undefined,
          leader: row.leader ?? '',
          calledNodes: row.called.map(({ nodeId, share }) => ({ nodeId, share: rounded(share, 4) })),
        })),
        missingNodes: [...missing],
      }
    },
  },
} satisfies Partial<AdminCalls>

function choiceOf<Choice extends string>(what: string, given: string, choices: readonly Choice[]): Choice {
  const choice = given === '' ? choices[0] : choices.find(each => each === given)
  if (choice === undefined) throw invalid(what, `one of ${choices.join(', ')}`)
  return choice
}

function isVisible(rights: Rights, { kind, name, database, example }: Label): boolean {
  // CLIENT LIST shows clients and their users to the same callers.
  if (kind === 'client' || kind === 'command' || kind === 'shard') return true
  return maySee(
    rights,
    kind === 'prefix' ? { kind: 'key', name: example!, database } : { kind, name, database },
  )
}

function ratesOf({ reads, writes, bytes, timeUs }: Counts): TopRates {
  return {
    readsPerSecond: rounded(reads, 2),
    writesPerSecond: rounded(writes, 2),
    bytesPerSecond: rounded(bytes, 0),
    timeUsPerSecond: rounded(timeUs, 0),
  }
}

const rounded = (value: number, digits: number): number => Number(value.toFixed(digits))
