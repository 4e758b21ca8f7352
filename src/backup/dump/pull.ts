import { rm } from 'node:fs/promises'
import type { Bytes } from '../../base/lib/bytes.ts'
import { emptyBytes } from '../../base/lib/bytes.ts'
import { systemClock } from '../../base/lib/clock.ts'
import { downloadStaged, type Source } from '../../base/transfer/download.ts'
import type { Part } from '../../base/transfer/parts.ts'
import { PullPace } from '../../cluster/shard/catch-up/pull-pace.ts'
import type { ReplicaState, StateStore } from '../../cluster/shard/ports.ts'

/** A copy of a shard that a node holds for this backup. */
export interface CopyOfShard {
  readonly node: string
  readonly id: string
  /** The same until the node restarts. Absent or empty in earlier releases. */
  readonly processId?: string
  readonly index: number
  readonly term: number
  readonly parts: readonly Part[]
}

export type ReadCopy = (copy: CopyOfShard, part: string, position: number, length: number) => Promise<Bytes>

/** `read` has retries of its own, which can also turn to another node. */
export function sourceOf(shard: number, copy: CopyOfShard, read: ReadCopy): Source {
  return {
    description: `of shard ${shard} as received from ${copy.node}`,
    read: ({ part, position, length }) => read(copy, part, position, length),
  }
}

const bytesPerSecondMax = 1024 ** 3

/** A separate process does not know how long the calls of a node wait. The time of a chunk still grows with the load. */
const blindShare = 1 / 12

/** Slows the reads down while the cluster is busy, as a new replica does. `shareOf` returns the share for data from a node. */
export function paced(read: ReadCopy, shareOf: (node: string) => number = () => blindShare): ReadCopy {
  const pace = new PullPace(systemClock, bytesPerSecondMax)
  return (copy, part, position, length) => {
    // The clock's timers do not keep the process alive.
    const alive = setInterval(() => {}, 60_000)
    const share = () => shareOf(copy.node)
    return pace.pull(length, share, () => {
      clearInterval(alive)
      return read(copy, part, position, length)
    })
  }
}

export async function installCopy(
  rows: ReplicaState,
  shard: number,
  copy: CopyOfShard,
  read: ReadCopy,
): Promise<void> {
  const { id, index, term, parts } = copy
  const staged = rows.stage({ id, index, term, parts, configuration: emptyBytes })
  await downloadStaged(sourceOf(shard, copy, read), staged)
  await staged.install()
}

/**
 * Fetches shard copies the way a new replica does: in chunks, with each part verified and installed into a local state
 * store. The store provides the rows in order and needs no more memory than a node.
 */
export class Puller {
  readonly state: StateStore
  private readonly directory: string
  /** Keeps the process alive. The store's workers do not, so it would exit while waiting for them. */
  private readonly alive = setInterval(() => {}, 60_000)

  /** The puller owns the store and the directory until `close`. */
  constructor(state: StateStore, directory: string) {
    this.state = state
    this.directory = directory
  }

  /** Provides the shard's rows for the duration of `use`. */
  async with<Result>(
    shard: number,
    copy: CopyOfShard,
    read: ReadCopy,
    use: (rows: ReplicaState) => Promise<Result>,
  ): Promise<Result> {
    const replica = shard + 1
    const rows = this.state.open(replica)
    try {
      await installCopy(rows, shard, copy, read)
      return await use(rows)
    } finally {
      await this.state.destroy(replica)
    }
  }

  async close(): Promise<void> {
    await this.state.close()
    clearInterval(this.alive)
    await rm(this.directory, { recursive: true, force: true })
  }
}

export async function temporaryPuller(directory: string, limits: { readonly replicasMax?: number } = {}) {
  // LMDB is loaded on demand, because most restores do not need it.
  const { LmdbStateStore } = await import('../../storage/state/lmdb/lmdb-state.ts')
  return new Puller(
    new LmdbStateStore({ directory, isTemporary: true, keyIndexBytesMax: 0, ...limits }),
    directory,
  )
}
