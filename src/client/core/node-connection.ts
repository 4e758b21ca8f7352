/** One connection to a node, with its service clients. It closes after `leave`, when its last call has ended. */
import {
  type CallOptions,
  Channel,
  type ChannelCredentials,
  type ClientOptions,
  type ClientReadableStream,
  type ClientUnaryCall,
  connectivityState,
  type Interceptor,
  type Metadata,
  type ServiceError,
} from '@grpc/grpc-js'
import { clusterHeader } from '../../base/api/cluster-header.ts'
import { headerInterceptor } from '../../base/net/grpc/call-header.ts'
import { HandshakeLimit } from '../../base/net/grpc/handshake-limit.ts'
import { proxyOptionFor } from '../../base/net/no-proxy.ts'
import { publishConnection } from './diagnostics.ts'
import { SocketRefs } from './socket-refs.ts'
import type { Security } from './tls.ts'

/** A service's generated client. */
export type Stub<Service> = new (
  address: string,
  credentials: ChannelCredentials,
  options?: Partial<ClientOptions>,
) => Service

/** A unary method as ts-proto generates it. */
export type UnaryMethod<Request, Response> = (
  request: Request,
  metadata: Metadata,
  options: Partial<CallOptions>,
  callback: (error: ServiceError | null, response: Response) => void,
) => ClientUnaryCall
export type StreamMethod<Request, Response> = (request: Request) => ClientReadableStream<Response>

/** A failed connection that is younger than this is not replaced, which limits the rate of dials. */
const ageMsMin = 100
/** A reply is at most 65 MiB, and its encoding adds overhead. */
const messageBytesMax = 80 * 2 ** 20
/** HTTP/2's default window would cost a round trip per 64 KiB, which is too slow for a stream of records. */
const receiveWindowBytes = 2 * 2 ** 20

export class NodeConnection {
  /** The number of calls that have not ended. */
  openCalls = 0
  /** Those of them that must not keep the process alive. */
  private backgroundCalls = 0
  private readonly address: string
  private readonly credentials: SocketRefs
  private readonly interceptors: Interceptor[]
  private readonly channel: Channel
  private readonly stubs = new Map<Stub<unknown>, unknown>()
  private connecting: Promise<boolean> | null = null
  private isLeft = false
  private readonly dialedMs = performance.now()

  constructor(
    address: string,
    { credentials, authorization }: Security,
    userAgent: string,
    clusterId?: () => string | null,
  ) {
    this.interceptors = authorization === null ? [] : [headerInterceptor('authorization', authorization)]
    if (clusterId !== undefined) this.interceptors.push(headerInterceptor(clusterHeader, clusterId))
    this.address = address
    this.credentials = new SocketRefs(new HandshakeLimit(credentials))
    this.credentials.onConnect = socket => {
      publishConnection({ address, state: 'connected' })
      socket.once('close', () => publishConnection({ address, state: 'disconnected' }))
    }
    this.channel = new Channel(address, this.credentials, {
      ...proxyOptionFor(address),
      'grpc.primary_user_agent': userAgent,
      'grpc.max_receive_message_length': messageBytesMax,
      'grpc.max_send_message_length': messageBytesMax,
      'grpc-node.flow_control_window': receiveWindowBytes,
      // The process-wide pool remembers a failed connect and would delay the next one by a second.
      'grpc.use_local_subchannel_pool': 1,
      'grpc.initial_reconnect_backoff_ms': 50,
      'grpc.min_reconnect_backoff_ms': 50,
      'grpc.max_reconnect_backoff_ms': 1_000,
      // A followed stream can be idle for a long time, so only a ping reveals that the node or the network is gone.
      'grpc.keepalive_time_ms': 10_000,
      'grpc.keepalive_timeout_ms': 5_000,
      'grpc.enable_channelz': 0,
    })
  }

  /** It changes whenever grpc-js reconnects, after which another process may be at the other end. */
  get socketId(): number {
    return this.credentials.connects
  }

  get isReady(): boolean {
    return this.channel.getConnectivityState(false) === connectivityState.READY
  }

  /**
   * True if only a new connection can tell whether the node is still down. After a failed connect, grpc-js fails every call
   * until its own next attempt, and keeps the address of a name for 30 s.
   */
  get isOutdated(): boolean {
    return (
      !this.isLeft &&
      this.channel.getConnectivityState(false) === connectivityState.TRANSIENT_FAILURE &&
      performance.now() - this.dialedMs >= ageMsMin
    )
  }

  /** Returns false if the connection is refused or times out. Concurrent callers resume in the order they called. */
  ready(timeoutMs: number): Promise<boolean> {
    if (this.isReady) return Promise.resolve(true)
    this.connecting ??= this.connect(timeoutMs).finally(() => {
      this.connecting = null
      if (!this.isLeft && !this.isReady) publishConnection({ address: this.address, state: 'failed' })
    })
    return this.connecting
  }

  stub<Service>(service: Stub<Service>): Service {
    let stub = this.stubs.get(service) as Service | undefined
    if (stub === undefined) {
      stub = new service(this.address, this.credentials, {
        channelOverride: this.channel,
        interceptors: this.interceptors,
      })
      this.stubs.set(service, stub)
    }
    return stub
  }

  started(isBackground = false): void {
    this.count(1, isBackground)
  }

  ended(isBackground = false): void {
    this.count(-1, isBackground)
    if (this.isLeft && this.openCalls === 0) this.close()
  }

  /** Marks the connection as no longer used for new calls. */
  leave(): void {
    if (this.isLeft) return
    this.isLeft = true
    if (this.openCalls === 0) this.close()
  }

  /** Closes even with calls in flight. It does so outside the connection's callbacks; see `CommandStream.cancel`. */
  close(): void {
    this.isLeft = true
    setImmediate(() => this.channel.close())
  }

  private count(change: number, isBackground: boolean): void {
    this.openCalls += change
    if (isBackground) this.backgroundCalls += change
    this.credentials.suspend(this.openCalls > 0 && this.openCalls === this.backgroundCalls)
  }

  private async connect(timeoutMs: number): Promise<boolean> {
    const deadline = Date.now() + timeoutMs
    for (;;) {
      const state = this.channel.getConnectivityState(true)
      if (state === connectivityState.READY) return true
      if (state === connectivityState.TRANSIENT_FAILURE || state === connectivityState.SHUTDOWN) return false
      const changed = await new Promise<boolean>(resolve => {
        this.channel.watchConnectivityState(state, deadline, error => resolve(error === undefined))
      })
      if (!changed) return false
    }
  }
}
