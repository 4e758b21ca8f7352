/**
 * Keeps a checkpoint readable after later ones have replaced it, for a snapshot that has no space for a copy (in-place-rows.ts).
 *
 * Before a commit first changes a row, it saves the stored value in the snapshot's *undo database*, or an empty value if the row
 * is new. The retained checkpoint is then the replica's rows overlaid with that database, which takes space only for the changes.
 * A long read transaction would not do: LMDB would reuse no freed page of any replica until the transfer ends.
 *
 * Everything here runs in the worker that commits, so no commit can fall inside a read. An undo database is named like an
 * edition of replica 0, which never exists, so every release drops it as a leftover when it starts.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, emptyBytes } from '../../../base/lib/bytes.ts'
import type { RowsDigest } from '../../../cluster/shard/ports.ts'
import { openRows, type Root, type Rows, rowSalt, rowsName } from '../lmdb/lmdb-env.ts'
import { BlockBuilder } from '../lmdb/row-blocks.ts'
import { transact } from '../lmdb/transaction.ts'
import { RowDigest, unpackRows } from '../row-codec.ts'
import { blockHead, blockHeadBytes } from './snapshot-format.ts'

export interface SectionRequest {
  readonly from: string
  /** The section ends with the block that reaches this size, or with the last row. */
  readonly bytesMin: number
  /** The digest of the rows before the section, if the caller wants the total. */
  readonly digest: RowsDigest | null
}

/** Consecutive blocks of a part (snapshot-format.ts). */
export interface Section {
  readonly bytes: Bytes
  /** The key of the next row, or null after the last. */
  readonly next: string | null
  readonly digest: RowsDigest
}

interface Retained {
  readonly replica: number
  readonly edition: number
  hasUndo: boolean
  isAbandoned: boolean
}

/** The share of the free disk space that one commit may spend on saved rows. Their pages can take twice as much. */
const freeShareMax = 1 / 4

const undoName = (id: number) => rowsName(0, id)

export class RetainedRows {
  private readonly root: Root
  private readonly freeBytes: () => number
  private readonly byId = new Map<number, Retained>()

  constructor(root: Root, freeBytes: () => number) {
    this.root = root
    this.freeBytes = freeBytes
  }

  retain(id: number, replica: number, edition: number): void {
    this.byId.set(id, { replica, edition, hasUndo: false, isAbandoned: false })
  }

  /** Must be called in the transaction that writes `packed`, before it does. If that fails, `abandon` must follow. */
  save(replica: number, edition: number, packed: readonly Bytes[]): void {
    for (const [id, retained] of this.byId) {
      if (retained.replica !== replica || retained.edition !== edition || retained.isAbandoned) continue
      const rows = openRows(this.root, rowsName(replica, edition))
      const undo = openRows(this.root, undoName(id))
      retained.hasUndo = true
      const keys: string[] = []
      let bytes = 0
      for (const block of packed)
        for (const { key } of unpackRows(block, what => new Error(`packed rows: ${what}`))) {
          if (undo.getBinaryFast(key) !== undefined) continue
          keys.push(key)
          bytes += key.length + (rows.getBinaryFast(key)?.length ?? 0)
        }
      // A snapshot must never keep a deletion from being written. The next one will be smaller.
      if (bytes > freeShareMax * this.freeBytes()) retained.isAbandoned = true
      else for (const key of keys) void undo.put(key, rows.getBinary(key) ?? Buffer.from(emptyBytes))
    }
  }

  /** Ends the reads of the replica's retained checkpoints. It must precede the drop of their edition. */
  abandon(replica: number): void {
    for (const retained of this.byId.values()) if (retained.replica === replica) retained.isAbandoned = true
  }

  /** May be repeated if the disk is full. */
  release(id: number): void {
    const retained = this.byId.get(id)
    if (retained === undefined) return
    retained.isAbandoned = true
    if (retained.hasUndo) transact(this.root, () => openRows(this.root, undoName(id)).dropSync())
    this.byId.delete(id)
  }

  /** The same request always returns the same bytes, or null once the checkpoint is abandoned. Throws CORRUPT. */
  read(id: number, { from, bytesMin, digest: before }: SectionRequest): Section | null {
    const retained = this.byId.get(id)
    if (retained === undefined || retained.isAbandoned) return null
    const { root } = this
    const { replica, edition, hasUndo } = retained
    const name = rowsName(replica, edition)
    const pieces: Bytes[] = []
    let length = 0
    const visit = (block: Bytes) => {
      pieces.push(blockHead(block), Buffer.from(block))
      length += blockHeadBytes + block.length
    }
    const fail = (what: string) =>
      new RoundhouseError('CORRUPT', { where: `replica ${replica}'s state`, what })
    const digest = new RowDigest(before)
    const blocks = new BlockBuilder(
      root,
      name,
      { salt: rowSalt(replica, edition), digest, fail, visit },
      from,
    )
    const [rows, undo] = [openRows(root, name), hasUndo ? openRows(root, undoName(id)) : null]
    let next: string | null = null
    root.resetReadTxn()
    try {
      for (const { key, value } of overlaid(rows, undo, from)) {
        if (value.length === 0) continue
        if (length >= bytesMin) {
          next = key
          break
        }
        const keyEnd = blocks.keyAt + key.length
        const bytes = blocks.reserve(keyEnd + value.length)
        bytes.write(key, blocks.keyAt, 'latin1')
        bytes.set(value, keyEnd)
        blocks.add(keyEnd, keyEnd + value.length)
      }
    } finally {
      root.resetReadTxn()
    }
    blocks.flush()
    return { bytes: Buffer.concat(pieces), next, digest }
  }
}

/** Merges two databases in key order. Where both have a key, `undo` wins. */
function* overlaid(rows: Rows, undo: Rows | null, start: string): Generator<{ key: string; value: Bytes }> {
  const saved = (undo?.getRange({ start }) ?? [])[Symbol.iterator]()
  try {
    let old = saved.next()
    for (const row of rows.getRange({ start })) {
      for (; !old.done && old.value.key < row.key; old = saved.next()) yield old.value
      if (old.done || old.value.key !== row.key) yield row
    }
    for (; !old.done; old = saved.next()) yield old.value
  } finally {
    saved.return?.()
  }
}
