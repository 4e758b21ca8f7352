/** The commands with which a shard takes its steps of a doubling (docs/internals/doubling.md). */

import { featureLevels } from '../../../base/feature-levels.ts'
import { decodeChildMembers } from '../../keyspace/doubling/steps.ts'
import { readHold, storeHold } from '../../keyspace/hold.ts'
import { systemRows } from '../../keyspace/rows/rows.ts'
import { write } from '../command.ts'
import { done } from '../shared/replies.ts'
import { amountOf } from '../shared/stream-arguments.ts'
import { participantOf } from '../transactions/participant.ts'

const common = {
  usage: 'hold',
  keys: 'every-shard',
  gather: () => done,
  since: featureLevels.doubling,
  mayBeAtomic: false,
  isInternal: true,
  isIdempotent: true,
  frees: true,
} as const

/** Succeeds if the shard is closed by this hold and has no piece. It then has none until it is opened again. */
export const shardClose = write({
  ...common,
  isRouted: true,
  name: 'SHARD.CLOSE',
  summary: 'Makes the shard reject new transactions across shards until the hold with this number ends',
  run(keyspace, [text]) {
    const [number, before] = [amountOf(text!, 'hold'), readHold(keyspace.rows, systemRows.closed)]
    if (number > before.number) storeHold(keyspace.rows, { number, isHeld: true }, systemRows.closed)
    const isClosed = number > before.number || (number === before.number && before.isHeld)
    return { kind: 'success', success: isClosed && participantOf(keyspace).locks.size === 0 }
  },
})

/** A leader proposes it only after the meta shard has released the hold. */
export const shardOpen = write({
  ...common,
  name: 'SHARD.OPEN',
  summary: 'Ends the hold with this number, or an earlier one',
  run({ rows }, [text]) {
    const number = amountOf(text!, 'hold')
    if (number >= readHold(rows, systemRows.closed).number)
      storeHold(rows, { number, isHeld: false }, systemRows.closed)
    return done
  },
})

/** A leader proposes it as an entry of its own, after the decision. A replica that has the row applies nothing more. */
export const shardSplit = write({
  ...common,
  name: 'SHARD.SPLIT',
  usage: 'children',
  summary: 'Ends the shard, and names the members of its children',
  run({ rows }, [children]) {
    decodeChildMembers(children!)
    rows.put(systemRows.children, children!)
    return done
  },
})

export const doublingCommands = [shardClose, shardOpen, shardSplit]
