/** Finds the outcome of a transaction without its coordinator, and decides it if no shard has. */

import { RoundhouseError } from '../../../base/errors.ts'
import { aborted, type Outcome } from '../../../core/keyspace/transactions/rows.ts'
import { applied, type CallOutcome, notSent } from '../routing/call-outcome.ts'
import type { Resolution, Steps } from './steps.ts'

/**
 * A parallel commit has committed if each of its shards has its piece or has applied it. A shard that lacks it rejects it from
 * then on, so the coordinator cannot acknowledge a transaction that this aborts. The coordinator may itself abort one that it has
 * not acknowledged. Both only propose their outcome, and the primary shard keeps the first.
 */
export async function recover(steps: Steps, primary: number, id: string): Promise<CallOutcome<Resolution>> {
  const first = await steps.resolve(primary, id)
  if (first.status !== 'applied' || first.result.prepared === null) return first
  const { revision, shards } = first.result.prepared
  const found = await askAll(steps, id, shards, new Map([[primary, revision]]))
  return found.status === 'applied' ? await steps.decide(primary, id, found.result) : found
}

/** One shard that knows the outcome, or lacks its piece, is enough. `participants` collects the pieces. */
function askAll(
  steps: Steps,
  id: string,
  shards: readonly number[],
  participants: Map<number, number>,
): Promise<CallOutcome<Outcome>> {
  return new Promise(resolve => {
    const ask = async (shard: number) => {
      const response = await steps.resolve(shard, id)
      if (response.status !== 'applied') return
      const { prepared, isCommitted } = response.result
      if (prepared !== null) participants.set(shard, prepared.revision)
      // A shard also lacks a piece that it has applied without a record. The primary shard has the outcome then, and keeps it.
      else resolve(applied(isCommitted ? response.result : aborted))
    }
    void Promise.all(shards.filter(shard => !steps.isUnreachable(shard)).map(ask)).then(() => {
      const silent = shards.find(shard => !participants.has(shard))
      if (silent === undefined) resolve(applied({ isCommitted: true, participants }))
      else resolve(notSent(new RoundhouseError('NO_LEADER', { shard: silent })))
    })
  })
}
