/** A watch on all keys of all databases that stays open while its owner wants it, and is opened again after a failure. */
import { type ErrorCode, hasCode } from '../../../base/errors.ts'
import { emptyBytes } from '../../../base/lib/bytes.ts'
import { type Clock, sleep } from '../../../base/lib/clock.ts'
import type { Change } from '../../../core/keyspace/watch/changes.ts'
import { Component } from '../part.ts'
import type { OpenWatch, WatchOptions, WatchService } from './ports.ts'
import { positionsUnder } from './target.ts'

export const allKeysLimits = {
  /** The approximate size of one read; a watch returns whole entries. */
  readBytes: 64 * 1024,
  /** How often an idle watch checks whether it is still wanted. */
  idleCheckMs: 500,
  retryMs: 500,
} as const

export interface AllKeysOwner {
  isWanted(): boolean
  /** The next changes are read when the result has settled, so they wait in the shards' rings. */
  changed(changes: readonly Change[]): void | Promise<void>
  /** An entry has changed keys that it does not name, as a flush does. */
  missed?(): void
  opened?(watch: OpenWatch): void
  /** The watch failed or could not be opened. Changes are lost until the next `opened`. */
  failed(code: ErrorCode): void
}

export interface AllKeysOptions {
  readonly watches: WatchService
  readonly clock: Clock
}

export class AllKeysWatch extends Component<AllKeysOptions & Pick<WatchOptions, 'isLenient'>> {
  /** It turns false in the same tick as the last `isWanted`, so that no new client can come between them. */
  isRunning = false
  /** Null while no watch is open. */
  current: OpenWatch | null = null
  /** The first entry of the changes that the owner is still delivering. The cursor has passed them already. */
  private undelivered: { readonly shard: number; readonly index: number } | null = null
  private readonly watchOptions: WatchOptions = {
    key: null,
    prefix: emptyBytes,
    database: 'all',
    from: null,
    isInternal: true,
    isBlocked: () => false,
    isLenient: this.options.isLenient,
  }

  /** Asks the shards' leaders for their positions. Throws as opening a watch does. */
  async leaderPositions(): Promise<ReadonlyMap<number, number>> {
    const watch = await this.options.watches.open(this.watchOptions)
    const { cursor } = watch
    watch.close()
    return cursor
  }

  hasReached(positions: ReadonlyMap<number, number>): boolean {
    const { undelivered, current } = this
    if (current === null) return false
    const cursor = new Map(current.cursor)
    if (undelivered !== null) cursor.set(undelivered.shard, undelivered.index - 1)
    if (positions.size === 0) return true
    // One of them may be from before a doubling.
    const shardCount = Math.max(cursor.size, positions.size)
    const reached = positionsUnder(cursor, null, shardCount)
    return [...positionsUnder(positions, null, shardCount)].every(
      ([shard, index]) => reached.get(shard)! >= index,
    )
  }

  /** At most one run may be in progress. */
  async run(owner: AllKeysOwner): Promise<void> {
    const { readBytes, idleCheckMs, retryMs } = allKeysLimits
    this.isRunning = true
    while (owner.isWanted()) {
      let mustPause = false
      try {
        const watch = await this.options.watches.open(this.watchOptions)
        this.current = watch
        owner.opened?.(watch)
        while (owner.isWanted()) {
          const found = await watch.next(readBytes, idleCheckMs)
          if (found.kind === 'idle') continue
          if (found.hasGap) owner.missed?.()
          if (found.changes.length === 0) continue
          this.undelivered = { shard: found.shard, index: found.changes[0]!.index }
          await owner.changed(found.changes)
          this.undelivered = null
        }
      } catch (error) {
        if (!hasCode(error)) throw error
        owner.failed(error.code)
        mustPause = error.code !== 'COMPACTED'
      } finally {
        this.current?.close()
        this.current = this.undelivered = null
      }
      if (mustPause && owner.isWanted()) await sleep(this.options.clock, retryMs)
    }
    this.isRunning = false
  }
}
