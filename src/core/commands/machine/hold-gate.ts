import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { decodeHold, readHold } from '../../keyspace/hold.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { systemRows } from '../../keyspace/rows/rows.ts'
import type { Command } from '../command.ts'

/** What a held shard runs. None of these returns a key, a geo object, a record or an offset of a group to a client. */
// biome-ignore format: a list of names
const admitted: ReadonlySet<string> = new Set([
  // The rewind.
  'SHARD.HOLD', 'SHARD.RELEASE', 'KEY.RAISE', 'IMAGE.OPEN', 'IMAGE.MERGE', 'IMAGE.PRUNE', 'IMAGE.CLOSE', 'STREAM.LOAD', 'STREAM.LOADED',
  'STREAM.INFO', 'STREAM.GONE', 'STREAM.DROP', 'GROUP.LIST', 'GROUP.LOAD', 'GROUP.RESET', 'GROUP.DELETE', 'FENCE.SET',
  // The end of the transactions that were prepared before the hold.
  'TXN.FINISH', 'TXN.RESOLVE', 'TXN.DECIDE', 'TXN.FORGET', 'TXN.LIST',
  // The archive must continue, and confirms each leader with a read of nothing.
  'SHARD.CONFIRM',
  // A doubling that was released before the rewind.
  'SHARD.OPEN',
  // Upkeep, which deletes only what is due in either state. Eviction is missing, because a database is larger until it is pruned.
  'SWEEP', 'CLOCK', 'VERIFY', 'SHARD.CHECK', 'SHARD.SCALE', 'GROUP.EXTEND', 'DATABASE.LIMIT', 'DATABASE.COUNT', 'DATABASE.USAGE',
  'STREAM.REVISE', 'STREAM.RETAIN', 'STREAM.TRIM.CHECKED', 'STREAM.COMPACTABLE', 'STREAM.COMPACT.CHECKED',
])

/**
 * Keeps clients out of a held shard (keyspace/hold.ts). The state machine decides this from its own rows, so it also covers a node
 * with stale metadata, a call that was admitted long ago, a follower's read, and a script in a thread.
 *
 * Invariant: between writes, its fields equal what `reload` would read.
 */
export class HoldGate {
  isHeld = false
  /** The hold of a doubling that keeps new pieces out, or null (keyspace/doubling/steps.ts). */
  closedBy: number | null = null

  reload(rows: RowStore): void {
    this.isHeld = readHold(rows).isHeld
    this.noteClosed(rows.get(systemRows.closed))
  }

  /** Follows a committed change of the hold's row. */
  note(value: Bytes): void {
    this.isHeld = decodeHold(value).isHeld
  }

  noteClosed(value: Bytes | undefined): void {
    const { number, isHeld } = decodeHold(value)
    this.closedBy = isHeld ? number : null
  }

  /** Throws RESTORING, or CONFLICT, after which a coordinator aborts and tries again. */
  check({ name }: Command): void {
    if (this.isHeld && !admitted.has(name)) throw new RoundhouseError('RESTORING', {})
    if (this.closedBy !== null && name === 'TXN.PREPARE')
      throw new RoundhouseError('CONFLICT', { why: 'the shards are being doubled' })
  }
}
