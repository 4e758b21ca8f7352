/** `client.top`: what makes the cluster busy. */
import { type TopSort, type TopView, topDurationMs, topRows, topSorts, topViews } from '../../base/api/top.ts'
import type { Duration } from '../core/input.ts'
import { duration, integer, oneOf, optionsOf } from '../core/options.ts'
import type { AdminOf } from './admin.ts'

export interface TopOptions {
  /** What a row stands for. Defaults to `key`. */
  readonly by?: TopView | undefined
  /** What ranks the rows. Defaults to `calls`. */
  readonly sort?: TopSort | undefined
  /** How long to sample, from 100 ms to `1m`. Defaults to `3s`. It does not count toward the client's timeout. */
  readonly duration?: Duration | undefined
  /** Counts only the calls that use this shard. */
  readonly shard?: number | undefined
  /** The number of rows, from 1 to 100. Defaults to 20. */
  readonly limit?: number | undefined
}

export interface TopRates {
  readonly readsPerSecond: number
  readonly writesPerSecond: number
  /** The size of the arguments and the replies. */
  readonly bytesPerSecond: number
  /** The estimated processor time of the calls, without any wait. 1,000,000 is one core. */
  readonly timeUsPerSecond?: number | undefined
}

export interface TopRow extends TopRates {
  /** `key`, `geo`, `channel`, `prefix`, `stream`, `shard`, `client` or `command`. */
  readonly kind: string
  /** As UTF-8. null if you may not see it. A client without a name has that of its host. */
  readonly name: string | null
  readonly database: number
  readonly partition: number | null
  readonly user: string | null
  /** The row's part of all calls, bytes or time, from 0 to 1. */
  readonly share: number
  /** null unless all of the row's calls used one shard. */
  readonly shard: number | null
  readonly leader: string | null
  /** The nodes that the clients called, each with its part of the row. The largest comes first. */
  readonly calledNodes: readonly { readonly nodeId: string; readonly share: number }[]
}

export interface Top {
  readonly total: TopRates
  /** Busiest first. */
  readonly rows: readonly TopRow[]
  /** The nodes that did not respond. The calls of their clients are not counted. */
  readonly missingNodes: readonly string[]
}

export async function readTop(admin: AdminOf, options?: TopOptions): Promise<Top> {
  const known = {
    by: oneOf(...topViews),
    sort: oneOf(...topSorts),
    duration: duration(1, topDurationMs.min, topDurationMs.max),
    shard: integer(0),
    limit: integer(1, topRows.max),
  }
  const { by = '', sort = '', duration: durationMs = 0, shard, limit = 0 } = optionsOf(options, known, 'TOP')
  const { total, rows, missingNodes } = await admin().top({
    by,
    sort,
    durationMs,
    shard,
    limit,
  })
  return {
    total: total!,
    rows: rows.map(row => ({
      kind: row.kind,
      name: row.name?.toString() ?? null,
      database: row.database,
      partition: row.partition ?? null,
      user: row.user || null,
      share: row.share,
      shard: row.shard ?? null,
      leader: row.leader || null,
      calledNodes: row.calledNodes,
      ...row.rates!,
    })),
    missingNodes,
  }
}
