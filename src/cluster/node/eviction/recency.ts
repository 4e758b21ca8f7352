/**
 * When keys were last used, in bounded memory. A key has two slots, which it shares with others, and its time is the earlier of
 * the two, as in a count-min sketch. A collision can make a key seem more recent than it is, but never less.
 */
import type { Bytes } from '../../../base/lib/bytes.ts'

const tickMs = 8
export const slotBytes = 4

/** Like `hashOfName`, for bytes. */
export function hashOfKey(key: Bytes, from = 0, to = key.length): number {
  let hash = 0x811c9dc5 | 0
  for (let i = from; i < to; i++) hash = Math.imul(hash ^ key[i]!, 0x01000193)
  return hash
}

function mixed(hash: number): number {
  const product = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  return product ^ (product >>> 13)
}

export class Recency {
  /** The time of the keys that have not been used since. A replica that is new here is thus not emptied first. */
  sinceMs: number
  private slots = new Uint32Array(1)

  constructor(nowMs: number) {
    this.sinceMs = nowMs
  }

  copy(): Recency {
    const copy = new Recency(this.sinceMs)
    copy.slots = this.slots.slice()
    return copy
  }

  use(hash: number, nowMs: number): void {
    const { slots } = this
    // The ticks last for a year.
    if (nowMs - this.sinceMs >= (2 ** 32 - 2) * tickMs) {
      slots.fill(0)
      this.sinceMs = nowMs
    }
    const first = mixed(hash)
    const mask = slots.length - 1
    slots[first & mask] = slots[mixed(first) & mask] = 1 + (nowMs - this.sinceMs) / tickMs
  }

  usedMs(hash: number): number {
    const { slots } = this
    const first = mixed(hash)
    const mask = slots.length - 1
    return this.sinceMs + tickMs * Math.min(slots[first & mask]!, slots[mixed(first) & mask]!)
  }

  /** Grows to at least `wanted` slots, but has no more than `max`. */
  fit(wanted: number, max: number): void {
    const old = this.slots
    let count = old.length
    while (count < wanted) count *= 2
    while (count > max && count > 1) count /= 2
    if (count === old.length) return
    const slots = new Uint32Array(count)
    if (count > old.length) for (let at = 0; at < count; at += old.length) slots.set(old, at)
    else for (let at = 0; at < old.length; at++) slots[at % count] = Math.max(slots[at % count]!, old[at]!)
    this.slots = slots
  }
}
