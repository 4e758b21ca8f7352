/**
 * Simulates corrupt rows. LMDB has no page checksums, so each row carries one, and reading a row that does not match
 * fails with CORRUPT. The in-memory store keeps plain values, so this file marks some as corrupt and fails their reads
 * as LMDB's would. Rewriting a row repairs it. The bytes are not changed, because the subject is a replica with
 * unreadable rows, not the checksum.
 */
import { RoundhouseError } from '../../src/base/errors.ts'
import type { Bytes } from '../../src/base/lib/bytes.ts'
import type { Random } from '../../src/base/lib/prng.ts'
import { MemoryDisk } from '../storage/state/memory-state.ts'

type Table = MemoryDisk['tables'] extends Map<number, infer Value> ? Value : never

class CheckedTables extends Map<number, Table> {
  readonly corrupt = new WeakSet<Bytes>()
  /** True while the simulator itself reads, which never fails. */
  isInspecting = false

  override set(replica: number, table: Table): this {
    const { rows } = table
    const get = rows.get.bind(rows)
    const entries = rows.entries.bind(rows)
    const checked = (value: Bytes | undefined) => {
      if (value !== undefined && !this.isInspecting && this.corrupt.has(value))
        throw new RoundhouseError('CORRUPT', {
          where: `replica ${replica}'s state`,
          what: 'row checksum mismatch',
        })
      return value
    }
    rows.get = key => checked(get(key))
    rows.entries = (...from) => {
      const its = entries(...from)
      const next = its.next.bind(its)
      its.next = () => {
        const step = next()
        if (step.done !== true) checked(step.value[1])
        return step
      }
      return its
    }
    return super.set(replica, table)
  }
}

export class CorruptibleDisk {
  readonly stateDisk = new MemoryDisk()
  private readonly tables = new CheckedTables()
  private isCorrupted = false

  constructor() {
    Object.assign(this.stateDisk, { tables: this.tables })
  }

  /** Lets the simulator read rows whatever their state. */
  inspect<Seen>(run: () => Seen): Seen {
    const before = this.tables.isInspecting
    this.tables.isInspecting = true
    try {
      return run()
    } finally {
      this.tables.isInspecting = before
    }
  }

  /** Corrupts all rows of one replica except those whose keys `isSpared` accepts. */
  corruptAll(replica: number, isSpared: (key: string) => boolean): void {
    const rows = this.tables.get(replica)?.rows
    if (rows === undefined) return
    this.inspect(() => {
      for (const [key, value] of [...rows.entries()]) if (!isSpared(key)) this.spoil(rows, key, value)
    })
  }

  private spoil(rows: Table['rows'], key: string, value: Bytes): void {
    // Copies the value, because it may be shared with a memtable, which is never corrupted.
    const copy = new Uint8Array(value)
    rows.set(key, copy)
    this.tables.corrupt.add(copy)
    this.isCorrupted = true
  }

  /** Corrupts one row and returns its replica, or null if there are no rows. */
  corrupt(random: Random): number | null {
    const replicas = [...this.tables.keys()].sort((a, b) => a - b)
    const replica = replicas[random.below(Math.max(1, replicas.length))]
    const rows = replica === undefined ? undefined : this.tables.get(replica)?.rows
    if (replica === undefined || rows === undefined || rows.size === 0) return null
    const at = random.below(rows.size)
    return this.inspect(() => {
      let i = 0
      for (const [key, value] of rows.entries()) {
        if (i++ < at) continue
        this.spoil(rows, key, value)
        break
      }
      return replica
    })
  }

  /** The replicas with unreadable rows, as a scrub would find them. */
  broken(): number[] {
    if (!this.isCorrupted) return []
    return this.inspect(() =>
      [...this.tables]
        .filter(([, { rows }]) => [...rows.entries()].some(([, value]) => this.tables.corrupt.has(value)))
        .map(([replica]) => replica),
    )
  }
}
