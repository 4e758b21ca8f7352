/** Builds a physical backup in a temporary directory, so that any other source can be restored like one. */
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { StateMachine } from '../../commands/machine/machine.ts'
import { commands } from '../../commands/table.ts'
import { RoundhouseError } from '../../errors.ts'
import { emptyBytes } from '../../lib/bytes.ts'
import type { ReplicaState } from '../../shard/ports.ts'
import { fullSpeed } from '../dump/pace.ts'
import { countsOf } from '../dump/shard-facts.ts'
import { writeSnapshot } from '../dump/write-snapshot.ts'
import { type Manifest, physicalFormat, type ShardEntry } from '../format/manifest.ts'
import { isOutOfSpace } from '../format/new-file.ts'
import type { StreamsSource } from './streams/ports.ts'

const memtableBytesMax = 16 * 1024 * 1024

/** A shard's state machine outside of any cluster. */
export class OfflineShard {
  readonly state: ReplicaState
  readonly machine: StateMachine
  /** The index of the last entry that was applied. */
  index = 0
  private checkpointing = Promise.resolve()

  constructor(state: ReplicaState) {
    this.state = state
    this.machine = new StateMachine(state, commands)
  }

  /** Keeps the memory bounded if it is awaited between entries. */
  checkpoint(isForced = false): Promise<void> {
    this.checkpointing = this.checkpointing.then(async () => {
      if (!isForced && this.state.memtableBytes < memtableBytesMax) return
      this.machine.flush()
      await this.state.checkpoint({ index: ++this.index, term: 1, configuration: emptyBytes })
    })
    return this.checkpointing
  }
}

/** The backup has the shards and streams of `manifest`, with the contents that `fill` gives each shard, until `use` ends. */
export async function withTemporaryBackup<Result>(
  manifest: Manifest,
  signal: AbortSignal,
  fill: (entry: ShardEntry, shard: OfflineShard) => Promise<void>,
  use: (source: StreamsSource) => Promise<Result>,
): Promise<Result> {
  const root = await mkdtemp(join(tmpdir(), 'roundhouse-restore-'))
  try {
    const shards = await writeShards(root, manifest, signal, fill).catch((error: Error) => {
      if (!isOutOfSpace(error)) throw error
      const why = `there is no space to prepare the restore (${error.message}); set TMPDIR to a larger disk`
      throw new RoundhouseError('BACKUP', { directory: tmpdir(), why })
    })
    return await use({ directory: root, manifest: { ...manifest, format: physicalFormat, shards } })
  } finally {
    await rm(root, { recursive: true, force: true })
  }
}

async function writeShards(
  directory: string,
  manifest: Manifest,
  signal: AbortSignal,
  fill: (entry: ShardEntry, shard: OfflineShard) => Promise<void>,
): Promise<ShardEntry[]> {
  // LMDB is loaded on demand, because most restores do not need it.
  const { LmdbStateStore } = await import('../../storage/state/lmdb/lmdb-state.ts')
  await mkdir(join(directory, 'shards'))
  const store = new LmdbStateStore({ directory: join(directory, 'shards'), isTemporary: true })
  // The store's workers do not keep the process alive.
  const alive = setInterval(() => {}, 60_000)
  const names = new Map(manifest.streams.map(({ id, name }) => [id, name]))
  const written: ShardEntry[] = []
  try {
    for (const entry of manifest.shards) {
      const { shard: number, index, revision, time } = entry
      const shard = new OfflineShard(store.open(number + 1))
      await fill(entry, shard)
      await shard.checkpoint(true)
      const snapshot = await shard.state.takeSnapshot()
      const { facts, ...file } = await writeSnapshot(
        number,
        { ...snapshot.manifest, node: 'this machine' },
        {
          directory,
          signal,
          pace: fullSpeed,
          read: async (_copy, part, position, length) => snapshot.read(part, position, length),
          earlier: null,
          onReused: () => {},
          checkFacts: () => {},
        },
      ).finally(() => snapshot.release())
      written.push({ ...file, ...countsOf(facts, names), shard: number, index, revision, time })
      await store.destroy(number + 1)
    }
    return written
  } finally {
    await store.close()
    clearInterval(alive)
  }
}
