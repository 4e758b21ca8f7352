/** Makes the requests that an unknown scan cursor needs (commands/shared/numeric-cursors.ts). */
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { scanEnd } from '../../../core/commands/shared/cursor.ts'
import {
  type CursorCache,
  type CursorSearch,
  type Scan,
  shardOfPage,
} from '../../../core/commands/shared/numeric-cursors.ts'
import { Component } from '../part.ts'
import { callPeer } from '../peer-methods.ts'
import { type Call, type CallResult, plainCall } from '../ports.ts'
import { requireSharding } from '../require.ts'
import type { NodeContext, OtherNodes } from './context.ts'
import { underOneCount } from './one-count.ts'

export interface ScanCursorsOptions extends Pick<NodeContext, 'sharding' | 'timeoutMsMax'>, OtherNodes {
  readonly execute: (call: Call) => Promise<CallResult>
  readonly cache: CursorCache
}

const peerTimeoutMs = 500

/** Translates between scan positions and the integers that Redis clients use. */
export class ScanCursors extends Component<ScanCursorsOptions> {
  encode(scan: Scan, position: Bytes): number {
    return this.options.cache.issue(scan, requireSharding(this.options), position)
  }

  /** Returns the cursor's position if that needs no request, and otherwise null. */
  known(scan: Scan, cursor: number): Bytes | null {
    const sharding = this.options.sharding()
    const found = sharding.shardCount === 0 ? null : this.options.cache.resolve(scan, sharding, cursor)
    return found === null || 'pages' in found ? null : found
  }

  /** Returns the cursor's position, or an earlier one. */
  decode(scan: Scan, cursor: number, signal: AbortSignal): Promise<Bytes> {
    return underOneCount(this.options, async sharding => {
      const found = this.options.cache.resolve(scan, sharding, cursor)
      return 'pages' in found ? ((await this.recall(found.id)) ?? this.search(found, signal)) : found
    })
  }

  cached(id: string): string | null {
    return this.options.cache.get(id)
  }

  /** See `RecallPosition`. */
  async recall(id: string): Promise<Bytes | null> {
    const own = this.cached(id)
    if (own !== null) return fromLatin1(own)
    const { peers, others } = this.options
    const lookups = others().map(async address => {
      const { position } = await callPeer(peers, address, 'SCAN.POSITION', { id }, peerTimeoutMs)
      return typeof position === 'string' ? fromLatin1(position) : Promise.reject(null)
    })
    return Promise.any(lookups).catch(() => null)
  }

  /** Reads page by page, so that it does not block other calls. */
  private async search({ command, database, key, pages }: CursorSearch, signal: AbortSignal): Promise<Bytes> {
    const { execute, timeoutMsMax } = this.options
    let next = pages.next()
    while (next.done !== true) {
      // The caller is gone, so the result does not matter.
      if (signal.aborted) return scanEnd
      const call = plainCall(command, next.value, timeoutMsMax)
      next = pages.next(
        (await execute({ ...call, shard: key === null ? shardOfPage(next.value) : null, database })).reply,
      )
    }
    return next.value
  }
}
