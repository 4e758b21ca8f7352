/**
 * Makes one client's calls. Each call is retried on any node until it gets a reply or times out. A write carries a
 * session and a sequence number, so it is applied only once however often it is sent. The outcomes are:
 *
 *   reply     an attempt succeeded
 *   refused   every attempt was rejected, so the call had no effect
 *   unknown   an attempt of a write got no response, so the write may take effect now or later
 */

import { sessionId } from '../../../base/api/sessions.ts'
import type { ErrorKind } from '../../../base/errors.ts'
import { CommandRequest, type CommandResponse } from '../../../base/gen/clusterpb/cluster.ts'
import type { Random } from '../../../base/lib/prng.ts'

export interface Store {
  /** Picks the address for an attempt. */
  pick(): string
  /** Returns the addresses of all nodes. */
  addresses(): readonly string[]
  /** Makes one attempt. Rejects with a CallError. */
  run(address: string, request: CommandRequest, timeoutMs: number): Promise<CommandResponse>
}

/** The error with which `run` rejects. Any other error is a bug in the workload. */
export interface CallError extends Error {
  readonly code: string
  readonly kind: ErrorKind
}

export type CallOutcome =
  | { readonly kind: 'reply'; readonly response: CommandResponse }
  | { readonly kind: 'refused' | 'unknown'; readonly code: string; readonly text: string }

export interface CallerOptions {
  readonly store: Store
  readonly random: Random
  /** Monotonic time and wall-clock time, in ms. */
  readonly now: () => number
  readonly wall: () => number
  readonly after: (ms: number) => Promise<void>
  /** Called for each failed attempt. */
  readonly onFailure: (code: string) => void
}

const attemptMs = 2_000
/** The fraction of calls before which a client picks a new node. */
const movesShare = 0.05
const pauseMs = { min: 10, max: 150 } as const

export interface Deadline {
  readonly totalMs: number
  readonly attemptMs?: number
  /** Sends the first attempt to two nodes at once. */
  readonly isDoubled?: boolean
}

export class Caller {
  private readonly options: CallerOptions
  private session: Uint8Array
  private sequence = 0
  /**
   * A client sticks to one node until it fails, so some clients keep calling a leader that is partitioned from the
   * rest.
   */
  private preferredNode: string
  /** Number of calls that were sent more than once. */
  retried = 0

  constructor(options: CallerOptions) {
    this.options = options
    this.session = this.newSession()
    this.preferredNode = options.store.pick()
  }

  read(command: string, key: string, args: readonly string[], deadline: Deadline): Promise<CallOutcome> {
    return this.call(requestOf(command, key, args), false, deadline)
  }

  async write(
    command: string,
    key: string,
    args: readonly string[],
    deadline: Deadline,
  ): Promise<CallOutcome> {
    this.sequence += 1
    const request = CommandRequest.fromPartial({
      ...requestOf(command, key, args),
      session: Buffer.from(this.session),
      sequence: BigInt(this.sequence),
      ackedBelow: BigInt(this.sequence),
    })
    const result = await this.call(request, true, deadline)
    // Half the time, keep the session of an abandoned write. `ackedBelow` then passes that write, which must not be
    // applied afterward.
    if (result.kind === 'unknown' && this.options.random.next() < 0.5) {
      this.session = this.newSession()
      this.sequence = 0
    }
    return result
  }

  private async call(request: CommandRequest, isWrite: boolean, deadline: Deadline): Promise<CallOutcome> {
    const { store, random, now, after, onFailure } = this.options
    const untilMs = now() + deadline.totalMs
    const timeoutMs = deadline.attemptMs ?? attemptMs
    let mayHaveRun = false
    for (let tries = 1; ; tries++) {
      if (tries === 2) this.retried += 1
      const isDoubled = tries === 1 && deadline.isDoubled === true
      if (tries > 1 || random.next() < movesShare) this.preferredNode = store.pick()
      const addresses = isDoubled ? [this.preferredNode, store.pick()] : [this.preferredNode]
      const attempts = addresses.map(address => store.run(address, request, timeoutMs))
      const { response, errors } = await firstReply(attempts)
      for (const error of errors) {
        if (error.kind === undefined) throw error
        onFailure(error.code)
        if (error.kind === 'outcome_unknown' || error.kind === 'data_loss') mayHaveRun = true
      }
      if (response !== null) return { kind: 'reply', response }
      const final = errors.find(({ kind }) => !isInconclusive(kind)) ?? errors[0]!
      if (!isInconclusive(final.kind)) return { kind: 'refused', code: final.code, text: final.message }
      if (now() > untilMs)
        return { kind: mayHaveRun && isWrite ? 'unknown' : 'refused', code: final.code, text: final.message }
      await after(pauseMs.min + random.below(pauseMs.max - pauseMs.min))
    }
  }

  private newSession(): Uint8Array {
    const { random, wall } = this.options
    return sessionId(wall(), random.bytes(10))
  }
}

const isInconclusive = (kind: ErrorKind): boolean =>
  kind === 'unavailable' || kind === 'exhausted' || kind === 'outcome_unknown' || kind === 'data_loss'

/** The first reply, and the errors before it. Later replies to the same request are ignored. */
function firstReply(
  attempts: readonly Promise<CommandResponse>[],
): Promise<{ response: CommandResponse | null; errors: CallError[] }> {
  const errors: CallError[] = []
  return new Promise(resolve => {
    for (const attempt of attempts)
      attempt.then(
        response => resolve({ response, errors }),
        (error: CallError) => {
          errors.push(error)
          if (errors.length === attempts.length) resolve({ response: null, errors })
        },
      )
  })
}

function requestOf(command: string, key: string, args: readonly string[]): CommandRequest {
  return CommandRequest.fromPartial({ command, key, args: args.map(each => Buffer.from(each)) })
}
