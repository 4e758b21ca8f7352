/** Runs commands on behalf of routes. */

import { viewHeader } from '../../base/api/slow-calls.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Call, CallResult, Session } from '../../cluster/node/ports.ts'
import { Trace } from '../../cluster/node/slow-log/trace.ts'
import { mayBlock } from '../shared/lanes.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { HttpRequest } from './exchange.ts'
import { databaseOf } from './query.ts'

export type Run = (
  request: HttpRequest,
  command: string,
  args: readonly Bytes[],
  read?: 'linearizable' | 'stale',
) => Promise<CallResult>

export function runner({ messageTimeoutMs }: ProtocolOptions): Run {
  return (request, command, args, read = 'linearizable') => {
    const execute = async () =>
      await request.principal.service.execute(new HttpCall(request, command, args, read, messageTimeoutMs))
    const name = command.toUpperCase()
    const isBlocking = mayBlock(name, () => args)
    if (isBlocking) request.memory.unreserve()
    // In a pipeline, it must not start before the earlier requests that wait for their share.
    return isBlocking && !request.isOrdered ? execute() : inShare(request, name, execute)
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
      request.isOrdered ? '' : kind,
      () => resolve(start()),
      () => reject(new RoundhouseError('NOT_READY', { why: 'the caller has gone' })),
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
  private readonly request: HttpRequest

  constructor(
    request: HttpRequest,
    command: string,
    args: readonly Bytes[],
    read: Call['read'],
    timeoutMs: number,
  ) {
    this.command = command
    this.args = args
    this.database = databaseOf(request.query)
    this.read = read
    this.session = sessionOf(request)
    this.timeoutMs = timeoutMs
    this.trace = traceOf(request)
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
