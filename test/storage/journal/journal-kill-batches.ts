import { Prng } from '../../../src/base/lib/prng.ts'
import type { JournalRecord } from '../../../src/cluster/shard/ports.ts'
import type { Entry } from '../../../src/core/raft/types.ts'

/** Segments are small, so that the writer recycles them many times before it is killed. */
export const killOptions = { directory: 'journal', segmentBytes: 256 * 1024, budgetBytes: 2 * 1024 * 1024 }

/** Batch `number` (from 1) holds entry `number` of three replicas, derived from the number alone. */
export function batchOf(number: number): JournalRecord[] {
  return [1, 2, 3].map(replica => ({
    replica,
    hardState: { term: 1, vote: replica, commit: number - 1 },
    entries: [entryOf(replica, number)],
  }))
}

export function entryOf(replica: number, index: number): Entry {
  const random = new Prng(replica * 1_000_003 + index)
  return { index, term: 1, kind: 'normal', data: random.bytes(random.below(2000)) }
}
