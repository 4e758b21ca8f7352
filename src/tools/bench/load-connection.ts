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

export const openConnection = opener(commands)
export const openProduceConnection = opener(batches)

function opener<Request, Response>(contract: Contract<Request, Response>) {
  return (address: string, kind: CallKind, security: Security): LoadConnection<Request> =>
    kind === 'unary'
      ? unaryConnection(contract, new NodeConnection(address, security))
      : pipelinedConnection(contract, new NodeConnection(address, security))
}

function unaryConnection<Request, Response>(
  { unary, errorOf }: Contract<Request, Response>,
  client: NodeConnection,
): LoadConnection<Request> {
  return {
    send: (request, callback) =>
      client.send(unary.path, unary.requestSerialize(request), (failure, response) =>
        callback(failure ?? errorOf(unary.responseDeserialize(response))),
      ),
    close: () => client.close(),
  }
}

function pipelinedConnection<Request, Response>(
  contract: Contract<Request, Response>,
  connection: NodeConnection,
): LoadConnection<Request> {
  const streams = Array.from({ length: streamsPerConnection }, () => new RequestStream(contract, connection))
  let sent = 0
  return {
    send: (request, callback) => streams[sent++ % streams.length]!.send(request, callback),
    close: () => connection.close(),
  }
}

class RequestStream<Request, Response> {
  private readonly contract: Contract<Request, Response>
  private readonly connection: NodeConnection
  private stream: ActiveCall | null = null
  /** Pending callbacks, in request order. */
  private readonly waiting = new Fifo<Callback>()

  constructor(contract: Contract<Request, Response>, connection: NodeConnection) {
    this.contract = contract
    this.connection = connection
  }

  send(request: Request, callback: Callback): void {
    this.waiting.push(callback)
    this.stream ??= this.open()
    // The limit on requests in flight bounds the write buffer.
    this.stream?.send(this.contract.stream.requestSerialize(request))
  }

  /** Returns null if the call failed immediately, which has also failed the pending requests. */
  private open(): ActiveCall | null {
    const { stream, errorOf } = this.contract
    let call: ActiveCall | null = null
    let hasEnded = false
    call = this.connection.open(stream.path, {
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

    const waiting = [...this.waiting]
    this.waiting.clear()
    for (const callback of waiting) callback(reason)
  }
}

export function failureOf(error: ServiceError): string {
  return `${status[error.code] ?? error.code}: ${error.details}`
}
