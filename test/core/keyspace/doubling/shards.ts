/** A parent whose writes reach its halves, and the children that result. */
import { slotOf } from '../../../../src/base/api/slot.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import type { Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { Halves } from '../../../../src/core/keyspace/doubling/halves.ts'
import { Workload } from '../../../cluster/shard/small-limits/workload.ts'
import { Shard } from '../../commands/shard.ts'

export const only = { shard: 0, shardCount: 1, shardEpoch: 0 }
export const childOf = (key: Bytes | string) => slotOf(typeof key === 'string' ? fromLatin1(key) : key) >> 13

export type Pair = readonly [Shard, Shard]

/** The children share the parent's records, and continue its indexes. */
function childrenOf(parent: Shard): Pair {
  const pair = [new Shard(), new Shard()] as const
  for (const { rows } of pair) Object.assign(rows, { records: parent.rows.records })
  return pair
}

function started(parent: Shard, children: Pair): Pair {
  for (const child of children) {
    child.machine.reload()
    child.entries.length = parent.entries.length
    child.nowMs = parent.nowMs
  }
  return children
}

export function splitAtOnce(parent: Shard, place = only): Pair {
  const children = childrenOf(parent)
  const halves = new Halves(parent.rows, [children[0].rows, children[1].rows], place)
  halves.step(Number.POSITIVE_INFINITY)
  halves.finish()
  return started(parent, children)
}

export function observe(parent: Shard, place = only) {
  const children = childrenOf(parent)
  const halves = new Halves(parent.rows, [children[0].rows, children[1].rows], place)
  for (const method of ['put', 'putPaged', 'delete'] as const) {
    const write = parent.rows[method].bind(parent.rows) as (row: string, value: unknown) => void
    parent.rows[method] = (row: string, value?: unknown) => {
      write(row, value)
      halves.note(row)
    }
  }
  const finish = (rowsMax = 100) => {
    while (!halves.step(rowsMax));
    halves.finish()
    return started(parent, children)
  }
  return { halves, finish }
}

export interface Call {
  readonly nowMs: number
  readonly database: number
  readonly operations: readonly Operation[]
}

/** Random calls of all kinds, whose keys and partitions are in both children. */
export function randomCalls(seed: number, rounds: number): Call[] {
  const isLeftOut = ({ command, args }: Operation) =>
    /^(TXN|SCRIPT\.R|KEY\.PACKED|FENCE)/.test(command) ||
    args.some(arg => /^(large|pool)/.test(toLatin1(arg)))
  const spread = ({ command, args }: Operation): Operation => ({
    command,
    args: args.map(arg => {
      const text = toLatin1(arg)
      return fromLatin1(text === 's/0' ? `s${toLatin1(args[1]!)}/0` : text.replace(/^\{k\}/, ''))
    }),
  })
  return new Workload(seed)
    .rounds(rounds)
    .flatMap(({ nowMs, database, writes, calls }) =>
      [...writes, ...calls.map(each => [each])]
        .filter(operations => !operations.some(isLeftOut))
        .map(operations => ({ nowMs, database, operations: operations.map(spread) })),
    )
}
