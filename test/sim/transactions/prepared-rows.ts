import type { Bytes } from '../../../src/base/lib/bytes.ts'
import { prefixes } from '../../../src/core/keyspace/rows/rows.ts'
import { decodePrepared } from '../../../src/core/keyspace/transactions/rows.ts'

/**
 * Only a later step may replace a prepared piece. A delayed copy that does so may have no visible effect, for example if its
 * transaction aborts, so this checks the row itself. Returns what is wrong, or null.
 */
export function wrongPreparedRow(key: string, value: Bytes, before: () => Bytes | undefined): string | null {
  const old = key[0] === prefixes.prepared ? before() : undefined
  if (old === undefined) return null
  const [held, { step, revision, withdrawal }] = [decodePrepared(old), decodePrepared(value)]
  // RESOLVE only closes the withdrawal of the same piece.
  if (step > held.step || (revision === held.revision && withdrawal > held.withdrawal)) return null
  return `step ${step} of a transaction takes effect after step ${held.step}`
}
