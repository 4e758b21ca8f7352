/** The commands with which a node holds and releases a shard for a rewind (docs/internals/rewind.md). */

import { RoundhouseError } from '../../../base/errors.ts'
import { fromUtf8 } from '../../../base/lib/bytes.ts'
import { readHold, storeHold } from '../../keyspace/hold.ts'
import { usedDatabases } from '../../keyspace/rows/database-rows.ts'
import { systemRows, writeCount } from '../../keyspace/rows/rows.ts'
import { type Reply, write } from '../command.ts'
import { done } from '../shared/replies.ts'
import { amountOf } from '../shared/stream-arguments.ts'
import { participantOf } from '../transactions/participant.ts'

/** The reply of SHARD.HOLD. */
export interface HeldShard {
  /** The log clock. No earlier entry has a later timestamp, and no later entry takes effect at an earlier time. */
  readonly timeMs: number
  /** The number of transactions that still have a piece here. */
  readonly prepared: number
  /** The databases other than 0 that were ever written. */
  readonly databases: readonly number[]
}

const common = {
  usage: 'number',
  keys: 'every-shard',
  gather: () => done,
  mayBeAtomic: false,
  isInternal: true,
  isRouted: true,
  isIdempotent: true,
  frees: true,
} as const

export const shardHold = write({
  ...common,
  name: 'SHARD.HOLD',
  summary: 'Makes the shard reject the commands of clients until the rewind with this number releases it',
  run(keyspace, [text]): Reply {
    const { rows, nowMs } = keyspace
    const [number, before] = [amountOf(text!, 'number'), readHold(rows)]
    if (number > before.number) {
      storeHold(rows, { number, isHeld: true })
      // The restore that has opened it may still be running.
      rows.delete(systemRows.openImage)
    } else if (number < before.number || !before.isHeld) throw new RoundhouseError('RESTORE_ENDED', {})
    const prepared = participantOf(keyspace).locks.size
    const held: HeldShard = { timeMs: nowMs, prepared, databases: [...usedDatabases(rows)] }
    return { kind: 'value', value: fromUtf8(JSON.stringify(held)) }
  },
})

export const shardRelease = write({
  ...common,
  name: 'SHARD.RELEASE',
  summary: 'Ends the hold of the rewind with this number, or of an earlier one',
  run({ rows, revision }, [text]) {
    const [number, before] = [amountOf(text!, 'number'), readHold(rows)]
    if (number < before.number) return done
    storeHold(rows, { number, isHeld: false })
    if (!before.isHeld) return done
    // A second run of the rewind must not merge or prune once clients write again.
    rows.delete(systemRows.openImage)
    // A backup that has copied other shards before the hold must start over, as after a transaction across shards.
    writeCount(rows, systemRows.transacted, revision)
    return done
  },
})

export const holdCommands = [shardHold, shardRelease]
