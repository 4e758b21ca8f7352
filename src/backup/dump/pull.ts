import { rm } from 'node:fs/promises'
import type { Bytes } from '../../lib/bytes.ts'
import { emptyBytes } from '../../lib/bytes.ts'
import { systemClock } from '../../lib/clock.ts'
import type { ReplicaState, SnapshotPart, StateStore } from '../../shard/ports.ts'
import { PullPace } from '../../shard/pull-pace.ts'

/** A copy of a shard that a node holds for us. */
export interface CopyOfShard {
  readonly node: string
  readonly id: string
  readonly index: number
  readonly term: number
  readonly parts: readonly SnapshotPart[]
}

export type ReadCopy = (copy: CopyOfShard, part: string, position: number, length: number) => Promise<Bytes>

const bytesPerSecondMax = 1024 ** 3

/**
 * Takes copies of shards as a new replica does: fetched in chunks, each part checked, and installed into a state of our own, which
 * has the rows in order and in no more memory than a node would need. Reads slow down as the cluster gets busy.
 */
export class Puller {
  private readonly state: StateStore
  private readonly directory: string
  private readonly pace = new PullPace(systemClock, bytesPerSecondMax)
  /** Neither the clock's timers nor the state's workers keep a process alive: it would end while it waits for them. */
  private readonly alive = setInterval(() => {}, 60_000)

  /** Both are this one's alone, until `close`. */
  constructor(state: StateStore, directory: string) {
    this.state = state
    this.directory = directory
  }

  /** The shard's rows, for as long as `use` runs. */
  async with<Result>(
    shard: number,
    copy: CopyOfShard,
    read: ReadCopy,
    use: (rows: ReplicaState) => Promise<Result>,
  ): Promise<Result> {
    const replica = shard + 1
    const rows = this.state.open(replica)
    try {
      const { id, index, term, parts } = copy
      const staged = rows.stage({ id, index, term, parts, configuration: emptyBytes })
      for (let wanted = staged.next(); wanted !== null; wanted = staged.next()) {
        const { part, position, length } = wanted
        await this.pace.turn(length)
        const beganMs = systemClock.now()
        staged.write(part, position, await read(copy, part, position, length))
        this.pace.note(systemClock.now() - beganMs)
      }
      await staged.verify()
      await staged.install()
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
