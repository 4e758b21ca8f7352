/**
 * Tracks what a watch has received from any node. It turns messages into changes, releasing only whole entries, and
 * maintains the cursor to resume from. A partly received entry is discarded when the call is interrupted, because it is
 * sent again.
 */

import type { WatchCursor } from '../../base/api/watch-cursor.ts'
import { type WatchChange, WatchChange_Kind, type WatchResponse } from '../../base/gen/roundhouse/v1/watch.ts'

export type ChangeKind = 'set' | 'delete' | 'expire'

export interface ReceivedChange {
  readonly shard: number
  /** The revision of the entry, which is also the key's revision. */
  readonly index: number
  /** The position within the entry, starting at 0. */
  readonly number: number
  readonly kind: ChangeKind
  readonly key: Buffer
  readonly type: string
  /** Unix milliseconds on the shard's log clock. */
  readonly timestampMs: number
  readonly value: Buffer | null
  /** The shard's cursor after this change, or null if the entry has more changes or the watch has no cursor. */
  readonly position: number | null
  /** True for a key that already existed, as opposed to a change. */
  readonly isInitial?: true
}

/** The message for a COMPACTED error whose status did not arrive. */
export const compactedText =
  'COMPACTED the changes after the cursor are no longer retained: read the keys again, and watch from the cursor of this error'

const kinds: Readonly<Record<WatchChange_Kind, ChangeKind>> = {
  [WatchChange_Kind.SET]: 'set',
  [WatchChange_Kind.DELETE]: 'delete',
  [WatchChange_Kind.EXPIRE]: 'expire',
}

export class WatchState {
  private readonly positions = new Map<number, number>()
  /** The changes of an entry that has not arrived completely. */
  private partial: WatchChange[] = []
  /** True from the start of a load until the node sends a cursor. */
  private isLoading = false
  isCreated = false
  /** True if the node reported a gap in the history. `cursor` is then where to continue. */
  isCompacted = false

  constructor(from: WatchCursor | null) {
    for (const [shard, position] of Object.entries(from ?? {})) this.positions.set(Number(shard), position)
  }

  get cursor(): WatchCursor {
    return Object.fromEntries(this.positions)
  }

  /** The cursor in the form of the request. */
  get requested(): { [shard: number]: bigint } {
    return Object.fromEntries([...this.positions].map(([shard, position]) => [shard, BigInt(position)]))
  }

  /** Called when the call is interrupted. */
  broken(): void {
    this.partial = []
  }

  /** Returns the changes in a message. A `progress` message only advances the cursor. */
  take({ news: update }: WatchResponse): readonly ReceivedChange[] {
    // A newer release may send kinds of message that this client does not know.
    if (update === undefined) return []
    switch (update.$case) {
      case 'changes': {
        const { shard, isCut: isPartial, place: position } = update.value
        let changes = [...this.partial, ...update.value.changes]
        this.partial = []
        if (isPartial) {
          const last = changes.at(-1)?.index
          this.partial = changes.filter(each => each.index === last)
          changes = changes.filter(each => each.index !== last)
        }
        if (update.value.isInitial === true)
          return changes.map(each => ({ ...received(shard, each, null), isInitial: true }))
        if (this.isLoading) return changes.map(each => received(shard, each, null))
        this.positions.set(shard, Number(position))
        return changes.map((each, i) => {
          const next = changes[i + 1]
          const isLast = next?.index !== each.index
          return received(
            shard,
            each,
            next === undefined ? Number(position) : isLast ? Number(each.index) : null,
          )
        })
      }
      case 'loading':
        this.positions.clear()
        this.isLoading = true
        return []
      case 'loaded':
        return []
      default:
        for (const [shard, position] of Object.entries(update.value.places))
          this.positions.set(Number(shard), Number(position))
        this.isLoading &&= this.positions.size === 0
        if (update.$case === 'created') this.isCreated = true
        if (update.$case === 'compacted') this.isCompacted = true
        return []
    }
  }
}

function received(shard: number, change: WatchChange, position: number | null): ReceivedChange {
  const { index, number, kind, key, type, timestampMs, value } = change
  return {
    shard,
    index: Number(index),
    number,
    kind: kinds[kind],
    key,
    type,
    timestampMs: Number(timestampMs),
    value: value ?? null,
    position,
  }
}
