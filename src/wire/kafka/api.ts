/** The interface between a Kafka connection and the handlers of its requests. */

import type { CallOrder } from '../../cluster/node/routing/call-order.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { Trace } from '../../cluster/node/slow-log/trace.ts'
import type { Principal } from '../auth/principal.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { ConcurrencyClass } from '../shared/pipeline.ts'
import type { PacedRead } from '../shared/read-budget.ts'
import type { BrokerView } from './brokers.ts'
import type { ApiSchema, RequestOf, ResponseOf } from './codec/message.ts'
import type { Failure, Resource } from './errors.ts'
import type { ResponseMemory } from './response-memory.ts'

/** The connection of a request. It is the same object for all of them, so a WeakMap can attach state to it. */
export interface ClientConnection {
  /** The client's IP address. */
  readonly host: string
  /** Keeps overlapping writes in the order of their requests. */
  readonly order: CallOrder
  /** Aborts when no response can reach the client any more. It stops only reads. */
  readonly closedSignal: AbortSignal
  /** Aborts when the client has ended its input or the node is stopping. A request that waits must then respond. */
  readonly interruptSignal: AbortSignal
  /** Aborts when the client has left while this node was paused. */
  readonly abandonedSignal: AbortSignal
  /** Resolves once a close that has reached this node shows in `interruptSignal`. */
  readAhead(): Promise<void>
  /**
   * Rejects with KafkaError if the client has left while this node was paused. It may have repeated its request elsewhere and moved
   * on, so a request calls this between its last wait and its write. Any other close stops no write. It usually returns nothing.
   */
  rejectIfAbandoned(): Promise<void> | undefined
  /** Returns the trace for one call to the node. */
  newTrace(): Trace
  /** Counts memory toward the connection's limit. A negative amount releases it. */
  charge(bytes: number): void
  readonly pacedRead: PacedRead
  /** While it is true, requests should not expand further. */
  readonly isOverBudget: boolean
  /** Responds to the requests that have started, and closes. `reason` is logged. */
  close(reason: string): void
  /** Logs why a request has failed, for a response that has no field for a message. */
  report(api: string, reason: string): void
  /** Logs in with SASL/PLAIN. */
  readonly sasl: SaslExchange
}

export interface SaslExchange {
  /** Throws KafkaError. `isRaw`: the token follows without a request header, as in version 0 of the handshake. */
  handshake(mechanism: string, isRaw: boolean): void
  /** Rejects with KafkaError. */
  authenticate(token: Buffer): Promise<void>
}

export interface RequestContext {
  readonly version: number
  readonly clientId: string
  readonly principal: Principal
  /** The node, restricted to what the principal may do. */
  readonly service: Service
  readonly options: ProtocolOptions
  readonly connection: ClientConnection
  readonly memory: Pick<ResponseMemory, 'expect' | 'hold'>
  /** The brokers, with the addresses that this client can reach. */
  brokers(): BrokerView
  /** Maps any error to Kafka's fields, and logs an unexpected one. The default resource is that of the API. */
  failureOf(error: unknown, resource?: Resource): Failure
}

export interface Handler<Schema extends ApiSchema> {
  readonly resource: Resource
  /** Requests of one concurrency class overlap. By default a request runs alone on its connection, as in Kafka. */
  readonly concurrency?: ConcurrencyClass
  /** It can wait a long time for records or for other members. */
  readonly mayWait?: true
  /** Its response can be large whatever the size of the request, so it calls `memory.expect`. It is safe to repeat. */
  readonly isWide?: true
  /** It is served before the client has logged in. */
  readonly isPublic?: true
  /** Returns null to send no response. Requests start in order, so code before the first `await` runs in order. */
  handle(
    request: RequestOf<Schema>,
    context: RequestContext,
  ): ResponseOf<Schema> | null | Promise<ResponseOf<Schema> | null>
  /** Builds the response to a request that failed as a whole: the caller is not admitted, or `handle` threw. */
  reject(request: RequestOf<Schema>, failure: Failure, context: RequestContext): ResponseOf<Schema> | null
}

export interface Api extends Handler<ApiSchema> {
  readonly schema: ApiSchema
}

export function defineApi<Schema extends ApiSchema>(schema: Schema, handler: Handler<Schema>): Api {
  return { schema, ...handler }
}
