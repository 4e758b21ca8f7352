/**
 * The connections to one node, and what is known about its health. Ordered calls and reads use separate streams, because
 * a node runs the reads of one stream and shard sequentially. Slow calls are unary, and long-lived streams use their own
 * connections.
 *
 * A connection that does not respond is abandoned, and the next attempt opens a new one. A NAT, a firewall or a
 * suspended laptop may have dropped it, and TCP takes minutes to notice.
 */
import { type ClientReadableStream, Metadata, type ServiceError } from '@grpc/grpc-js'
import { CommandClient } from '../../base/api/command-service.ts'
import {
  type AtomicRequest,
  type AtomicResponse,
  CommandRequest,
  type CommandResponse,
} from '../../base/gen/clusterpb/cluster.ts'
import { ShardsClient } from '../../base/gen/roundhouse/v1/shards.ts'
import { AtomicStreams, failureIn } from './atomic-streams.ts'
import { ClusterIdentity } from './cluster-identity.ts'
import { CommandStream, type Listener } from './command-stream.ts'
import { type Attempt, brokenOff, inBandFailure, statusFailure } from './failure.ts'
import { NodeConnection, type StreamMethod, type Stub, type UnaryMethod } from './node-connection.ts'
import type { Security } from './tls.ts'

/** The shard selects the stream. A response waits for all earlier ones on its stream, whatever their shards. */
const orderedStreams = 4
/** Reads rotate through these streams. */
const readStreams = 4
/** With more retired streams than this still holding calls, the node is avoided until some of them finish. */
const retiredStreamsMax = 8
/** How long an unresponsive node is avoided. The time doubles with each consecutive failure. */
const suspectMs = { min: 1_000, max: 10_000 }
/** A node that accepts no connection within this time counts as stopped or partitioned, and another one is tried. */
const connectMsMax = 1_500
/**
 * When the client reconnects to a node that was down, it waits only this much longer than its longest connect so far, because a connect to
 * a missing host takes seconds to fail. The connect continues in the background.
 */
const reconnectMarginMs = 100
/** A proxy or a node of 0.15.0 has a fixed limit of calls per connection. Further calls would wait forever behind the long-lived ones. */
const openCallsMax = 500
/** A connection that has pending requests and stays silent for this long is abandoned. */
const silentMsMin = 1_000
/** An address of another cluster is queried at most this often. */
const foreignPauseMs = 200

export interface LinkOptions {
  readonly security: Security
  readonly userAgent: string
  readonly retry: { readonly attemptMs: number }
}

const commandFailureIn = (response: CommandResponse) =>
  response.code === '' ? null : inBandFailure(response)

const attemptOf = <Response>(
  error: ServiceError | null,
  response: Response,
  address: string,
): Attempt<Response> =>
  error === null ? { ok: true, response } : { ok: false, failure: statusFailure(error, address) }

export class NodeLink {
  readonly address: string
  private readonly options: LinkOptions
  private readonly identity: ClusterIdentity
  private connection: NodeConnection
  /** The socket of `connection` whose cluster has been checked. */
  private checkedSocketId: number | null = null
  private checkedMs = Number.NEGATIVE_INFINITY
  private isClosed = false
  /** The last attempt to connect has failed. */
  private isDown = false
  private checking: Promise<void> | null = null
  /** The connections for long-lived streams. */
  private followed: NodeConnection[] = []
  private ordered: (CommandStream | null)[] = []
  private reads: (CommandStream | null)[] = []
  private readonly streams = new Set<CommandStream>()
  private readonly atomicStreams: AtomicStreams
  /** The calls that wait on a connection share the PING in flight. */
  private readonly pings = new Map<NodeConnection, Promise<boolean>>()
  private nextRead = 0
  private connectMs = connectMsMax
  private longestConnectMs = 0
  private suspectMs = suspectMs.min
  /** The time of the last response or successful connect, from `performance.now()`. */
  private lastContactMs = Number.NEGATIVE_INFINITY
  /** The start of the period in which calls have timed out and nothing has been received. */
  private silentSinceMs = Number.POSITIVE_INFINITY
  private suspectUntil = Number.NEGATIVE_INFINITY

  constructor(address: string, options: LinkOptions, identity = new ClusterIdentity()) {
    this.identity = identity
    this.address = address
    this.options = options
    this.connection = this.dial()
    this.atomicStreams = new AtomicStreams(address)
  }

  /** True if some process accepts calls at the address, whatever its cluster. */
  get isConnected(): boolean {
    return this.connection.isReady
  }

  get isReady(): boolean {
    const isChecked = this.checkedSocketId === this.connection.socketId
    return this.isConnected && (!this.identity.isEnforced || (isChecked && !this.isForeign))
  }

  get isForeign(): boolean {
    return this.identity.isForeign(this.address)
  }

  /** True if the node recently failed to respond or could not be reached. */
  get isSuspect(): boolean {
    return (
      performance.now() < this.suspectUntil ||
      this.streams.size > retiredStreamsMax + readStreams + orderedStreams
    )
  }

