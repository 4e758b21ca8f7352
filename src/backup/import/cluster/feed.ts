/** Watches of the source, which name the keys and geo objects that change. */
import { slotOfDatabase } from '../../../base/api/databases.ts'
import { shardOfSlot } from '../../../base/api/slot.ts'
import type { WatchCursor } from '../../../base/api/watch-cursor.ts'
import { notReady } from '../../../base/errors.ts'
import { decodeBytes } from '../../../client/commands/reply.ts'
import { CallError } from '../../../client/core/call-error.ts'
import { CompactedError, Watcher } from '../../../client/watch/watch.ts'
import type { Cluster } from '../streams/ports.ts'
import { precedes, shardCountOf } from './position.ts'

export interface FeedOptions {
  /** Watches the geo objects of this namespace instead of the keys of the connection's database. */
  readonly namespace?: Buffer
  /** The source's count before any doubling, which a database other than 0 needs. */
  readonly firstShardCount?: number
  readonly signal: AbortSignal
  onChange(name: Buffer): void
  /** Some changes were lost, so anything may have changed. */
  onGap(): void
  onFailure(error: unknown): void
}

/** The shortest interval that a node accepts. A milestone waits this long for an idle watch. */
const progressMs = 100

function watch(
  { engine, timeoutMs }: Cluster,
  from: WatchCursor | null,
  { namespace, signal }: Pick<FeedOptions, 'namespace' | 'signal'>,
): Watcher<Buffer> {
  const target = { key: null, prefix: null, ...(namespace && { geo: { namespace, area: [] } }) }
  return new Watcher({
    ...target,
    engine,
    from,
    timeoutMs,
    signal,
    progressMs,
    hasValues: false,
    decode: decodeBytes,
  })
}

/** Returns a position in each shard that follows every write acknowledged before the call. It is valid for any watch. */
export async function milestoneOf(cluster: Cluster, signal: AbortSignal): Promise<WatchCursor> {
  // An acknowledged transaction may not be applied in all its shards yet. A watch waits only briefly for it, unlike DBSIZE.
  await cluster.run('DBSIZE', [])
  const watcher = watch(cluster, null, { signal })
  await watcher.ready().finally(() => watcher.close())
  return watcher.cursor
}

/** A watch that continues after a gap. It resumes at another node by itself. */
export class Feed {
  private watcher!: Watcher<Buffer>
  /** Returns the only shard of the watch in a cursor of all shards, or null if it has them all. */
  private readonly shardIn: (cursor: WatchCursor) => number | null

  constructor(cluster: Cluster, from: WatchCursor, options: FeedOptions) {
    const { database } = cluster.engine
    const slot = database === undefined ? null : slotOfDatabase(database, options.firstShardCount!)
    this.shardIn = cursor => (slot === null ? null : shardOfSlot(slot, shardCountOf(cursor)))
    const shard = this.shardIn(from)
    this.run(cluster, shard === null ? from : { [shard]: from[shard]! }, options).catch(error => {
      if (!options.signal.aborted) options.onFailure(error)
    })
  }

  /** Whether all changes before the milestone have been reported. */
  hasReached(milestone: WatchCursor): boolean {
    const [{ cursor }, shard] = [this.watcher, this.shardIn(milestone)]
    // A watch of one shard keeps the number with which it started.
    return shard === null ? !precedes(cursor, milestone) : Object.values(cursor)[0]! >= milestone[shard]!
  }

  close(): void {
    this.watcher.close()
  }

  private async run(cluster: Cluster, start: WatchCursor, options: FeedOptions): Promise<void> {
    for (let from = start; ; )
      try {
        this.watcher = watch(cluster, from, options)
        for await (const { key } of this.watcher) options.onChange(key)
        return
      } catch (error) {
        // The next subscription finds out whether the source has gone back behind the cursor.
        if (error instanceof CallError && error.code === 'INVALID_ARGUMENT')
          throw notReady(`the source rejects a watch: ${error.message}`)
        if (!(error instanceof CompactedError)) throw error
        from = error.cursor
        options.onGap()
      }
  }
}
