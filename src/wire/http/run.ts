/** Runs commands on behalf of routes. */

import { viewHeader } from '../../base/api/slow-calls.ts'
import { invalid } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { type Call, type CallResult, execute, type Session } from '../../cluster/node/ports.ts'
import type { CallOrder } from '../../cluster/node/routing/call-order.ts'
import { Trace } from '../../cluster/node/slow-log/trace.ts'
import { commands } from '../../core/commands/table.ts'
import { mayBlock } from '../shared/lanes.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { HttpRequest } from './exchange.ts'
import { databaseOf } from './query.ts'
import { callerGone } from './served-request.ts'

export type Run = (
  request: HttpRequest,
  command: string,
  args: readonly Bytes[],
  read?: 'linearizable' | 'stale',
) => Promise<CallResult>

export function runner({ messageTimeoutMs }: ProtocolOptions): Run {
  return (request, command, args, read = 'linearizable') => {
    const order = request.overlapRead()
    const start = async () =>
      await execute(
        request.principal.service,
        new HttpCall(request, command, args, read, messageTimeoutMs, order),
      )
    const name = command.toUpperCase()
    const isBlocking = mayBlock(name, () => args)
    // A blocking pop must take no element for a client that has gone.
    if (isBlocking || commands.get(name)?.access === 'read') request.limitLifetime('client')
    if (!isBlocking) return inShare(request, name, start)
    request.memory.unreserve()
    return start()
  }
}

/** Starts the work of a request once its client's share allows it. `start` must not throw. */
export function inShare<Result>(
  request: HttpRequest,
  kind: string,
  start: () => Promise<Result>,
): Promise<Result> {
  return new Promise((resolve, reject) =>
    request.memory.takeShare(
      kind,
      () => resolve(start()),
      () => reject(callerGone()),
    ),
  )
}

/** A class with a getter, so that the signal is created only if needed. Most calls never use it. */
class HttpCall implements Call {
  readonly command: string
  readonly args: readonly Bytes[]
  readonly database: number
  readonly read: Call['read']
  readonly session: Session | null
  readonly isStationary = true
  readonly forward = true
  readonly hops = 0
  readonly shard = null
  readonly timeoutMs: number
  readonly trace: Trace
  readonly order?: CallOrder
  readonly onWait = () => this.request.noteWaiting()
  private readonly request: HttpRequest

  constructor(
    request: HttpRequest,
    command: string,
    args: readonly Bytes[],
    read: Call['read'],
    timeoutMs: number,
    order: CallOrder | undefined,
  ) {
    this.command = command
    this.args = args
    this.database = databaseOf(request.query)
    this.read = read
    this.session = sessionOf(request)
    this.timeoutMs = timeoutMs
    this.trace = traceOf(request)
    if (order !== undefined) this.order = order
    this.request = request
  }

  get signal(): AbortSignal {
    return this.request.signal
  }
}

export const traceOf = (request: HttpRequest) =>
  new Trace(
    request.header(viewHeader) === undefined ? 'http' : null,
    request.connection.from,
    request.principal.user,
    '',
    request.memory.costs,
  )

/** The header of routes that write. */
export const idempotency = {
  'Idempotency-Key': 'A UUIDv7. A request that is retried with the same key is applied only once',
}

/**
 * Converts `Idempotency-Key` to a session, so that a repeated request is applied once. The key is a version 7 UUID,
 * which has the layout of a session ID: six bytes of time followed by random bytes. Throws INVALID_ARGUMENT.
 */
export function sessionOf(request: HttpRequest): Session | null {
  const key = request.header('idempotency-key')
  if (key === undefined) return null
  const digits = key.replace(/["\s-]/g, '')
  if (!/^[0-9a-f]{12}7[0-9a-f]{19}$/i.test(digits))
    throw invalid('Idempotency-Key', 'a UUIDv7 that is unique to the request and reused for its retries')
  return { id: Buffer.from(digits, 'hex'), sequence: 1, ackedBelow: 1 }
}
