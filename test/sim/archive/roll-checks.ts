/**
 * Rolls a backup forward to a moment with the code of `restore --at`:
 *
 * - Each shard then has the rows that its replicas had at the same index.
 * - It has every entry that was committed before the moment (timeline.ts), and no timestamp after it.
 * - Once it is completed, no transaction across shards is split.
 */
import type { ArchiveStorage } from '../../../src/archive/ports.ts'
import type { Base, Range } from '../../../src/archive/ranges.ts'
import { RollForward } from '../../../src/archive/roll-forward.ts'
import type { RowStore } from '../../../src/keyspace/rows/row-store.ts'
import { readNumber, systemRows } from '../../../src/keyspace/rows/rows.ts'
import { outcomesIn, preparedIn } from '../../../src/keyspace/transactions/rows.ts'
import { metaGroup } from '../../../src/metadata/metadata.ts'
import type { ReplicaState, Snapshot } from '../../../src/shard/ports.ts'
import { installCopy, scratchStore } from '../backups.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { valuesIn } from '../transactions/backups.ts'
import { accounts } from '../transactions/bank.ts'
import { digestOf } from '../watched.ts'
import type { Timeline } from './timeline.ts'

export interface Backup extends Base {
  /** By log. */
  readonly copies: readonly Snapshot[]
}

export interface Moment {
  readonly atMs: number
  readonly range: Range<Backup>
  readonly storage: ArchiveStorage
  /** A small limit makes the roll-forward write checkpoints. */
  readonly memtablesBytesMax: number
  /** A small limit makes it read files twice. */
  readonly waitingBytesMax: number
  readonly onProgress: (throughMs: number) => void
}

export function logClockOf(rows: RowStore): number {
  const row = rows.get(systemRows.clock)
  return row === undefined ? 0 : readNumber(row, 0)
}

/** Returns what is wrong, or null. */
export async function checkRollForward(
  cluster: SimCluster,
  timeline: Timeline,
  moment: Moment,
): Promise<string | null> {
  const { atMs, range } = moment
  const store = scratchStore(queueMicrotask)
  const states: ReplicaState[] = range.base.copies.map((_, log) => store.open(log + 1))
  for (const [log, copy] of range.base.copies.entries())
    await installCopy(states[log]!, copy.manifest, async (part, position, length) =>
      copy.read(part, position, length),
    )
  const rolling = new RollForward({ ...moment, states, images: store.images, files: range.files })
  await rolling.apply()
  const committed = timeline.committedBefore(atMs)
  for (const [log, { index }] of rolling.positions.entries()) {
    const state = states[log]!
    const group = log === states.length - 1 ? metaGroup : log
    const where = `group ${group} ends at ${index}`
    if (index < (committed[log] ?? 0)) return `${where}, but ${committed[log]} was committed before`
    if (logClockOf(state) > atMs) return `${where}, ${logClockOf(state) - atMs} ms too late`
    // A replica that applies several entries in one turn is not observed between them.
    const recorded = cluster.invariants!.group(group).digests.get(index)
    if (recorded === undefined) continue
    if (recorded.digest !== digestOf(state)) return `${where} with other rows than ${recorded.by} had there`
    cluster.coverage.see('rolledForward')
  }
  if (rolling.heldBackMs < atMs) cluster.coverage.see('entryHeldBack')
  await rolling.complete()
  return splitTransactionIn(states.slice(0, -1))
}

function splitTransactionIn(shards: readonly RowStore[]): string | null {
  for (const [primary, rows] of shards.entries())
    for (const [id, outcome] of outcomesIn(rows)) {
      for (const [shard, revision] of outcome.isCommitted ? outcome.participants : []) {
        const isPending = [...preparedIn(shards[shard]!)].some(
          ([each, piece]) => each === id && piece.revision === revision && piece.writes.length > 0,
        )
        if (isPending)
          return `shard ${shard} has not applied a transaction that shard ${primary} has committed`
      }
    }
  const balances = valuesIn(shards, accounts)
  const total = balances.reduce((sum, balance) => sum + Number(balance), 0)
  return total === 0
    ? null
    : `the accounts have a total of ${total} instead of 0: ${balances.map(String).join(' ')}`
}
