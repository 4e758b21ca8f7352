/** Predicts the next writes at the source from its earlier ones, because no source can say that its writers have stopped. */
import { LRUCache } from 'lru-cache'

const itemsMax = 10_000
/** Closer changes belong to one burst, and pauses that differ by less are equal. */
const burstMs = 1_000
const delayMsMax = 5_000

export class Writers {
  /** The latest burst of each item, and the pause before it. The empty name stands for any item. */
  private readonly bursts = new LRUCache<
    string,
    { fromMs: number; toMs: number; pauseMs: number; isSteady: boolean }
  >({ max: itemsMax })

  /** A slow writer shows in the pauses of its own item, or in those of the whole source if each of its writes has a new key. */
  onChange(item: string, nowMs: number): void {
    for (const each of ['', item]) this.add(each, nowMs, true)
  }

  /**
   * Changes from before the import only make a drain wait, and never name a writer as `later`. Otherwise no repeated import could
   * succeed until the next write of a stopped writer was due. The times must ascend.
   */
  onEarlier(item: string, timesMs: readonly number[]): void {
    for (const atMs of timesMs) this.add(`${item}, earlier`, atMs, false)
  }

  private add(item: string, atMs: number, mayBeSteady: boolean): void {
    const last = this.bursts.get(item)
    const pauseMs = atMs - (last?.toMs ?? atMs)
    const isSteady = mayBeSteady && last !== undefined && Math.abs(pauseMs - last.pauseMs) < burstMs
    if (last !== undefined && pauseMs < burstMs) last.toMs = atMs
    else this.bursts.set(item, { fromMs: atMs, toMs: atMs, pauseMs, isSteady })
  }

  /** Every writer that repeats its last pause writes again by `untilMs`, or only after `endMs`. `later` is one of those with a timer. */
  expectedBy(endMs: number) {
    let [untilMs, later] = [0, null as { item: string; pauseMs: number } | null]
    for (const [item, { fromMs, toMs, pauseMs, isSteady }] of this.bursts) {
      // A writer that has since been busy for longer has left that pace.
      const dueMs = toMs - fromMs > pauseMs ? 0 : toMs + pauseMs + Math.min(pauseMs / 2, delayMsMax)
      if (dueMs <= endMs) untilMs = Math.max(untilMs, dueMs)
      else if (isSteady && !later?.item) later = { item, pauseMs }
    }
    return { untilMs, later }
  }
}
