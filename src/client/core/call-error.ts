/**
 * The error that a call rejects with. `outcome` says whether a write may have been applied, `code` is for programs to
 * branch on, and `message` is for display.
 */
import type { ErrorCode } from '../../base/errors.ts'

/** The codes of the nodes and of the client itself. A newer node may send codes that this client does not know. */
export type CallErrorCode =
  | ErrorCode
  | 'ABORTED'
  | 'CLOSED'
  | 'TRANSACTION_CONFLICT'
  | 'LOCK_LOST'
  | 'LOCK_RELEASED'
  | 'PROCESSING_TIMEOUT'
  | 'QUEUE_FULL'
  | 'REPLY_LOST'
  | 'UNEXPECTED_REPLY'
  | (string & {})

/**
 * `refused`: nothing was changed, and nothing will be. `unknown`: the write may or may not have been applied.
 * `applied`: the write was applied, but its reply is not available (REPLY_LOST, UNEXPECTED_REPLY).
 */
export type Outcome = 'refused' | 'unknown' | 'applied'

export interface CallErrorFacts {
  readonly code: CallErrorCode
  readonly message: string
  readonly outcome: Outcome
  readonly command?: string
  readonly leader?: string | null
  readonly attempts?: number
  readonly cause?: unknown
}

export class CallError extends Error {
  readonly code: CallErrorCode
  readonly outcome: Outcome
  /** In uppercase. It is empty if the failed operation was not a command. */
  readonly command: string
  /** The `host:port` of the leader of the key's shard, if the last error named it. */
  readonly leader: string | null
  /** How many times the call was sent. */
  readonly attempts: number

  constructor({ code, message, outcome, command = '', leader = null, attempts = 0, cause }: CallErrorFacts) {
    super(message, cause === undefined ? {} : { cause })
    // Node.js uses this name for the errors of all APIs that take a signal.
    this.name = code === 'ABORTED' ? 'AbortError' : 'CallError'
    this.code = code
    this.outcome = outcome
    this.command = command
    this.leader = leader
    this.attempts = attempts
  }
}
