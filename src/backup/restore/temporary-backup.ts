/** Builds a physical backup in a temporary directory, so that any other source can be restored like one. */

import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { emptyBytes } from '../../base/lib/bytes.ts'
import type { ReplicaState, StateStore } from '../../cluster/shard/ports.ts'
import { StateMachine } from '../../core/commands/machine/machine.ts'
import { commands } from '../../core/commands/table.ts'
import { metaGroup } from '../../core/metadata/metadata.ts'
import { fullSpeed } from '../dump/pace.ts'
import { temporaryPuller } from '../dump/pull.ts'
import { countsOf, positionOf } from '../dump/shard-facts.ts'
import { writeSnapshot } from '../dump/write-snapshot.ts'
import type { Manifest, ShardEntry, StreamEntry } from '../format/manifest.ts'
import { isOutOfSpace } from '../format/new-file.ts'
import { directoryStorage } from '../objects/storage.ts'
import { createTemporaryDirectory, noTemporarySpace } from '../temporary-directory.ts'
import type { StreamsSource } from './streams/ports.ts'

const memtableBytesMax = 16 * 1024 * 1024
/** Two editions of each shard of the largest cluster. */
const replicasMax = 2 * (metaGroup + 1)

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

export interface TemporaryShards {
  readonly store: StateStore
  /** Moves the shard's last checkpoint from the store into the backup. By default, shard n is the replica n + 1. */
  save(shard: number, streams: readonly StreamEntry[], replica?: number): Promise<ShardEntry>
}

/** The store exists until `build` ends, and the backup until `use` ends. */
export async function withTemporaryShards<Result>(
  signal: AbortSignal,
  build: (shards: TemporaryShards) => Promise<Manifest>,
  use: (source: StreamsSource) => Promise<Result>,
): Promise<Result> {
  const directory = await createTemporaryDirectory('restore')
  try {
    const manifest = await buildIn(directory, signal, build).catch((error: Error) => {
      throw isOutOfSpace(error) ? noTemporarySpace(`prepare the restore (${error.message})`) : error
    })
    return await use({ storage: directoryStorage(directory), manifest })
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

async function buildIn(
  directory: string,
  signal: AbortSignal,
  build: (shards: TemporaryShards) => Promise<Manifest>,
): Promise<Manifest> {
  const path = join(directory, 'shards')
  await mkdir(path)
  const puller = await temporaryPuller(path, { replicasMax })
  const store = puller.state
  const save = async (shard: number, streams: readonly StreamEntry[], replica = shard + 1) => {
    const snapshot = await store.open(replica).takeSnapshot()
    const copy = { ...snapshot.manifest, node: 'this machine' }
    const { facts, ...file } = await writeSnapshot(shard, copy, {
      storage: directoryStorage(directory),
      signal,
      pace: fullSpeed,
      read: async (_copy, part, position, length) => {
        await snapshot.load?.(part, position, length)
        return snapshot.read(part, position, length)
      },
      earlier: null,
      onReused: () => {},
      checkFacts: () => {},
    }).finally(() => snapshot.release())
    await store.destroy(replica)
    const names = new Map(streams.map(({ id, name }) => [id, name]))
    return { ...file, ...countsOf(facts, names), ...positionOf(facts), shard, index: copy.index }
  }
  return await build({ store, save }).finally(() => puller.close())
}
