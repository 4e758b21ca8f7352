import { type Clock, sleep } from '../../../base/lib/clock.ts'
import { callPeer } from '../peer-methods.ts'
import type { OtherNodes } from '../ports.ts'

/**
 * An expiry is reported only when a sweep removes the key, and sweeps normally run once per `cleanup_interval`. While any node
 * has a watch, all nodes sweep frequently: that node renews a short lease on the others. Key notifications and client tracking
 * use watches too.
 */
export interface PromptExpiryOptions extends OtherNodes {
  readonly clock: Clock
  readonly hasListeners: () => boolean
  /** Removes expired keys from the shards that this node leads. */
  readonly sweep: () => void
}

const sweepMs = 200
const announceMs = 1_000
const leaseMs = 3_000

export class PromptExpiry {
  private readonly options: PromptExpiryOptions
  private isRunning = false
  private isStopped = false
  /** Another node is assumed to have watches until this time. */
  private untilMs = Number.NEGATIVE_INFINITY

  constructor(options: PromptExpiryOptions) {
    this.options = options
  }

  /** Another node reports that it has watches. */
  noteRemoteListeners(): void {
    this.untilMs = this.options.clock.now() + leaseMs
    this.start()
  }

  start(): void {
    if (!this.isRunning && !this.isStopped) void this.run()
  }

  stop(): void {
    this.isStopped = true
  }

  private async run(): Promise<void> {
    const { clock, hasListeners, sweep } = this.options
    this.isRunning = true
    for (let announcedMs = Number.NEGATIVE_INFINITY; !this.isStopped; await sleep(clock, sweepMs)) {
      const nowMs = clock.now()
      if (hasListeners()) {
        if (nowMs - announcedMs >= announceMs) {
          announcedMs = nowMs
          this.announce()
        }
      } else if (nowMs >= this.untilMs) break
      sweep()
    }
    this.isRunning = false
  }

  private announce(): void {
    const { others, peers } = this.options
    for (const address of others()) callPeer(peers, address, 'KEYS.HEARD', {}, announceMs).catch(() => {})
  }
}
