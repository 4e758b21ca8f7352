import { type Clock, sleep } from '../../lib/clock.ts'
import { callPeer } from '../peer-methods.ts'
import type { Peers } from '../ports.ts'

/**
 * That a key has expired is known once a sweep has taken it away, and sweeps are in no hurry (`cleanup_interval`). While
 * anybody at any node listens to notifications of keys, all nodes sweep at once what is due: the node of a listener tells the
 * others, who believe it for a while.
 */
export interface PromptExpiryOptions {
  readonly clock: Clock
  readonly peers: Pick<Peers, 'ask'>
  /** Where the other nodes are that are alive. */
  readonly others: () => readonly string[]
  readonly hasListeners: () => boolean
  /** Takes away what is due in the shards that this node leads. */
  readonly sweep: () => void
}

const sweepMs = 200
const tellMs = 1_000
const believeMs = 3_000

export class PromptExpiry {
  private readonly options: PromptExpiryOptions
  private isRunning = false
  private isStopped = false
  /** Somebody listens at another node. */
  private untilMs = Number.NEGATIVE_INFINITY

  constructor(options: PromptExpiryOptions) {
    this.options = options
  }

  /** Another node reports that it has subscribers to key notifications. */
  noteRemoteListeners(): void {
    this.untilMs = this.options.clock.now() + believeMs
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
    for (let toldMs = Number.NEGATIVE_INFINITY; !this.isStopped; await sleep(clock, sweepMs)) {
      const nowMs = clock.now()
      if (hasListeners()) {
        if (nowMs - toldMs >= tellMs) {
          toldMs = nowMs
          this.tell()
        }
      } else if (nowMs >= this.untilMs) break
      sweep()
    }
    this.isRunning = false
  }

  private tell(): void {
    const { others, peers } = this.options
    for (const address of others()) callPeer(peers, address, 'KEYS.HEARD', {}, tellMs).catch(() => {})
  }
}
