/**
 * Observes a node's storage ports: what the journal receives and confirms, and an always current digest of each
 * replica's rows. It patches the objects' own methods instead of putting a wrapper between a port and its user.
 */

import type { Bytes } from '../../src/base/lib/bytes.ts'
import { crc32 } from '../../src/base/lib/crc.ts'
import type { Journal, JournalRecord, ReplicaState, StateStore } from '../../src/cluster/shard/ports.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import type { Keyspace } from '../../src/core/keyspace/keyspace.ts'
import { rowInDatabase } from '../../src/core/keyspace/rows/database-rows.ts'
import { bytesOf } from '../../src/core/keyspace/rows/long-row.ts'
import { isPlainString, prefixes } from '../../src/core/keyspace/rows/rows.ts'
import type { SessionStore } from '../../src/core/keyspace/session-store.ts'
import type { SessionTable } from '../../src/core/keyspace/sessions.ts'
import { KeyMirror } from './key-mirror.ts'
import { mix } from './ledger.ts'

export interface JournalWatcher {
  /** Called when a batch is given to the journal. */
  writing(batch: readonly JournalRecord[]): void
  /** Called when the batch is durable. */
  written(batch: readonly JournalRecord[]): void
  /** Called when a removal starts. The replica's data need not survive from here on. */
  removing(replica: number): void
  /** Called when the removal is complete. */
  removed(replica: number): void
}

export function watchJournal(journal: Journal, watcher: JournalWatcher): void {
  const write = journal.write.bind(journal)
  const remove = journal.remove.bind(journal)
  journal.write = (batch, done) => {
    watcher.writing(batch)
    write(batch, error => {
      if (error === null) watcher.written(batch)
      done(error)
    })
  }
  journal.remove = (replica, done) => {
    watcher.removing(replica)
    remove(replica, error => {
      if (error === null) watcher.removed(replica)
      done(error)
    })
  }
}

const watched = new WeakMap<ReplicaState, RowsWatch>()

/**
 * The digest of all rows of a replica, including the session rows that it has not written yet. Undefined if its state
 * was not opened through a watched store.
 */
export function rowsDigestOf(replica: Replica): number | undefined {
  return watched.get(replica.state)?.digestWith(sessionsOf(replica).store)
}

export function keysOf(replica: Replica): KeyMirror | undefined {
  return watched.get(replica.state)?.keys
}

/** Runs a read of the replica's rows that is exempt from injected faults. The replica must be watched. */
export function inspect<Seen>(replica: Replica, read: () => Seen): Seen {
  return watched.get(replica.state)!.inspect(read)
}

/** The same digest, of rows that no replica has. */
export function digestOf(state: ReplicaState): number {
  let digest = 0
  for (const [key, value] of state.range('', '\u00ff'.repeat(8)))
    digest = (digest + rowHash(key, value)) >>> 0
  return digest
}

export function sessionsOf(replica: Replica): SessionTable {
  return (replica as unknown as { machine: { keyspace: Keyspace } }).machine.keyspace.sessions
}

/** Runs a read of rows that is exempt from injected faults. */
type Inspect = <Seen>(read: () => Seen) => Seen

/** Observes each row that is written, and its previous value. */
export type RowWatcher = (key: string, value: Bytes, before: () => Bytes | undefined) => void

/** `inspect` exempts the observer's own reads from injected faults. */
export function watchStates(
  store: StateStore,
  inspect: Inspect,
  seen: RowWatcher,
  violated: (description: string) => void,
): void {
  const open = store.open.bind(store)
  store.open = replica => {
    const state = open(replica)
    if (!watched.has(state)) {
      watched.set(state, new RowsWatch(state, inspect, seen))
      watchKeyIndex(state, inspect, violated)
    }
    return state
  }
}

/** Compares the key index with the rows before each write of a header, whichever command makes it. */
function watchKeyIndex(state: ReplicaState, inspect: Inspect, violated: (description: string) => void): void {
  const shapeOf = (row: Bytes | undefined) =>
    row === undefined ? 'missing' : isPlainString(row) ? 'plain' : 'other'
  const put = state.put.bind(state)
  state.put = (key, value) => {
    if (rowInDatabase(key)[0] === prefixes.header)
      inspect(() => {
        const indexed = shapeOf(state.getReplaced!(key))
        // Unlike `get`, a range does not consult the index.
        const [row] = state.range(key, `${key}\0`)
        const stored = shapeOf(row?.[1])
        if (indexed !== stored)
          violated(`the key index calls ${key.slice(1)} ${indexed}, but it is ${stored}`)
      })
    put(key, value)
  }
}

class RowsWatch {
  readonly keys = new KeyMirror()
  /** An order-independent digest of all rows. */
  private digest = 0
  private readonly hashes = new Map<string, number>()

  readonly inspect: Inspect

  constructor(state: ReplicaState, inspect: Inspect, seen: RowWatcher) {
    this.inspect = inspect
    const put = state.put.bind(state)
    const remove = state.delete.bind(state)
    const stage = state.stage.bind(state)
    this.readAll(state)
    const noteWrite = (key: string, value: Bytes) => {
      this.note(key, value)
      seen(key, value, () => inspect(() => state.get(key)))
    }
    state.put = (key, value) => {
      noteWrite(key, value)
      put(key, value)
    }
    const putPaged = state.putPaged!.bind(state)
    state.putPaged = (key, row) => {
      noteWrite(key, bytesOf(row))
      putPaged(key, row)
    }
    state.delete = key => {
      this.digest = (this.digest - (this.hashes.get(key) ?? 0)) >>> 0
      this.hashes.delete(key)
      this.keys.note(key, null)
      remove(key)
    }
    const load = state.load.bind(state)
    state.load = async (...args) => {
      await load(...args)
      this.readAll(state)
    }
    state.stage = manifest => {
      const staged = stage(manifest)
      const install = staged.install.bind(staged)
      staged.install = async () => {
        await install()
        this.readAll(state)
      }
      return staged
    }
  }

  digestWith(sessions: SessionStore): number {
    let { digest } = this
    sessions.visitUnwritten((key, value) => {
      digest = (digest - (this.hashes.get(key) ?? 0) + (value === null ? 0 : rowHash(key, value))) >>> 0
    })
    return digest
  }

  /** Recomputes the digest from the actual rows after they were replaced or loaded from a checkpoint. */
  private readAll(state: ReplicaState): void {
    this.hashes.clear()
    this.keys.clear()
    this.digest = 0
    this.inspect(() => {
      for (const [key, value] of state.range('', '\u00ff'.repeat(8))) this.note(key, value)
    })
  }

  private note(key: string, value: Bytes): void {
    const hash = rowHash(key, value)
    this.digest = (this.digest - (this.hashes.get(key) ?? 0) + hash) >>> 0
    this.hashes.set(key, hash)
    this.keys.note(key, value)
  }
}

function rowHash(key: string, value: Bytes): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
  // An empty row differs from a missing one.
  return mix(hash, value.byteLength === 0 ? 0x5bd1e995 : crc32(value)) | 1
}
