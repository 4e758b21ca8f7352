import { pollUntil, resultOr } from '../../../base/lib/clock.ts'
import { Component } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'

const syncLimits = {
  /** Short, because clients look for new leaders at the very time that the meta shard may have none. */
  waitMsMax: 500,
  /** Requests to the meta shard in flight. They outlive the wait while it has no leader. */
  requestsMax: 64,
  pollMs: 2,
} as const

/** Brings this node's copy of the metadata up to date, for clients that change a stream on one node and list it on another. */
export class CatalogSync extends Component<Pick<NodeContext, 'metadata' | 'meta' | 'clock'>> {
  private requests = 0

  /** Returns true when the copy has every change that was committed before the call, or false after a timeout. */
  async run(): Promise<boolean> {
    if (this.requests >= syncLimits.requestsMax) return false
    const { clock, metadata } = this.options
    const untilMs = clock.now() + syncLimits.waitMsMax
    const epoch = await resultOr(this.currentEpoch(), 0, clock, syncLimits.waitMsMax)
    const isCurrent = () => (metadata()?.epoch ?? 0) >= epoch
    return epoch > 0 && (await pollUntil(clock, isCurrent, untilMs - clock.now(), syncLimits.pollMs))
  }

  /** Rejects if the meta shard has no leader. */
  private async currentEpoch(): Promise<number> {
    this.requests++
    try {
      return (await this.options.meta<{ readonly epoch: number }>('META.EPOCH', {})).epoch
    } finally {
      this.requests--
    }
  }
}
