import { hasCode } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import type { NodeContext } from '../routing/context.ts'

const syncLimits = {
  /** Short, because clients look for new leaders at the very time that the meta shard may have none. */
  waitMsMax: 500,
  /** Requests to the meta shard in flight. They outlive the wait while it has no leader. */
  requestsMax: 64,
  pollMs: 2,
} as const

/** Brings this node's copy of the metadata up to date, for clients that change a stream on one node and list it on another. */
export class CatalogSync {
  private readonly context: Pick<NodeContext, 'metadata' | 'meta' | 'clock'>
  private requests = 0

  constructor(context: Pick<NodeContext, 'metadata' | 'meta' | 'clock'>) {
    this.context = context
  }

  /** Returns true when the copy has every change that was committed before the call, or false after a timeout. */
  async run(): Promise<boolean> {
    if (this.requests >= syncLimits.requestsMax) return false
    const { clock, metadata } = this.context
    const untilMs = clock.now() + syncLimits.waitMsMax
    const epoch = await new Promise<number>((resolve, reject) => {
      const cancel = clock.after(syncLimits.waitMsMax, () => resolve(0))
      void this.currentEpoch().then(resolve, reject).then(cancel)
    })
    while ((metadata()?.epoch ?? 0) < epoch && clock.now() < untilMs) await sleep(clock, syncLimits.pollMs)
    return epoch > 0 && (metadata()?.epoch ?? 0) >= epoch
  }

  /** Returns 0 if the meta shard has no leader. */
  private async currentEpoch(): Promise<number> {
    this.requests++
    try {
      return (await this.context.meta<{ readonly epoch: number }>('META.EPOCH', {})).epoch
    } catch (error) {
      if (hasCode(error)) return 0
      throw error
    } finally {
      this.requests--
    }
  }
}
