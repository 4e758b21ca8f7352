/** Reports how full the session and receipt tables of this node's shards are, in the log and in metrics. */

import { isError } from '../../base/errors.ts'
import type { SessionUsage } from '../../core/keyspace/sessions.ts'
import { Component, every, type Part } from './part.ts'
import type { NodeContext } from './routing/context.ts'

interface SessionPressureOptions extends Pick<NodeContext, 'level' | 'log'> {
  /** The replicas that this node leads. */
  readonly leaders: () => readonly { readonly group: number; sessionUsage(level: number): SessionUsage }[]
}

/** A table is reported once when it passes the first ratio, and again only after it has fallen below the second. */
const ratios = { warn: 0.8, clear: 0.7 }
const warnings = {
  sessions: 'a session table is nearly full: clients that open many sessions will get SESSION_FULL',
  receipts:
    'an idempotency key table is nearly full: the oldest keys will be dropped before their hour is over',
} as const

export class SessionPressure extends Component<SessionPressureOptions> implements Part {
  readonly periodic = [every(2_000, () => this.check())]
  /** The highest usage among the shards that this node leads, as of the last check. */
  usage: SessionUsage = { sessions: 0, receipts: 0 }
  private readonly reported = new Set<string>()

  stats() {
    return { session_table_ratio: this.usage.sessions, receipt_table_ratio: this.usage.receipts }
  }

  check(): void {
    const { leaders, level } = this.options
    const highest = { sessions: 0, receipts: 0 }
    for (const replica of leaders()) {
      try {
        const usage = replica.sessionUsage(level())
        for (const table of ['sessions', 'receipts'] as const) {
          highest[table] = Math.max(highest[table], usage[table])
          this.report(table, replica.group, usage[table])
        }
      } catch (error) {
        // The replica reports unreadable rows itself when it next applies or sweeps.
        if (!isError(error)) throw error
      }
    }
    this.usage = highest
  }

  private report(table: keyof SessionUsage, shard: number, ratio: number): void {
    const key = `${table} ${shard}`
    if (ratio < ratios.clear) this.reported.delete(key)
    if (ratio < ratios.warn || this.reported.has(key)) return
    this.reported.add(key)
    this.options.log.warn(warnings[table], { shard, percent: Math.floor(ratio * 100) })
  }
}
