/**
 * Compares a shard's keys at two revisions, whichever commands, sweeps, flushes or restores came between:
 *
 * - A key does not change while a prepared transaction has locked it.
 * - The change ring has every key that changed, unless it reports a gap. It agrees with the rows about which keys exist.
 * - A read across shards would notice every key that changed.
 * - The key count of each database is exact.
 */

import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import type { StateMachine } from '../../src/core/commands/machine/machine.ts'
import {
  DatabaseRows,
  databaseMax,
  databaseOfRow,
  databasePrefix,
  usedDatabases,
} from '../../src/core/keyspace/rows/database-rows.ts'
import { MemoryRows } from '../../src/core/keyspace/rows/memory-rows.ts'
import { prefixes, readCount, systemRows } from '../../src/core/keyspace/rows/rows.ts'
import type { Removals } from '../../src/core/keyspace/transactions/versions.ts'
import type { Change } from '../../src/core/keyspace/watch/changes.ts'
import { inspect, keysOf } from './watched.ts'

const everything = { kind: 'prefix', prefix: '', database: 'all' } as const

interface Keys {
  readonly revision: number
  /** The revision of each key, by header row. */
  readonly keys: ReadonlyMap<string, number>
}

/** The private fields of a replica. */
interface Inside {
  readonly machine: Pick<StateMachine, 'nextExpiry'> & {
    readonly participant: { readonly removals: Removals }
  }
}

const insideOf = (replica: Replica) => (replica as unknown as Inside).machine
const rowOf = ({ database = 0, key }: Change) => databasePrefix(database) + prefixes.header + key

/** The revisions of the locked keys of one group, by the revision of the piece that locks them. */
export class LockedKeys {
  private pieces = new Map<number, readonly (number | undefined)[]>()

  /** Call it with a replica that is the first to reach its index. Returns what is wrong, or null. */
  check(replica: Replica): string | null {
    const { locks } = replica
    const mirror = keysOf(replica)
    if (mirror === undefined || locks.size + this.pieces.size === 0) return null
    const earlier = this.pieces
    this.pieces = new Map()
    for (const [, { revision, locks: held }] of locks.holders.entries()) {
      const names = [...held.keys()]
      const revisions = names.map(name => mirror.revisionOf(prefixes.header + name))
      const before = earlier.get(revision) ?? revisions
      const changed = names.find((_, i) => revisions[i] !== before[i])
      if (changed !== undefined) return `${changed} has changed under the lock of revision ${revision}`
      this.pieces.set(revision, revisions)
    }
    return null
  }
}

const noRows = new MemoryRows()

/** Call it whenever a replica has applied entries, because the first sweeps hide what a flush has omitted. */
export function wrongFlushOf(replica: Replica): string | null {
  const mirror = keysOf(replica)
  if (mirror?.hasUnfinishedFlush !== true) return null
  const machine = insideOf(replica)
  for (let database = 0; database <= databaseMax; database++)
    if (replica.changes.startOf({ database }) < mirror.flushOf(database))
      return `watches are not told of the flush at ${mirror.flushOf(database)}`
  if (machine.participant.removals.lastChange(noRows, 'any') < mirror.flushOf(0))
    return `a read across shards would not notice the flush at ${mirror.flushOf(0)}`
  const isDue = () => (machine.nextExpiry() ?? Infinity) <= replica.logClockMs
  return replica.isLeader && !inspect(replica, isDue) ? 'a flush is unfinished, and no sweep is due' : null
}

export class KeyHistory {
  private readonly last = new WeakMap<Replica, Keys>()

  /** Call it regularly, exempt from the faults of the disk. Returns what is wrong, or null. */
  check(replica: Replica): string | null {
    const mirror = keysOf(replica)
    const before = this.last.get(replica)
    const { revision, halted, isInstalling, isPartial } = replica
    if (mirror === undefined || halted !== null || isInstalling || isPartial || before?.revision === revision)
      return null
    const now = { revision, keys: mirror.copy() }
    this.last.set(replica, now)
    return wrongCount(replica, now) ?? (before === undefined ? null : wrongChange(replica, before, now))
  }
}

function wrongCount({ state }: Replica, { keys }: Keys): string | null {
  const counts: number[] = []
  for (const row of keys.keys()) counts[databaseOfRow(row)] = (counts[databaseOfRow(row)] ?? 0) + 1
  for (const database of [0, ...usedDatabases(state)]) {
    const [counted, found] = [
      readCount(new DatabaseRows(state, database), systemRows.keys),
      counts[database] ?? 0,
    ]
    if (counted !== found) return `database ${database} counts ${counted} keys, but has ${found}`
  }
  return null
}

function wrongChange(replica: Replica, before: Keys, now: Keys): string | null {
  const { changes: ring, state } = replica
  const since = `since revision ${before.revision}`
  const isComplete = ring.start <= before.revision
  const exists = new Map<string, boolean>()
  for (const change of isComplete
    ? ring.read(before.revision, now.revision, everything, Infinity).changes
    : []) {
    const row = rowOf(change)
    if (change.kind !== 'set' && !(exists.get(row) ?? before.keys.has(row)))
      return `watches are told of the removal of ${change.key} at ${change.index}, but it was missing`
    exists.set(row, change.kind === 'set')
  }
  for (const [row, isSet] of exists)
    if (isSet !== now.keys.has(row)) return `the last change of ${row} ${since} contradicts its row`
  const { removals } = insideOf(replica).participant
  for (const { keys } of [before, now])
    for (const row of keys.keys()) {
      if (before.keys.get(row) === now.keys.get(row)) continue
      if (isComplete && !exists.has(row)) return `${row} has changed ${since}, and watches are not told`
      // Only database 0 has several shards.
      if (databaseOfRow(row) === 0 && removals.lastChange(state, row.slice(1)) <= before.revision)
        return `${row} has changed ${since}, and a read across shards would not notice`
    }
  return null
}
