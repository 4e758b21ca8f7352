/**
 * Keeps the main thread from waiting for the disk while the data is larger than the page cache.
 *
 * A call is first *rehearsed*: it runs on the rows that are cached, and its result is discarded. A row that is not cached
 * looks missing, so one rehearsal finds all the rows that do not depend on each other. Another thread loads their pages, and
 * the rehearsal is repeated until it finds everything. No command needs a rule of its own.
 *
 * Safety: this only delays a call. The call then runs as it always does, and waits for any page that is still missing.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import { levelMin } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { Durations } from '../../../base/lib/durations.ts'
import { Prng } from '../../../base/lib/prng.ts'
import { type TurnBudget, turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import { decodeEntry, isEffectsEntry, prepareOperation } from '../../../core/commands/machine/envelope.ts'
import { isLargeWrite } from '../../../core/commands/machine/large-writes.ts'
import { Rehearsal, type Stage } from '../../../core/commands/machine/rehearsal.ts'
import { Outlasted } from '../../../core/commands/scripts/supervision.ts'
import { systemRows } from '../../../core/keyspace/rows/rows.ts'
import type { FreeSpace } from '../ports.ts'
import type { ReplicaView } from '../replica/replica-view.ts'
import type { Read, Write } from '../writes/proposal.ts'

/** A call runs after this many loads, whatever is missing. They may evict each other, or follow a long chain of keys. */
export const loadRoundsMax = 64

/** While calls wait for the disk, each replica's system rows are read this often. */
const touchIntervalMs = 1_000

/** `entry` is a committed write that its leader has not rehearsed here. */
type Kind = 'read' | 'write' | 'entry'
type Work = (rehearsal: Rehearsal, stage: Stage) => void
/** `isLong` means that the rehearsal stopped at its limit, so the call may need further pages. */
type Done = (isLong: boolean) => void

interface PrefetcherOptions {
  readonly clock: Clock
  readonly tableOf: (group: number) => CommandTable
  readonly freeSpace?: FreeSpace
}

export function slowDiskError(group: number): RoundhouseError {
  return new RoundhouseError('NOT_READY', {
    why: `the call timed out waiting for the disk in shard ${group}`,
  })
}

/** The methods that take `done` return false if the call can run now. Otherwise they call it later, outside of a turn. */
export class Prefetcher {
  /** The time from the first missing page to the end of the last load, by kind. */
  readonly durations = new Durations()
  private readonly options: PrefetcherOptions
  private readonly clock: Clock
  private readonly budget: TurnBudget
  private readonly rehearsals = new Map<CommandTable, Rehearsal>()
  private readonly random = new Prng(0)
  private hasWaited = false
  private touchedMs = Number.NEGATIVE_INFINITY

  constructor(options: PrefetcherOptions) {
    this.options = options
    this.clock = options.clock
    this.budget = turnBudgetOf(options.clock)
  }

  /** The system groups are small and in constant use. */
  isCold({ state, group }: ReplicaView, access: 'read' | 'write'): boolean {
    return state.isCold(access) && this.options.freeSpace?.isOfUsers(group) !== false
  }

  read(replica: ReplicaView, read: Pick<Read, 'command' | 'args' | 'database'>, done: Done): boolean {
    const { command, args, database = 0 } = read
    return this.start(replica, 'read', (each, stage) => each.read(stage, command, args, database), done)
  }

  /** A large write runs in a thread anyway. */
  write(replica: ReplicaView, write: Write, done: Done): boolean {
    if (isLargeWrite(write.operations)) return false
    const table = this.options.tableOf(replica.group)
    const { level = levelMin, database = 0 } = write
    const work: Work = (rehearsal, stage) => {
      const context = { wallMs: Math.max(stage.nowMs, Math.floor(this.clock.wall())), random: this.random }
      const operations = write.operations.map(each =>
        prepareOperation(table.get(each.command)!, each.args, context),
      )
      rehearsal.write(stage, { timestampMs: context.wallMs, session: null, operations, level, database })
    }
    return this.start(replica, 'write', work, done)
  }

  /** Returns the number of writes in the entry, and of those for which `done` will be called. */
  entry(replica: ReplicaView, data: Bytes, done: Done): { readonly writes: number; readonly loads: number } {
    const works = worksOf(data)
    const loads = works.filter(work => this.start(replica, 'entry', work, done)).length
    return { writes: works.length, loads }
  }

  /**
   * Keeps the system rows cached. Metrics and periodic checks read them in all shards at once and without a rehearsal, but too
   * rarely to prevent their eviction.
   */
  tick(replicas: { all(): Iterable<ReplicaView> }, nowMs: number): void {
    if (!this.hasWaited || nowMs - this.touchedMs < touchIntervalMs) return
    this.hasWaited = false
    this.touchedMs = nowMs
    for (const { state } of replicas.all()) {
      const rows = state.probe()
      try {
        rows?.get(systemRows.sessions)
        rows?.get(systemRows.databases)
      } catch {
        // Their readers report it.
      }
      rows?.load(() => {})
    }
  }

  private start(replica: ReplicaView, kind: Kind, work: Work, done: Done): boolean {
    let startedMs = 0
    let rounds = 0
    let isLong = false
    const round = (): boolean => {
      const rows = replica.state.probe()
      if (rows === null) return false
      isLong = this.rehearse(replica.group, work, {
        rows,
        revision: replica.revision,
        nowMs: replica.logClockMs,
        gaps: replica,
      })
      return rows.load(loaded)
    }
    // The loads of many calls can end together, and a rehearsal takes up to several milliseconds.
    const loaded = () => (this.budget.isSpent ? this.budget.later('a call on cold data', resume) : resume())
    const resume = () => {
      if (++rounds < loadRoundsMax && round()) return
      this.durations.observe(kind, this.clock.now() - startedMs)
      done(isLong)
    }
    if (!round()) return false
    startedMs = this.clock.now()
    this.hasWaited = true
    return true
  }

  /** Returns true if the rehearsal stopped at its limit. */
  private rehearse(group: number, work: Work, stage: Stage): boolean {
    const table = this.options.tableOf(group)
    const rehearsal = this.rehearsals.get(table) ?? new Rehearsal(table)
    this.rehearsals.set(table, rehearsal)
    try {
      work(rehearsal, stage)
      return false
    } catch (error) {
      // Hidden rows can break any invariant. If the failure is real, the call itself will meet it.
      return error instanceof Outlasted
    }
  }
}

function worksOf(entry: Bytes): Work[] {
  if (entry.length === 0) return []
  if (isEffectsEntry(entry)) return [(rehearsal, stage) => rehearsal.effects(stage, entry)]
  try {
    return decodeEntry(entry).map(envelope => (rehearsal, stage) => rehearsal.write(stage, envelope))
  } catch {
    // Applying it reports the error.
    return []
  }
}