  /** Connects in the background to a node that was down, so that it is used as soon as it is back. */
  probe(): void {
    if (this.isDown && !this.isClosed) void this.ready()
  }

  /** Records that the node did not respond or could not be reached. */
  suspect(): void {
    // Calls that fail together count as one failure.
    if (this.isSuspect) return
    this.suspectUntil = performance.now() + this.suspectMs
    this.suspectMs = Math.min(suspectMs.max, 2 * this.suspectMs)
  }

  /**
   * Records that a request sent at `sentMs` timed out. If nothing was received since then, the next call reconnects.
   */
  timedOut(sentMs: number): void {
    this.silentSinceMs = Math.min(this.silentSinceMs, Math.max(sentMs, this.lastContactMs))
    if (performance.now() - this.silentSinceMs < Math.min(silentMsMin, this.options.retry.attemptMs) - 2)
      return
    if (this.isConnected) this.redial()
    this.suspect()
  }

  /** Records a response: the node is alive, even if some calls are slow, and is no longer avoided. */
  noteContact(): void {
    this.lastContactMs = performance.now()
    this.silentSinceMs = Number.POSITIVE_INFINITY
    // While a leader is avoided, the ordered calls of its shards go through other nodes, one at a time.
    this.suspectUntil = Number.NEGATIVE_INFINITY
    this.suspectMs = suspectMs.min
    this.connectMs = connectMsMax
  }

  /** Returns false if the connection is refused or times out, or if it leads to another cluster. */
  async ready(): Promise<boolean> {
    if (this.isReady) return true
    // The address leads to another cluster. If it is a DNS name or a load balancer, it may lead to the client's cluster again later, and
    // only a new connection can show that.
    const isDue = this.checking === null && performance.now() >= this.checkedMs + foreignPauseMs
    if (isDue && this.isForeign && this.isConnected && this.checkedSocketId !== null && !this.isClosed)
      this.redial()
    if (!(await this.connect())) return false
    if (!this.identity.isEnforced) return true
    this.checking ??= this.checkCluster().finally(() => {
      this.checking = null
    })
    await this.checking
    return this.isConnected && !this.isForeign
  }

  /** Checks which cluster the node belongs to. A node that does not name its cluster still gets calls, and checks their cluster itself. */
  private async checkCluster(): Promise<void> {
    const { connection, identity } = this
    const { socketId } = connection
    const sentMs = performance.now()
    if (!this.isConnected || (this.isForeign && sentMs < this.checkedMs + foreignPauseMs)) return
    this.checkedMs = sentMs
    const found = await this.call(ShardsClient, shards => shards.map, {}, connectMsMax)
    if (found.ok) identity.note(this.address, found.response)
    // No other call would notice that this connection has gone silent.
    else if (this.isForeign && !found.failure.isFromNode) this.timedOut(sentMs)
    // A node that is starting is queried again. A slow node is not, because repeating the query would delay every call.
    const isChecked = found.ok
      ? found.response.clusterId !== ''
      : found.failure.retry === 'never' || (!found.failure.isFromNode && identity.id !== null)
    if (isChecked && connection === this.connection) this.checkedSocketId = socketId
  }

  private async connect(): Promise<boolean> {
    if (this.isConnected) return true
    if (this.connection.isOutdated) {
      this.redial()
      this.connectMs = Math.min(connectMsMax, this.longestConnectMs + reconnectMarginMs)
    }
    const startedMs = performance.now()
    const isReady = await this.connection.ready(this.connectMs)
    if (isReady) {
      this.lastContactMs = performance.now()
      this.longestConnectMs = Math.max(this.longestConnectMs, this.lastContactMs - startedMs)
      this.silentSinceMs = Number.POSITIVE_INFINITY
      // A node that was down has returned, and is no longer avoided. A node that was only silent stays suspect, because it may accept
      // connections and still not respond.
      if (this.isDown) this.suspectUntil = Number.NEGATIVE_INFINITY
    }
    this.isDown = !isReady
    return isReady
  }

  /** The stream that `sendOrdered` would use, or null if it would open one. */
  orderedStream(shard: number): CommandStream | null {
    return this.ordered[shard % orderedStreams] ?? null
  }

  /**
   * Sends a command in order with the earlier commands of its shard. With `continues`, the node does not run the command if an earlier
   * command must be retried.
   */
  sendOrdered(shard: number, request: CommandRequest, continues: boolean, settle: Listener): CommandStream {
    request.chain = Math.floor(shard / orderedStreams)
    request.continuesChain = continues || undefined
    return this.sendOn(this.ordered, shard % orderedStreams, request, settle)
  }

  sendRead(request: CommandRequest, settle: Listener): CommandStream {
    return this.sendOn(this.reads, this.nextRead++ % readStreams, request, settle)
  }

