/**
 * A replica's rows as another thread reads them: a copy of the memtables on top of the checkpoint in LMDB.
 *
 * The view of a write is correct while no entry changes its rows. It needs no snapshot of LMDB, which would block page
 * reuse for all replicas: a checkpoint that commits meanwhile changes only rows that the copy hides. The view of a read
 * does hold a snapshot, because the replica continues to apply entries.
 */

import { RoundhouseError } from '../../../base/errors.ts'
import { BrokenInvariant } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Cursor, merged, noRows } from '../../../core/keyspace/rows/cursor.ts'
import { type Lots, noLots } from '../../../core/keyspace/rows/lots.ts'
import type { RecordStore, RowStore } from '../../../core/keyspace/rows/row-store.ts'
import { Memtable } from '../memtable.ts'
import type { MemtableImage } from '../memtable-image.ts'
import { ReadAhead } from '../pages/read-ahead.ts'
import { TreeLots } from '../pages/tree-lots.ts'
import { keyBytesMax } from '../row-codec.ts'
import { ChunkCursor, type Handle, openHandle } from '../row-ranges.ts'
import { reading, viewerMarks } from '../upkeep/read-marks.ts'
import { checkedValue, openEnvironment, type Root, rowsName } from './lmdb-env.ts'
import type { Environment } from './state-worker-port.ts'
import { readFailure } from './transaction.ts'

/** What the main thread sends to describe a view. */
export interface ViewSource {
  readonly replica: number
  /** Null if the replica has no checkpoint. */
  readonly edition: number | null
  /** Later ones override earlier ones. Their buffers may be transferred. */
  readonly memtables: readonly MemtableImage[]
  /** The view must keep showing LMDB as it is when the view opens. */
  readonly isSnapshot: boolean
}

/** Opens views in a worker thread. The thread's exit closes the environment and its read transaction. */
export class ViewReader {
  private readonly root: Root
  private readonly mark: (replica: number) => void
  private readonly treeLots: TreeLots
  private isSnapshot = false

  constructor({ path, replicasMax, isTemporary, mapBytes }: Environment, position: number) {
    this.root = openEnvironment(path, replicasMax, false, isTemporary, mapBytes)
    this.treeLots = new TreeLots(this.root)
    this.mark = viewerMarks(path, position)
  }

  /** The caller must not yield before `close`, because lmdb-js renews its transaction in every turn of the event loop. */
  open({ replica, edition, memtables, isSnapshot }: ViewSource): RowStore {
    const layers = memtables.map(Memtable.of)
    this.isSnapshot = isSnapshot
    // An earlier transaction could lack rows that the memtables no longer have.
    this.root.resetReadTxn()
    if (edition === null) return new ReadView(replica, layers, null)
    this.mark(replica)
    const handle = openHandle(this.root, replica, edition)
    // The first read starts the transaction.
    noticing(handle, () => handle.rows.getBinaryFast('\x00'))
    const ahead = () => new ReadAhead(this.root, rowsName(replica, edition))
    return new ReadView(replica, layers, { ...handle, ahead, treeLots: this.treeLots })
  }

  /** Lets LMDB reuse the pages that were freed since the last call, if the view allows it. It must be called regularly. */
  refresh(): void {
    if (!this.isSnapshot) this.root.resetReadTxn()
  }

  close(): void {
    this.root.resetReadTxn()
    this.treeLots.close()
    this.mark(reading.nothing)
  }
}

/** Reports an error of LMDB, which has a numeric code, through `readFailure`. A script can cause others, such as a stack overflow. */
function noticing<T>({ rows, replica }: Handle, read: () => T): T {
  try {
    return read()
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && typeof error.code === 'number')) throw error
    throw readFailure(rows, replica, error.message)
  }
}

interface ViewHandle extends Handle {
  readonly ahead: () => ReadAhead
  readonly treeLots: TreeLots
}

class ReadView implements RowStore {
  private readonly replica: number
  /** Later ones override earlier ones. */
  private readonly memtables: readonly Memtable[]
  private readonly handle: ViewHandle | null

  constructor(replica: number, memtables: readonly Memtable[], handle: ViewHandle | null) {
    this.replica = replica
    this.memtables = memtables
    this.handle = handle
  }

  get(key: string): Bytes | undefined {
    const { memtables, handle } = this
    for (let layer = memtables.length - 1; layer >= 0; layer--) {
      const fresh = memtables[layer]!.get(key)
      if (fresh !== undefined) return fresh ?? undefined
    }
    if (handle === null || key.length === 0 || key.length > keyBytesMax) return undefined
    // The next read overwrites this buffer.
    const borrowed = noticing(handle, () => handle.rows.getBinaryFast(key))
    return borrowed && checkedValue(borrowed, key, this.replica, handle.salt, true)
  }

  range(from: string, to: string): Cursor {
    const { memtables, handle } = this
    if (from >= to) return noRows
    let ahead: ReadAhead | null = null
    const base =
      handle === null
        ? noRows
        : new ChunkCursor(handle, from, to, (start, end, _, read) => {
            // Most ranges end within their first chunk.
            if (start > from) ahead ??= handle.ahead()
            ahead?.scan(start, end)
            noticing(handle, read)
          })
    return memtables.reduce((lower, memtable) => merged(memtable.range(from, to), lower), base)
  }

  lots(from: string, to: string): Lots | null {
    const { replica, handle } = this
    const base = handle === null ? noLots : handle.treeLots.of(rowsName(replica, handle.edition), from, to)
    return this.memtables.reduce((lower, memtable) => memtable.lotsOver(lower, from, to), base)
  }

  put(): never {
    throw new BrokenInvariant('a read view is written')
  }

  delete(): never {
    return this.put()
  }

  get records(): RecordStore {
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: 'read of a stream in a long transaction',
      accepted: 'it alone, as a call',
    })
  }
}
