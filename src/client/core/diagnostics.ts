/**
 * What the client publishes on `node:diagnostics_channel`. No message holds a key, a value or a credential, because
 * subscribers usually send them to other systems. An error's text is the exception: it can quote an argument.
 */
import { channel, tracingChannel } from 'node:diagnostics_channel'
import type { CallError } from './call-error.ts'
import type { Failure } from './failure.ts'

/** The context of the tracing channel `roundhouse:call`. One call covers all of its attempts. */
export interface CallEvent {
  /** In uppercase, as in `CallError.command`. */
  readonly command: string
  /** Present for PRODUCE. */
  readonly stream?: string
  /** Set once the call has failed. */
  readonly error?: CallError
}

/** The message of `roundhouse:connection`. */
export interface ConnectionEvent {
  readonly address: string
  readonly state: 'connected' | 'disconnected' | 'failed'
}

/** The message of `roundhouse:retry`: an attempt has failed, and another one follows. */
export interface RetryEvent {
  readonly command: string
  /** The node of the failed attempt, or null if none could be reached. */
  readonly address: string | null
  readonly code: string
  readonly message: string
}

/** The message of `roundhouse:rebalance`. */
export interface RebalanceEvent {
  readonly kind: 'assigned' | 'revoked' | 'lost'
  readonly group: string
  readonly member: string
  readonly generation: number
  readonly stream: string
  readonly partitions: readonly number[]
}

const calls = tracingChannel<unknown, CallEvent>('roundhouse:call')
const callChannels = [calls.start, calls.end, calls.asyncStart, calls.asyncEnd, calls.error]
const connections = channel('roundhouse:connection')
const retries = channel('roundhouse:retry')
const rebalances = channel('roundhouse:rebalance')

/** Runs a call on the tracing channel. Its result is kept out of the event. */
export function traced<Result>(event: CallEvent, run: () => Promise<Result>): Promise<Result> {
  if (!callChannels.some(each => each.hasSubscribers)) return run()
  return new Promise((resolve, reject) => {
    calls.tracePromise(() => run().then(resolve), event).catch(reject)
  })
}

export const publishConnection = (event: ConnectionEvent): void => connections.publish(event)
export const publishRebalance = (event: RebalanceEvent): void => rebalances.publish(event)

export function publishRetry(command: string, address: string | null, { code, text }: Failure): void {
  retries.publish({ command, address, code, message: text } satisfies RetryEvent)
}
