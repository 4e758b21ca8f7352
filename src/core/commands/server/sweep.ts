import { assert } from '../../../base/lib/assert.ts'
import { write } from '../command.ts'
import { parseSafeInteger } from '../shared/integer.ts'

/**
 * Removes expired rows and the elements of deleted collections. The row limit is in the entry, so that replicas of
 * different releases remove the same rows. Up to release 0.14.0, sweeps recorded feature level 1, so two further arguments
 * stand for `sweepsSkipLocked` and `damagedKeys`.
 */
export const sweep = write({
  name: 'SWEEP',
  summary: 'Removes expired rows',
  usage: 'rows [skip-locked] [spare-shared]',
  keys: 'none',
  isInternal: true,
  run(keyspace, [rows, skipLocked, spareShared]) {
    const rowsMax = parseSafeInteger(rows!)
    assert(rowsMax !== undefined && rowsMax > 0, 'SWEEP without a number of rows')
    return {
      kind: 'count',
      count: keyspace.sweep(rowsMax, skipLocked !== undefined, spareShared !== undefined),
    }
  },
})
