import { databasePrefix } from '../../keyspace/rows/database-rows.ts'
import {
  dueKey,
  elementPrefixes,
  encodeHeader,
  generationOf,
  type Header,
  prefixes,
  readNumberKey,
} from '../../keyspace/rows/rows.ts'
import { type Bytes, fromLatin1, readUint32 } from '../../lib/bytes.ts'
import { rowChecksum } from '../../storage/state/row-codec.ts'
import { RowCursor } from '../format/row-cursor.ts'
import { LiveHeaders } from './live-headers.ts'

/** The rows of a shard in the backup. */
export interface OldShard {
  readonly where: string
  readonly blocks: () => AsyncIterable<Buffer>
}

export interface Move<Target> {
  /** Returns null if the key is not moved now. */
  readonly targetOf: (key: Bytes, database: number) => Target | null
  /** The time of the new cluster. */
  readonly nowMs: number
  /** Which of how many merged shards this is. */
  readonly position: number
  readonly count: number
  /** Called for each key, with its rows in the due index, or with null if it has expired since the backup. */
  readonly onKey: (target: Target, dueRows: readonly string[] | null) => void
  readonly onRead: (bytes: number) => void
}

const generationBytes = 12
/** The namespaces in which a generation starts the row key. */
const ofGeneration: readonly string[] = [...elementPrefixes, prefixes.garbage]
/** Bounds the memory for the generations of all merged shards. */
const collectionsMax = 2_000_000
const none: readonly string[] = []

/**
 * Yields, in key order, the rows of one old shard's keys, each with its new shard.
 *
 * An element's row names only a generation, and some elements precede the headers. A first pass therefore finds the
 * generations of the live keys. Rows of any other generation are dropped: those of deleted, flushed and expired keys, of
 * consumer groups and of partitions.
 *
 * Generations are unique only within a shard. In a merge, each birth number is multiplied by the number of shards, and the
 * shard's position is added. That makes them unique and keeps their order. No value but a header contains a generation.
 */
export class MovedRows<Target> {
  cursor: RowCursor
  /** The new shard of the cursor's row. */
  target!: Target
  private readonly shard: OldShard
  private readonly move: Move<Target>
  private readonly blocks: AsyncIterator<Buffer>
  private readonly headers = new LiveHeaders()
  /** By database and generation. */
  private readonly collections = new Map<string, Target>()

  constructor(shard: OldShard, move: Move<Target>) {
    this.shard = shard
    this.move = move
    this.blocks = shard.blocks()[Symbol.asyncIterator]()
    this.cursor = new RowCursor(Buffer.alloc(0), shard.where)
  }

  /** The first pass. Returns false if the collections are too many, or cannot be renumbered. */
  async prepare(): Promise<boolean> {
    const { targetOf, count } = this.move
    const headers = new LiveHeaders()
    for await (const block of this.shard.blocks())
      for (const cursor = new RowCursor(block, this.shard.where); cursor.next(); ) {
        const header = headers.headerAt(cursor)
        if (header === null || header.type === 'string' || this.hasExpired(header)) continue
        const target = targetOf(cursor.name, cursor.database)
        if (target === null) continue
        this.collections.set(databasePrefix(cursor.database) + header.generation, target)
        if (
          this.collections.size * count > collectionsMax ||
          (birthOf(header.generation) + 1) * count > 2 ** 32
        )
          return false
      }
    return true
  }

  /** Moves to the next row within the current block. If it returns false, call `nextBlock`. */
  next(): boolean {
    while (this.cursor.next()) {
      const target = ofGeneration.includes(this.cursor.namespace) ? this.takeElement() : this.takeHeader()
      if (target === null) continue
      this.target = target
      return true
    }
    return false
  }

  /** Moves to the next row in a later block. Returns false at the end of the shard. */
  async nextBlock(): Promise<boolean> {
    for (;;) {
      const { done, value: block } = await this.blocks.next()
      if (done) return false
      this.move.onRead(block.length)
      this.cursor = new RowCursor(block, this.shard.where)
      if (this.next()) return true
    }
  }

  private takeElement(): Target | null {
    const { block, namespaceAt, database } = this.cursor
    const generation = block.toString('latin1', namespaceAt + 1, namespaceAt + 1 + generationBytes)
    const target = this.collections.get(databasePrefix(database) + generation) ?? null
    if (target === null || this.move.count === 1) return target
    block.write(this.renumbered(generation), namespaceAt + 1, 'latin1')
    this.updateChecksum()
    return target
  }

  private takeHeader(): Target | null {
    const { cursor, move } = this
    const header = this.headers.headerAt(cursor)
    const target = header === null ? null : move.targetOf(cursor.name, cursor.database)
    if (header === null || target === null) return null
    if (this.hasExpired(header)) {
      move.onKey(target, null)
      return null
    }
    move.onKey(target, this.dueRowsOf(header))
    if (header.type === 'string' || move.count === 1) return target
    cursor.value.set(encodeHeader({ ...header, generation: this.renumbered(header.generation) }))
    this.updateChecksum()
    return target
  }

  private dueRowsOf(header: Header): readonly string[] {
    const fieldsDueMs = header.type === 'hash' ? header.fieldsDueMs : 0
    if (header.expiresAtMs === null && fieldsDueMs === 0) return none
    const name = this.cursor.name.toString('latin1')
    return [
      ...(header.expiresAtMs === null ? [] : [dueKey(header.expiresAtMs, 'key', name)]),
      ...(fieldsDueMs === 0 ? [] : [dueKey(fieldsDueMs, 'fields', name)]),
    ].map(row => databasePrefix(this.cursor.database) + row)
  }

  private hasExpired({ expiresAtMs }: Header): boolean {
    return expiresAtMs !== null && expiresAtMs <= this.move.nowMs
  }

  private renumbered(generation: string): string {
    return generationOf(
      readNumberKey(generation, 0),
      birthOf(generation) * this.move.count + this.move.position,
    )
  }

  private updateChecksum(): void {
    const { block, keyEnd, row, value } = this.cursor
    block.writeUInt32LE(rowChecksum(row, value), keyEnd)
  }
}

const birthOf = (generation: string) => readUint32(fromLatin1(generation), 8)
