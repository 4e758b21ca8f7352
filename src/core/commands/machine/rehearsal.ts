/**
 * Runs commands only to find out which rows they read, on a view that may hide rows (shard/ports.ts, `RowProbe`).
 *
 * Safety: a rehearsal has its own keyspace, its writes are discarded, and its replies and errors go nowhere. Whatever it
 * concludes from a hidden row, it cannot affect a state machine.
 */
import { isError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { Overlay } from '../../keyspace/rows/overlay.ts'
import { getReplaced, lastIn, type RecordWriter, type RowStore } from '../../keyspace/rows/row-store.ts'
import type { Command, CommandTable } from '../command.ts'
import { ChangeReader, isGeoObjectRow, isKeyHeader } from '../effects/changes.ts'
import { readHead, readWrites } from '../effects/entry.ts'
import { BriefRun } from '../scripts/supervision.ts'
import { Participant } from '../transactions/participant.ts'
import type { Envelope } from './envelope.ts'
import { KeyEvents } from './key-events.ts'
import { OperationRunner } from './operations.ts'

/** The state of the shard that a rehearsal starts from. */
export interface Stage {
  readonly rows: RowStore
  readonly revision: number
  readonly nowMs: number
  /** The ranges that the state machine has drained (`Overlay.endOfGap`). */
  readonly gaps: Pick<Overlay, 'endOfGap'>
}

const noRecords: RecordWriter = { append: () => {}, trim: () => {}, drop: () => {} }

/** Ends a rehearsal at a draw, where it would pick other elements than the call. `Outlasted` would send every draw to another thread. */
function endAtDraw(): never {
  throw drawReached
}

const drawReached = new Error('a rehearsal has reached a draw')

/** One instance serves any number of shards in turn. Its methods throw `Outlasted`, and whatever a hidden row causes. */
export class Rehearsal {
  private stage: Stage | null = null
  private readonly rows: Overlay
  private readonly keyspace: Keyspace
  private readonly events = new KeyEvents()
  private readonly participant: Participant
  private readonly operations: OperationRunner
  private readonly supervisor = new BriefRun()

  constructor(table: CommandTable) {
    const view = () => this.stage!.rows
    this.rows = new Overlay({
      get records() {
        return view().records
      },
      get: (key, isHeaderOnly) => view().get(key, isHeaderOnly),
      getReplaced: key => getReplaced(view(), key),
      // Skips drained ranges. Otherwise each rehearsal of a sweep would read the tombstones of all earlier sweeps, unseen by the
      // supervisor.
      range: (from, to) => view().range(this.stage!.gaps.endOfGap(from), to),
      lastIn: (from, to) => lastIn(view(), from, to),
      lots: endAtDraw,
      counts: endAtDraw,
      put: () => {},
      delete: () => {},
    })
    this.keyspace = new Keyspace(this.rows)
    this.participant = new Participant(this.keyspace, this.rows, table, this.events)
    this.operations = new OperationRunner(this.rows, table, this.events, this.participant)
  }

  read(stage: Stage, command: Command, args: readonly Bytes[], database: number): void {
    this.stage = stage
    try {
      this.keyspace.startRead(stage.revision, stage.nowMs, null)
      this.participant.start('stale read')
      this.run(this.supervised(database), command, args)
    } finally {
      this.end()
    }
  }

  write(stage: Stage, { operations, level, database = 0, timestampMs }: Envelope): void {
    this.stage = stage
    try {
      this.keyspace.startEntry(stage.revision + 1, Math.max(stage.nowMs, timestampMs), 0, level)
      this.participant.start('entry')
      this.events.start()
      const keyspace = this.supervised(database)
      for (const { command, args } of operations) this.run(keyspace, this.operations.commandOf(command), args)
    } finally {
      this.end()
    }
  }

  /** Applying effects runs no command, so the only rows that it reads are those that watches need (effects/watched-changes.ts). */
  effects({ rows }: Stage, entry: Bytes): void {
    const head = readHead(entry)
    if (head.kind !== 'writes') return
    const row = (key: string, value: Bytes | null) => {
      if (isGeoObjectRow(key) || (value === null && isKeyHeader(key))) rows.get(key, true)
    }
    for (const { changes } of readWrites(head).writes)
      for (const reader = new ChangeReader(changes); !reader.isAtEnd; )
        reader.next({ row, edit: key => void rows.get(key), records: noRecords })
  }

  private supervised(database: number): Keyspace {
    const keyspace = this.keyspace.inDatabase(database)
    this.supervisor.steps = 0
    this.operations.inner.supervise(keyspace, this.supervisor)
    return keyspace
  }

  private run(keyspace: Keyspace, command: Command, args: readonly Bytes[]): void {
    try {
      command.run(keyspace, args, this.operations.inner)
    } catch (error) {
      // A hidden row may have caused the rejection, so the next operations are still of interest.
      if (!isError(error)) throw error
    }
  }

  /** Leaves nothing of one shard behind for the next. */
  private end(): void {
    const { rows, keyspace } = this
    this.stage = this.operations.inner.budget = rows.meter = null
    rows.discard()
    rows.forgetGaps()
    keyspace.sessions.store.clear()
    keyspace.geoObjects.reload()
  }
}
