/** Aborts overdue Kafka transactions and removes expired IDs, in the shards that this node leads. */

import { isTransient } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { expireIds, getId } from '../../../core/commands/producers/producers.ts'
import { dueIn, producerKeys, transactionalLimits } from '../../../core/keyspace/producers/rows.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component, every, type Part } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import type { ProducerCalls } from './calls.ts'
import { fenceAndAbort, settle } from './ending.ts'
import { endOrphans, openParts } from './orphans.ts'

type Options = NodeContext & { readonly calls: ProducerCalls }

/** The aborts in flight per shard. */
const abortsMax = 16
/** How often a shard is searched for orphans, and how old they must be. */
const orphanMs = 30_000

export class ProducerTimeouts extends Component<Options> implements Part {
  readonly periodic = [every(1_000, () => this.check())]
  /** The shards whose round is in progress. */
  private readonly busy = new Set<number>()
  /** When each shard was last searched for orphans. */
  private readonly searchedMs = new Map<number, number>()

  /** Runs periodically. Whatever fails stays due, so the next round or the next leader repeats it. */
  check(): void {
    for (const replica of this.options.host.all()) {
      const { group, isLeader, isInstalling, halted } = replica
      if (!isLeader || isInstalling || halted !== null || group === metaGroup || this.busy.has(group))
        continue
      const nowMs = Math.floor(Math.max(this.options.timeMs(), replica.logClockMs))
      const isSearchDue = nowMs >= (this.searchedMs.get(group) ?? 0) + orphanMs
      if (!isSearchDue && !this.hasIds(replica)) continue
      this.busy.add(group)
      void this.runRound(replica, nowMs, isSearchDue)
        .catch(this.report)
        .finally(() => this.busy.delete(group))
    }
  }

  /** A shard without IDs has no timeouts, so a cluster that uses no transactions pays only this lookup. */
  private hasIds({ state }: Replica): boolean {
    try {
      return state.get(producerKeys.count) !== undefined
    } catch (error) {
      this.report(error)
      return false
    }
  }

  private async runRound(replica: Replica, nowMs: number, isSearchDue: boolean): Promise<void> {
    const { group, state } = replica
    const { calls } = this.options
    const { unfinished, idle, endedByDeadline } = producerKeys
    // A round takes all overdue transactions, so that those that need an unavailable shard cannot keep the others waiting forever.
    const overdue = dueIn(state, unfinished, nowMs, transactionalLimits.idsMax)
    const hasExpired = [idle, endedByDeadline].some(index => dueIn(state, index, nowMs, 1).length > 0)
    // A round removes one page of what has expired, so the search stays due until nothing is left.
    if (isSearchDue && !hasExpired) this.searchedMs.set(group, nowMs)
    const old = isSearchDue ? [...openParts(replica, calls.keyOfShard(group), nowMs - orphanMs)] : []
    await inParallel(overdue, abortsMax, name => this.abort(fromLatin1(name), nowMs).catch(this.report))
    if (hasExpired) await calls.run(expireIds, calls.keyOfShard(group), {})
    await inParallel(old, abortsMax, ([id, parts]) => endOrphans(calls, id, parts).catch(this.report))
  }

  private async abort(id: Bytes, nowMs: number): Promise<void> {
    const row = await this.options.calls.run(getId, id, {})
    if (row?.state === 'PrepareAbort') return settle(this.options.calls, id, row)
    if (row?.state !== 'Ongoing' || row.transaction!.deadlineMs > nowMs) return
    if (await fenceAndAbort(this.options.calls, id, { ...row.transaction!, isTimeout: true }))
      this.options.log.info('aborted a Kafka transaction at its timeout', {
        transactionalId: toUtf8(id),
        timeoutMs: row.timeoutMs,
      })
  }

  private readonly report = (error: unknown): void => {
    if (!isTransient(error)) this.options.log.warn('could not end an overdue Kafka transaction', { error })
  }
}
