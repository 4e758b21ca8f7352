import type { ChangeKind, EventSource } from '../../keyspace/watch/changes.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { Command } from '../command.ts'
import { eventsOf } from '../redis/events.ts'
import { sweep } from '../server/sweep.ts'

/** Room for what more keys took is given back. */
const keptMax = 64

/**
 * What the entry under way did to each key, as Redis's notifications call it: the ring of changes notes it with the change.
 * An entry may have several operations on a key, each with its events. In columns, since most entries write one key and
 * are applied by the million.
 */
export class KeyEvents implements EventSource {
  /** Of the headers of the keys, in the order in which they were written or taken away. */
  private rows: string[] = []
  private kinds: ChangeKind[] = []
  private events: string[] = []
  private count = 0
  /** Where the operation under way begins. */
  private begun = 0
  private byRow: Map<string, string> | null = null

  begin(): void {
    if (this.count > keptMax) {
      this.rows = []
      this.kinds = []
      this.events = []
    }
    this.count = this.begun = 0
    this.byRow = null
  }

  note(row: string, kind: ChangeKind): void {
    this.rows[this.count] = row
    this.kinds[this.count++] = kind
  }

  /** The operation under way was applied. */
  applied(command: Command, args: readonly Bytes[]): void {
    const { rows, kinds, events, count } = this
    let kept = this.begun
    for (let i = kept; i < count; i++) {
      const row = rows[i]!
      const isOver = kinds[i] === 'expire' || command === sweep
      // Replaced, or written on.
      if (!isOver && i + 1 < count && row === rows[i + 1]) continue
      rows[kept] = row
      events[kept++] = isOver ? 'expired' : eventsOf(command.events ?? '', args, row, kinds[i] === 'delete')
    }
    this.count = this.begun = kept
  }

  /** It changed nothing. */
  refused(): void {
    this.count = this.begun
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
      const before = byRow.get(row)
      byRow.set(row, before === undefined ? this.events[i]! : `${before} ${this.events[i]!}`)
    }
    return byRow
  }
}
