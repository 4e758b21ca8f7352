import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { rowInDatabase } from '../../keyspace/rows/database-rows.ts'
import type { RowValue } from '../../keyspace/rows/long-row.ts'
import type { Overlay } from '../../keyspace/rows/overlay.ts'
import type { ChangeKind, EventSource } from '../../keyspace/watch/changes.ts'
import type { Command } from '../command.ts'
import { eventsOf } from '../redis/events.ts'
import { sweep } from '../server/sweep.ts'

/** Arrays that grew beyond this length are released before the next entry. */
const retainedMax = 64

/** What one call of a stepwise batch has left of a key. A null header is a deletion. */
export interface Step {
  readonly revision: number
  readonly row: string
  readonly header: RowValue | null
  readonly events: string
}

/**
 * Collects the Redis notification events of the current entry per key, for the change ring. Several operations of an
 * entry may add events to the same key. The data is stored in columns to avoid allocations on the apply path.
 */
export class KeyEvents implements EventSource {
  /** Header row keys, in the order in which they were written or deleted. */
  private rows: string[] = []
  private kinds: ChangeKind[] = []
  /** Until its operation is applied, a change has the events that the command chose, or undefined. */
  private events: (string | undefined)[] = []
  private count = 0
  /** Index of the current operation's first change. */
  private operationStart = 0
  private byRow: Map<string, string> | null = null
  /** Null unless the entry is a stepwise batch (server/stepwise.ts). */
  steps: Step[] | null = null
  /** The changes before this index are in `steps`. */
  private stepped = 0
  /** Where the current step starts in `steps`, and the positions of its rows once it has several. */
  private stepStart = 0
  private stepPositions: Map<string, number> | null = null
  private readonly isOfEntries: boolean

  /** Only the state machine's own events give steps revisions. A leader that computes effects leaves that to their entry. */
  constructor(isOfEntries = false) {
    this.isOfEntries = isOfEntries
  }

  start(): void {
    if (this.count > retainedMax) {
      this.rows = []
      this.kinds = []
      this.events = []
    }
    this.count = this.operationStart = this.stepped = 0
    this.byRow = this.steps = null
  }

  note(row: string, kind: ChangeKind, events?: string): void {
    this.events[this.count] = events
    this.rows[this.count] = row
    this.kinds[this.count++] = kind
  }

  /** Assigns events to the changes of the current operation, which succeeded. */
  applied(command: Command, args: readonly Bytes[]): void {
    const { rows, kinds, events, count } = this
    let retained = this.operationStart
    for (let i = retained; i < count; i++) {
      const row = rows[i]!
      const isOver = kinds[i] === 'expire' || command === sweep
      const isRepeated = i + 1 < count && row === rows[i + 1]
      // A sweep reports expired fields as `set`. If they were the last ones, the key's deletion comes just before.
      if (command === sweep && (kinds[i] === 'set' || (isRepeated && kinds[i + 1] === 'set'))) {
        rows[retained] = row
        events[retained++] = kinds[i] === 'set' ? 'hexpired' : 'hexpired del'
        if (kinds[i] !== 'set') i++
        continue
      }
      // The operation wrote the same key again, so only the last change counts.
      if (!isOver && isRepeated) continue
      rows[retained] = row
      events[retained++] = isOver
        ? 'expired'
        : (events[i] ?? eventsOf(command.events ?? '', args, rowInDatabase(row), kinds[i] === 'delete'))
    }
    this.count = this.operationStart = retained
  }

  /** Called before the first write of each call of a stepwise batch. `level` is that of the entry or piece. */
  startStep(keyspace: Keyspace, level: number): void {
    // A compare-and-set with the revision of one step must not match the value of a later one.
    if (this.steps !== null && this.isOfEntries && level >= featureLevels.stepRevisions)
      keyspace.nextRevision()
    this.steps ??= []
    this.stepStart = this.steps.length
    this.stepPositions = null
  }

  /** Retains the headers that the last operation has written, which later steps may replace. Must follow `applied`. */
  addToStep(rows: Overlay, revision: number): void {
    const { steps, stepStart } = this
    if (steps === null) return
    for (; this.stepped < this.count; this.stepped++) {
      const [row, events] = [this.rows[this.stepped]!, this.events[this.stepped]!]
      const header = rows.buffered(row)
      if (header === undefined) continue
      // A key that has expired and is written again, or that the step writes twice, is one change.
      if (steps.length > stepStart) this.stepPositions ??= new Map([[steps[stepStart]!.row, stepStart]])
      const position = this.stepPositions?.get(row) ?? steps.length
      const earlier = steps[position]?.events
      const all = earlier && events ? `${earlier} ${events}` : earlier || events
      steps[position] = { revision, row, header, events: all }
      this.stepPositions?.set(row, position)
    }
  }

  /** The number of changes before the current operation. */
  get position(): number {
    return this.operationStart
  }

  /** Discards the changes of the current operation, which was rejected. A script's began at an earlier `position`. */
  discard(position = this.operationStart): void {
    this.count = this.operationStart = position
  }

  of(row: string): string {
    if (this.count === 1) return this.rows[0] === row ? this.events[0]! : ''
    this.byRow ??= this.gathered()
    return this.byRow.get(row) ?? ''
  }

  private gathered(): Map<string, string> {
    const byRow = new Map<string, string>()
    for (let i = 0; i < this.count; i++) {
      const row = this.rows[i]!
      const [before = '', added] = [byRow.get(row), this.events[i]!]
      // Inspecting the joined text would copy it each time, and a script may change one key 100,000 times.
      byRow.set(row, before === '' || added === '' ? before + added : `${before} ${added}`)
    }
    return byRow
  }
}
