import type { Command } from '../../commands/command.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { Call } from '../ports.ts'
import type { CallOutcome, Failure } from './call-outcome.ts'
import type { ShardContext } from './context.ts'

/** The part of a call that runs in one shard. */
export interface Part {
  readonly shard: number
  readonly command: Command
  readonly args: readonly Bytes[]
}

/** A call routed to one shard, with its deadline and the results of its attempts. */
export interface LocatedCall extends Part {
  readonly call: Call
  readonly timeoutMs: number
  /** On the node's monotonic clock. It is renewed if it passes while the shard is busy (busy-shards.ts). */
  deadline: number
  /** The next attempt is a read at the local follower. */
  isAtFollower: boolean
  /** The outcome of an attempt that was made early, as part of a batch. */
  outcome: CallOutcome | null
  /** The first attempt that may have been applied. */
  unknown: Failure | null
}

export function locate(
  { shard, command, args }: Part,
  call: Call,
  { clock, timeoutMsMax }: Pick<ShardContext, 'clock' | 'timeoutMsMax'>,
): LocatedCall {
  const timeoutMs = Math.min(call.timeoutMs, timeoutMsMax)
  return {
    shard,
    command,
    args,
    call,
    timeoutMs,
    deadline: clock.now() + timeoutMs,
    isAtFollower: false,
    outcome: null,
    unknown: null,
  }
}
