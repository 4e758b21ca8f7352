/** The JSON form of `top`, shared by the CLI (`-o json`), the HTTP API and the web UI. */
import type { TopRates, TopResponse, TopRow } from '../../gen/roundhouse/v1/admin.ts'
import { jsonOf } from './bytes.ts'

export type TopJson = ReturnType<typeof topJson>
export type TopRowJson = ReturnType<typeof rowJson>

export function topJson({ by, sort, durationMs, total, rows, missingNodes }: TopResponse) {
  return {
    by,
    sort,
    duration_ms: durationMs,
    total: ratesJson(total!),
    rows: rows.map(rowJson),
    missing_nodes: missingNodes,
  }
}

function rowJson(row: TopRow) {
  return {
    kind: row.kind,
    name: row.name === undefined ? null : jsonOf(row.name),
    database: row.database,
    partition: row.partition ?? null,
    user: row.user || null,
    ...ratesJson(row.rates!),
    share: row.share,
    shard: row.shard ?? null,
    leader: row.leader || null,
    called_nodes: row.calledNodes.map(({ nodeId, share }) => ({ node_id: nodeId, share })),
  }
}

function ratesJson({ readsPerSecond, writesPerSecond, bytesPerSecond, timeUsPerSecond }: TopRates) {
  return {
    reads_per_second: readsPerSecond,
    writes_per_second: writesPerSecond,
    bytes_per_second: bytesPerSecond,
    time_us_per_second: timeUsPerSecond ?? null,
  }
}
