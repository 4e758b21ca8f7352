import { Component } from '../part.ts'
import type { ShardContext } from './context.ts'

/** Pauses between the attempts of a call, which end as soon as this node learns something new about the shard's leader. */
export class LeaderWaits extends Component<Pick<ShardContext, 'clock'>> {
  private readonly waiting = new Map<number, Set<() => void>>()
  private readonly changes = new Map<number, number>()
  private readonly unknownSinceMs = new Map<number, number>()

  /** A caller takes this before an attempt, so that it does not miss a change during the attempt. */
  changesOf(shard: number): number {
    return this.changes.get(shard) ?? 0
  }

  /** Notes that the shard has no known leader. Returns when that was first noted since the last change. */
  noteUnknown(shard: number): number {
    if (!this.unknownSinceMs.has(shard)) this.unknownSinceMs.set(shard, this.options.clock.now())
    return this.unknownSinceMs.get(shard)!
  }

  changed(shard: number): void {
    this.unknownSinceMs.delete(shard)
    this.changes.set(shard, this.changesOf(shard) + 1)
    const waiting = this.waiting.get(shard)
    this.waiting.delete(shard)
    for (const wake of waiting ?? []) wake()
  }

  /** Resolves once there have been more than `changes`. It does so after `ms` anyway, because the news may never arrive here. */
  pause(shard: number, changes: number, ms: number): Promise<void> {
    return new Promise(resolve => {
      const waiting = this.waiting.get(shard) ?? new Set()
      const wake = () => {
        cancel()
        waiting.delete(wake)
        resolve()
      }
      const cancel = this.options.clock.after(this.changesOf(shard) === changes ? ms : 0, wake)
      this.waiting.set(shard, waiting.add(wake))
    })
  }
}
