/**
 * Rolls a backup forward to a moment with the code of `restore --at`:
 *
 * - Each shard then has the rows that its replicas had at the same index.
 * - It has every entry that was committed before the moment (timeline.ts), and no timestamp after it.
 * - Once it is completed, no transaction across shards is split, and its rows agree with each other (row-rules.ts).
 *
 * All but the second also hold if one log ends early, as it does when its leader's clock jumps ahead.
 */

import type { Header } from '../../../src/backup/archive/format.ts'
import type { Base, Range } from '../../../src/backup/archive/ranges.ts'
import { RollForward } from '../../../src/backup/archive/roll-forward.ts'
import type { Storage } from '../../../src/backup/objects/storage.ts'
import { type Excerpt, entriesOf, packEntries } from '../../../src/cluster/shard/archive/excerpts.ts'
import type { ReplicaState, Snapshot } from '../../../src/cluster/shard/ports.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'
import { prefixes, readNumber, systemRows } from '../../../src/core/keyspace/rows/rows.ts'
import {
  decodeOutcome,
  type Outcome,
  outcomesIn,
  preparedIn,
} from '../../../src/core/keyspace/transactions/rows.ts'
import { installCopy, scratchStore } from '../backups.ts'
import { wrongRowsIn } from '../row-rules.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { valuesIn } from '../transactions/backups.ts'
import { accounts } from '../transactions/bank.ts'
import { digestOf } from '../watched.ts'
import { ParallelPieces } from './parallel-pieces.ts'
import type { Timeline } from './timeline.ts'

export interface Backup extends Base {
  /** By log. */
  readonly copies: readonly Snapshot[]
}

/** The last entry of one log that is not too late. */
export interface Cut {
  readonly log: number
  readonly logCount: number
  readonly index: number
}

export interface Moment {
  readonly atMs: number
  readonly range: Range<Backup>
  readonly storage: Storage
  /** A small limit makes the roll-forward write checkpoints. */
  readonly memtablesBytesMax: number
  /** A small limit makes it read files twice. */
  readonly waitingBytesMax: number
  readonly onProgress: (throughMs: number) => void
  readonly cut?: Cut
  /** A workload's own check of the completed shards. */
  readonly wrongShards: (shards: readonly RowStore[]) => string | null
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
  const { atMs, range, cut } = moment
  const store = scratchStore(queueMicrotask)
  const states: ReplicaState[] = range.base.copies.map((_, log) => store.open(log + 1))
  for (const [log, copy] of range.base.copies.entries())
    await installCopy(states[log]!, copy.manifest, async (part, position, length) =>
      copy.read(part, position, length),
    )
  const [recorded, parallel] = [new Map<RowStore, Map<string, Outcome>>(), new ParallelPieces()]
  const watched = (state: ReplicaState) => {
    recorded.set(state, recordOutcomes(state))
    parallel.watch(state)
    return state
  }
  for (const state of states.slice(0, -1)) watched(state)
  const rolling = new RollForward({
    ...moment,
    states,
    store: { images: store.images, open: id => watched(store.open(id)), destroy: id => store.destroy(id) },
    files: range.files,
  })
  if (cut !== undefined) endEarly(rolling, cut)
  await rolling.apply()
  const shards = rolling.replicas.map(id => store.open(id))
  if (shards.length >= states.length) cluster.coverage.see('rolledThroughDoubling')
  for (const [log, { index }] of rolling.positions.entries()) {
    const state = shards[log] ?? states.at(-1)!
    const group = timeline.groupOf(log, shards.length + 1)
    const where = `group ${group} ends at ${index}`
    const due = cut === undefined ? timeline.committedBefore(atMs, log, shards.length + 1) : 0
    if (index < due) return `${where}, but ${due} was committed before`
    if (logClockOf(state) > atMs) return `${where}, ${logClockOf(state) - atMs} ms too late`
    // A replica that applies several entries in one turn is not observed between them.
    const known = cluster.invariants!.group(group).digests.get(index)
    if (known === undefined) continue
    if (known.digest !== digestOf(state)) return `${where} with other rows than ${known.by} had there`
    cluster.coverage.see('rolledForward')
  }
  if (rolling.heldBackMs < atMs) cluster.coverage.see('entryHeldBack')
  const outcomes = shards.map(shard => recorded.get(shard)!)
  const wrong = await parallel.check(shards, outcomes, () => rolling.complete())
  return (
    wrong ??
    splitTransactionIn(shards, outcomes) ??
    moment.wrongShards(shards) ??
    wrongRowsIn(shards[atMs % shards.length]!)
  )
}

function endEarly(rolling: RollForward, { log, logCount, index }: Cut): void {
  const inside = rolling as unknown as { enqueue(excerpt: Excerpt, header: Header, file: number): void }
  const enqueue = inside.enqueue.bind(inside)
  inside.enqueue = (excerpt, header, file) => {
    const isCut = excerpt.log === log && header.positions.length === logCount && excerpt.last.index > index
    if (!isCut) return enqueue(excerpt, header, file)
    const entries = entriesOf(excerpt).filter(entry => entry.index <= index)
    const last = entries.at(-1)
    if (last !== undefined) enqueue({ ...excerpt, last, entries: packEntries(entries) }, header, file)
  }
}

/** Returns a map that gets each outcome of the shard, and keeps it when the shard forgets it. */
function recordOutcomes(rows: RowStore): Map<string, Outcome> {
  const outcomes = new Map(outcomesIn(rows))
  const put = rows.put.bind(rows)
  rows.put = (row, value) => {
    const id = row[0] === prefixes.outcome ? row.slice(1) : null
    // A late request can record an abort after the outcome is forgotten.
    if (id !== null && !outcomes.has(id)) outcomes.set(id, decodeOutcome(value))
    put(row, value)
  }
  return outcomes
}

function splitTransactionIn(
  shards: readonly RowStore[],
  outcomes: readonly Map<string, Outcome>[],
): string | null {
  for (const [shard, rows] of shards.entries())
    for (const [id, { primaryShard, revision, writes }] of preparedIn(rows)) {
      const outcome =
        outcomes[primaryShard]!.get(id) ?? outcomes.map(each => each.get(id)).find(each => each?.isCommitted)
      if (outcome?.isCommitted && outcome.participants.get(shard) === revision && writes.length > 0)
        return `shard ${shard} has not applied a transaction that shard ${primaryShard} has committed`
    }
  const balances = valuesIn(shards, accounts)
  const total = balances.reduce((sum, balance) => sum + Number(balance), 0)
  return total === 0
    ? null
    : `the accounts have a total of ${total} instead of 0: ${balances.map(String).join(' ')}`
}
