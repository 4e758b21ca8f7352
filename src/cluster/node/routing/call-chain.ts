import { hasCode, isTransient, notReady } from '../../../base/errors.ts'

/**
 * The calls that a client has in flight for one shard, if it repeats failed calls itself (`CommandRequest.chain`). Once one of them
 * fails in a way that the client may retry, the chain is *broken*, and none of the others starts. They would overtake that retry.
 * A doubling divides that shard before the client learns of it, so transactions and scripts across shards can be in a chain too.
 */
export class CallChain {
  private cause: unknown = null

  get isBroken(): boolean {
    return this.cause !== null
  }

  /** Throws if the call must not start. */
  check(): void {
    if (this.isBroken) throw notReady('its chain is broken')
  }

  noteFailure(error: unknown): void {
    if (isRetried(error)) this.cause ??= error
  }

  /** The error for a call that has not run. If the leader has moved, all calls of the chain get the redirect. */
  explain(error: unknown): unknown {
    if (!this.isBroken || error === this.cause || !hasCode(error, 'NOT_READY', 'NO_LEADER')) return error
    if (hasCode(this.cause, 'NOT_LEADER')) return this.cause
    return notReady('another call of its chain has failed, and comes first')
  }
}

/** A write that its session has kept from running is sent again without one. */
const isRetried = (error: unknown) =>
  isTransient(error) ||
  hasCode(error, 'STORAGE_FAILED', 'QUARANTINED', 'WRONG_CLUSTER', 'SESSION_FULL', 'SESSION_STALE')
