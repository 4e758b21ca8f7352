/**
 * One benchmark client's connection to one node. Unlike the real client, it has no retries, promises or
 * deadlines (a node responds within its message_timeout).
 *
 * A unary connection makes one call per request. A pipelined connection uses StreamCommand or ProduceStream, which respond in
 * request order. It opens several streams, because a node processes at most 256 requests per stream at a time.
 */

import { type ServiceError, status } from '@grpc/grpc-js'
import { CommandService } from '../../base/api/command-service.ts'
import type { CommandRequest, CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { LogService, type ProduceRequest, type ProduceResponse } from '../../base/gen/log/v1/log.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import type { Security } from '../../client/core/tls.ts'
import { type ActiveCall, NodeConnection } from './node-connection.ts'
import type { CallKind } from './ports.ts'

/** Receives a failure message, or null on success. */
export type Callback = (failure: string | null) => void

export interface LoadConnection<Request> {
  send(request: Request, callback: Callback): void
  /** Fails all requests in flight. */
  close(): void
}

/** The service methods that a connection uses. */
interface Contract<Request, Response> {
  readonly unary: Method<Request, Response>
  readonly stream: Method<Request, Response>
  /** Returns the in-band error of a response, or null. */
  readonly errorOf: (response: Response) => string | null
}

interface Method<Request, Response> {
  readonly path: string
  readonly requestSerialize: (request: Request) => Buffer
  readonly responseDeserialize: (bytes: Buffer) => Response
}

const streamsPerConnection = 8

export const channelOptions = {
  // Otherwise, all clients in the process would share one connection.
  'grpc.use_local_subchannel_pool': 1,
  'grpc.max_receive_message_length': 32 * 2 ** 20,
} as const

const commands: Contract<CommandRequest, CommandResponse> = {
  unary: CommandService.runCommand,
  stream: CommandService.streamCommand,
  errorOf: ({ error, code }) => {
    if (error === '') return null
    return code === '' ? error : code
  },
}
const batches: Contract<ProduceRequest, ProduceResponse> = {
  unary: LogService.produce,
  stream: LogService.produceStream,
  errorOf: () => null,
}

export function openConnection(
  address: string,
  kind: CallKind,
  security: Security,
): LoadConnection<CommandRequest> {
  return connectionOf(kind, commands, new NodeConnection(address, security))
}

export function openProduceConnection(
  address: string,
  kind: CallKind,
  security: Security,
): LoadConnection<ProduceRequest> {
  return connectionOf(kind, batches, new NodeConnection(address, security))
}

function connectionOf<Request, Response>(
  kind: CallKind,
  contract: Contract<Request, Response>,
  connection: NodeConnection,
): LoadConnection<Request> {
  return kind === 'unary'
    ? new UnaryConnection(contract, connection)
    : new PipelinedConnection(contract, connection)
}

class UnaryConnection<Request, Response> implements LoadConnection<Request> {
  private readonly contract: Contract<Request, Response>
  private readonly connection: NodeConnection
  private isClosed = false
  private readonly pending = new Set<Callback>()

  constructor(contract: Contract<Request, Response>, connection: NodeConnection) {
    this.contract = contract
    this.connection = connection
  }

  send(request: Request, callback: Callback): void {
    if (this.isClosed) {
      callback('closed')
      return
    }
    this.pending.add(callback)
    const { unary, errorOf } = this.contract
    let rejection: string | null = null
    const call = this.connection.call(unary.path, {
      message: bytes => {
        rejection = errorOf(unary.responseDeserialize(bytes))
      },
      end: failure => {
        if (this.pending.delete(callback)) callback(failure ?? rejection)
      },
    })
    call.send(unary.requestSerialize(request))
    call.finish()
  }

  close(): void {
    this.isClosed = true
    this.connection.close()
    for (const callback of this.pending) callback('closed')
    this.pending.clear()
  }
}

class PipelinedConnection<Request, Response> implements LoadConnection<Request> {
  private readonly connection: NodeConnection
  private readonly streams: readonly RequestStream<Request, Response>[]
  private next = 0

  constructor(contract: Contract<Request, Response>, connection: NodeConnection) {
    this.connection = connection
    this.streams = Array.from({ length: streamsPerConnection }, () => new RequestStream(contract, connection))
  }

  send(request: Request, callback: Callback): void {
    this.next = (this.next + 1) % this.streams.length
    this.streams[this.next]!.send(request, callback)
  }

  close(): void {
    for (const stream of this.streams) stream.close()
    this.connection.close()
  }
}

class RequestStream<Request, Response> {
  private readonly contract: Contract<Request, Response>
  private readonly connection: NodeConnection
  private stream: ActiveCall | null = null
  /** Pending callbacks, in request order. */
  private readonly waiting = new Fifo<Callback>()
  private isClosed = false

  constructor(contract: Contract<Request, Response>, connection: NodeConnection) {
    this.contract = contract
    this.connection = connection
  }

  send(request: Request, callback: Callback): void {
    if (this.isClosed) {
      callback('closed')
      return
    }
    this.waiting.push(callback)
    this.stream ??= this.open()
    // The limit on requests in flight bounds the write buffer.
    this.stream?.send(this.contract.stream.requestSerialize(request))
  }

  close(): void {
    this.isClosed = true
    this.stream?.cancel()
    this.fail('closed')
  }

  /** Returns null if the call failed immediately, which has also failed the pending requests. */
  private open(): ActiveCall | null {
    const { stream, errorOf } = this.contract
    let call: ActiveCall | null = null
    let hasEnded = false
    call = this.connection.call(stream.path, {
      message: bytes => this.waiting.shift()?.(errorOf(stream.responseDeserialize(bytes))),
      end: failure => {
        hasEnded = true
        // The next request opens a new stream.
        if (call === null || this.stream === call) this.lose(failure ?? 'the node ended the stream')
      },
    })
    return hasEnded ? null : call
  }

  private lose(reason: string): void {
    this.stream = null
    this.fail(reason)
  }

  private fail(reason: string): void {
    const waiting = [...this.waiting]
    this.waiting.clear()
    for (const callback of waiting) callback(reason)
  }
}

export function failureOf(error: ServiceError): string {
  return `${status[error.code] ?? error.code}: ${error.details}`
}