  /** Sends a command that may be slow as a unary call. `timeoutMs` is the deadline that the node receives. */
  async sendAlone(
    request: CommandRequest,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<Attempt<CommandResponse>> {
    const attempt = await this.call(CommandClient, node => node.runCommand, request, timeoutMs, signal)
    return attempt.ok && attempt.response.code !== ''
      ? { ok: false, failure: inBandFailure(attempt.response) }
      : attempt
  }

  /** Returns a function that checks whether the node responds on the current connection, even after the link has opened a new one. */
  pinger(): (timeoutMs: number) => Promise<boolean> {
    const { connection } = this
    return timeoutMs => {
      if (!this.pings.has(connection)) this.pings.set(connection, this.ping(connection, timeoutMs))
      return this.pings.get(connection)!
    }
  }

  private async ping(connection: NodeConnection, timeoutMs: number): Promise<boolean> {
    const ping = CommandRequest.fromPartial({ command: 'PING' })
    const attempt = await this.call(CommandClient, node => node.runCommand, ping, timeoutMs, null, connection)
    this.pings.delete(connection)
    const isAlive = attempt.ok || attempt.failure.isFromNode
    if (isAlive) this.noteContact()
    return isAlive
  }

  async sendAtomic(
    request: AtomicRequest,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<Attempt<AtomicResponse>> {
    const streamed = await this.atomicStreams.send(this.connection, request, timeoutMs, signal)
    if (streamed !== null) return streamed
    const attempt = await this.call(CommandClient, node => node.atomic, request, timeoutMs, signal)
    const failure = attempt.ok ? failureIn(attempt.response) : null
    return failure === null ? attempt : { ok: false, failure }
  }

  /** Resolves when the call ends, or immediately when it is aborted. With `isBackground`, it does not keep the process alive. */
  call<Service, Request, Response>(
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Response>,
    request: Request,
    timeoutMs: number,
    signal: AbortSignal | null = null,
    connection = this.connection,
    metadata = new Metadata(),
    isBackground = false,
  ): Promise<Attempt<Response>> {
    const { address } = this
    const stub = connection.stub(service)
    return new Promise(resolve => {
      const onAbort = () => {
        resolve({ ok: false, failure: brokenOff(address, 'it was aborted') })
        // Cancel outside the connection's callbacks; see `CommandStream.cancel`.
        setImmediate(() => call.cancel())
      }
      // The timer of a gRPC deadline would keep the process alive.
      const timer = isBackground ? setTimeout(onAbort, timeoutMs).unref() : undefined
      const options = isBackground ? {} : { deadline: Date.now() + timeoutMs }
      connection.started(isBackground)
      const call = method(stub).call(stub, request, metadata, options, (error, response) => {
        connection.ended(isBackground)
        clearTimeout(timer)
        signal?.removeEventListener('abort', onAbort)
        resolve(attemptOf(error, response, address))
      })
      signal?.addEventListener('abort', onAbort, { once: true })
    })
  }

  /** Opens a server-streaming call. */
  open<Service, Request, Response>(
    service: Stub<Service>,
    method: (service: Service) => StreamMethod<Request, Response>,
    request: Request,
  ): ClientReadableStream<Response> {
    const outdated = this.followed.filter(each => each.isOutdated)
    for (const each of outdated) each.leave()
    this.followed = this.followed.filter(each => !outdated.includes(each))
    let connection = this.followed.find(each => each.openCalls < openCallsMax)
    if (connection === undefined) {
      connection = this.dial()
      this.followed.push(connection)
    }
    const taken = connection
    const stub = taken.stub(service)
    taken.started()
    return method(stub)
      .call(stub, request)
      .once('status', () => taken.ended())
  }

  close(): void {
    this.isClosed = true
    for (const stream of [...this.streams]) stream.close()
    this.streams.clear()
    this.atomicStreams.close()
    for (const connection of [this.connection, ...this.followed]) connection.close()
  }

  private dial(): NodeConnection {
    return new NodeConnection(
      this.address,
      this.options.security,
      this.options.userAgent,
      () => this.identity.id,
    )
  }

  /** Opens a new connection. The old ones close when their pending calls have ended. */
  private redial(): void {
    const [connection, ...others] = [this.connection, ...this.followed]
    this.connection = this.dial()
    this.checkedSocketId = null
    this.followed = []
    for (const stream of [...this.ordered, ...this.reads]) stream?.retire()
    this.atomicStreams.retire()
    this.ordered = []
    this.reads = []
    for (const each of [connection!, ...others]) each.leave()
  }

  private sendOn(
    streams: (CommandStream | null)[],
    shard: number,
    request: CommandRequest,
    settle: Listener,
  ): CommandStream {
    let stream = streams[shard] ?? null
    if (stream === null) {
      stream = this.openStream(ended => {
        if (streams[shard] === ended) streams[shard] = null
      })
      streams[shard] = stream
    }
    stream.send(request, settle)
    return stream
  }

  private openStream(onEnd: (stream: CommandStream) => void): CommandStream {
    const { connection } = this
    const stream: CommandStream = new CommandStream(
      connection.stub(CommandClient).streamCommand(),
      this.address,
      commandFailureIn,
      () => onEnd(stream),
    )
    connection.started()
    this.streams.add(stream)
    stream.onGone = () => {
      connection.ended()
      this.streams.delete(stream)
    }
    return stream
  }
}
