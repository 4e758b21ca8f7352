/**
 * One HTTP/2 connection to another node, and the gRPC calls on it. Requests, Raft frames (link.ts), forwarded calls
 * (call-stream.ts) and snapshot chunks (bulk.ts) each have their own, so that a megabyte of snapshot cannot delay a vote.
 *
 * A connection dials once. A unary call waits until the peer has shown that it speaks HTTP/2, so a call that fails earlier
 * has definitely not left this node.
 */
import type { Socket } from 'node:net'
import type { ChannelCredentials } from '@grpc/grpc-js'
import { clusterHeader } from '../../base/api/cluster-header.ts'
import { outcomeUnknown, type RemoteError, RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { dial } from '../../base/net/dial.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { GrpcReader } from '../../base/net/grpc/reader.ts'
import { ClientConnection } from '../../base/net/http2/client-connection.ts'
import { errorCodes } from '../../base/net/http2/frame.ts'
import { isGrpcResponse, remoteErrorIn, requestBlock, statusIn } from '../../base/net/http2/grpc-call.ts'
import { type HeaderList, headerOf } from '../../base/net/http2/hpack.ts'
import type { Stream } from '../../base/net/http2/stream.ts'
import { encodedBytesMax } from '../../core/commands/machine/call-codec.ts'
import { peerHeader } from '../auth/peer-proof.ts'
import { type Addressee, addresseeHeader, describeReached, reachedHeader } from './addressee.ts'

export const connectionLimits = {
  /** Covers the TCP connect and the TLS handshake. TCP backs off when the packets of a dial are dropped, so a new dial is faster. */
  dialMsMax: 3_000,
  /** The wait for the peer's first frame. A proxy without a backend accepts connections and never responds. */
  handshakeMsMax: 5_000,
  /** The least time between two dials. Calls in between fail for the same reason as the first dial. */
  redialMs: 50,
  /**
   * If calls are pending and nothing arrives for this long, a cable or firewall may have dropped the connection silently.
   * TCP would keep retransmitting for minutes with growing backoff.
   */
  silentMsMax: 1_000,
  /** The default window of 64 KiB would limit throughput to 3 MB/s at a round-trip time of 20 ms. */
  receiveWindowBytes: 2 * 1024 * 1024,
} as const

export interface Destination {
  readonly address: string
  readonly credentials: ChannelCredentials
  readonly clock: Clock
}

export interface PeerConnectionOptions {
  readonly dialMsMax?: number
  readonly receiveWindowBytes?: number
  /** See `ConnectionOptions.isInputTransient`. */
  readonly isInputTransient?: boolean
  /** A peer that is silent for this long is pinged, and after a second silent interval the connection is closed. */
  readonly aliveMs?: number
  /** Called after each such interval. */
  readonly onInterval?: () => void
  /** From now on, `open` may be called. */
  readonly onConnected?: () => void
  /** Called once, before the streams end. `dialError` is set if the dial has failed. */
  readonly onClosed: (reason: string, dialError?: NodeJS.ErrnoException) => void
}

/** Who makes a call, and for whom it is meant. */
export interface CallHeaders {
  readonly proof: string | null
  /** Absent if it is not known which member has the address. */
  readonly addressee?: Addressee | undefined
  /** A node of another cluster, which may have taken over the address, rejects the call. Empty until this node has joined. */
  readonly clusterId?: string
}

export interface StreamListener {
  /** The peer has sent its response headers, so it is the addressee and accepts the caller. */
  onAccepted?(): void
  onData(bytes: Buffer): void
  /** Called once. `status` is null unless the peer has ended the call with success or with an error of its own. */
  onEnd(reason: string, status: 'ok' | RemoteError | RoundhouseError | null): void
}

interface WaitingCall {
  readonly start: () => void
  readonly fail: (reason: string) => void
}

export class PeerConnection {
  private readonly destination: Destination
  private readonly options: PeerConnectionOptions
  private http2: ClientConnection | null = null
  private hasSettings = false
  private closeReason: string | null = null
  private isRetired = false
  /** The unary calls that wait for the handshake or for a free stream, oldest first. */
  private readonly waiting = new Set<WaitingCall>()
  private readonly blocks = new Map<string, Buffer>()
  private readonly dialedAtMs: number
  /** The last time that a unary call got a response, or started while no other was open. */
  private activeAtMs: number
  private openCalls = 0
  private readonly abortDial: () => void
  private cancelTimeout: () => void
  private cancelInterval = () => {}

  constructor(destination: Destination, options: PeerConnectionOptions) {
    this.destination = destination
    this.options = options
    this.dialedAtMs = this.activeAtMs = destination.clock.now()
    this.abortDial = dial(destination.address, destination.credentials, (error, socket) =>
      socket === null ? this.close(error!.message, error!) : this.connected(socket),
    )
    this.cancelTimeout = this.closeAfter(options.dialMsMax ?? connectionLimits.dialMsMax)
  }

  /** Whether the next call needs a new connection. */
  get isSpent(): boolean {
    if (this.isRetired) return true
    if (this.closeReason === null) return this.isDraining
    return this.destination.clock.now() - this.dialedAtMs >= connectionLimits.redialMs
  }

  /** Whether the peer has announced that it is shutting down. */
  get isDraining(): boolean {
    return this.http2?.isEnding === true
  }

  /** Whether unary calls are pending and none has had a response for a while. */
  get isSilent(): boolean {
    return (
      this.openCalls > 0 && this.destination.clock.now() - this.activeAtMs >= connectionLimits.silentMsMax
    )
  }

  /** The time since the last unary call, or 0 while one is open. */
  get idleMs(): number {
    return this.openCalls > 0 ? 0 : this.destination.clock.now() - this.activeAtMs
  }

  /** Starts a streaming call. Returns null if the peer allows no further one. */
  open(path: string, headers: CallHeaders, listener: StreamListener): Stream | null {
    let isOver = false
    const end: StreamListener['onEnd'] = (reason, status) => {
      if (isOver) return
      isOver = true
      listener.onEnd(reason, status)
    }
    const ended = () => end(this.closeReason ?? 'the peer ended the stream', null)
    return this.http2!.request(this.blockOf(path, headers), {
      headers: list => {
        if (statusIn(list) !== null) end(...this.endingIn(list, headers))
        else if (!isGrpcResponse(list)) end('the address leads to a server that is not a node', null)
        else if (!isOver) listener.onAccepted?.()
      },
      data: bytes => {
        if (!isOver) listener.onData(bytes)
      },
      complete: ended,
      closed: () => {
        ended()
        this.advance()
      },
    })
  }

  /** Makes a unary call. Rejects with RemoteError, UNREACHABLE (definitely not executed), DEADLINE or OUTCOME_UNKNOWN. */
  call(path: string, headers: CallHeaders, request: Buffer, timeoutMs: number): Promise<Buffer> {
    const { address, clock } = this.destination
    if (this.closeReason !== null) return Promise.reject(this.unreachable(this.closeReason))
    if (this.openCalls++ === 0) this.activeAtMs = clock.now()
    return new Promise((resolve, reject) => {
      const reader = new GrpcReader(
        encodedBytesMax,
        () => new Error('the response is compressed or too large'),
      )
      let stream: Stream | null = null
      let response: Buffer | null = null
      let isSettled = false
      const settle = (outcome: Buffer | Error, hasResponded = false) => {
        if (isSettled) return
        isSettled = true
        cancelTimeout()
        this.waiting.delete(waiting)
        if (--this.openCalls === 0 || hasResponded) this.activeAtMs = clock.now()
        if (outcome instanceof Error) reject(outcome)
        else resolve(outcome)
        if (!hasResponded || stream!.hasUnsent) stream?.reset(errorCodes.cancel)
        this.advance()
      }
      // No node fails like this on a working connection. The address may have passed to another program.
      const broke = (reason: string) => {
        if (!isSettled) this.isRetired = true
        settle(outcomeUnknown(`${path} at ${address}: ${reason}`))
      }
      const listener: StreamListener = {
        onData: bytes => {
          if (response !== null) return broke('the call has several responses')
          try {
            reader.push(bytes)
            response = reader.next()
          } catch (error) {
            broke((error as Error).message)
          }
        },
        onEnd: (reason, status) => {
          const outcome = status === 'ok' ? response : status
          if (outcome === null) broke(reason)
          else settle(outcome, true)
        },
      }
      const waiting: WaitingCall = {
        fail: reason => settle(this.unreachable(reason)),
        start: () => {
          stream = this.open(path, headers, listener)!
          writeMessage(stream, request)
          stream.finish(null)
        },
      }
      const cancelTimeout = clock.after(timeoutMs, () => {
        this.isRetired ||= this.isSilent
        if (stream === null) waiting.fail(`no connection within ${timeoutMs} ms`)
        else settle(new RoundhouseError('DEADLINE', { afterMs: timeoutMs, what: `${path} at ${address}` }))
      })
      this.waiting.add(waiting)
      this.advance()
    })
  }

  /** Closes the connection once its calls have ended. */
  retire(): void {
    this.isRetired = true
    this.advance()
  }

  close(reason: string, dialError?: NodeJS.ErrnoException): void {
    if (this.closeReason !== null) return
    this.closeReason = reason
    this.cancelTimeout()
    this.cancelInterval()
    this.options.onClosed(reason, dialError)
    this.http2?.destroy(errorCodes.none)
    this.abortDial()
    for (const { fail } of this.waiting) fail(reason)
  }

  unreachable(why: string): RoundhouseError {
    return new RoundhouseError('UNREACHABLE', { address: this.destination.address, why })
  }

  private connected(socket: Socket): void {
    const { receiveWindowBytes = connectionLimits.receiveWindowBytes, isInputTransient = false } =
      this.options
    this.cancelTimeout()
    this.cancelTimeout = this.closeAfter(connectionLimits.handshakeMsMax)
    this.http2 = new ClientConnection(socket, {
      receiveWindowBytes,
      isInputTransient,
      onSettings: () => {
        this.cancelTimeout()
        this.hasSettings = true
        this.advance()
      },
      onClosed: reason => this.close(reason ?? 'the connection broke'),
    })
    this.keepAlive()
    this.options.onConnected?.()
  }

  private closeAfter(ms: number): () => void {
    return this.destination.clock.after(ms, () => this.close(`no connection within ${ms} ms`))
  }

  private keepAlive(): void {
    const { aliveMs, onInterval } = this.options
    if (aliveMs === undefined) return
    this.cancelInterval = this.destination.clock.after(aliveMs, () => {
      this.keepAlive()
      this.http2!.tick()
      onInterval?.()
    })
  }

  /** Starts the waiting calls that can start, and closes a retired connection that has no call left. */
  private advance(): void {
    if (this.closeReason !== null) return
    for (const call of this.waiting) {
      if (!this.hasSettings || this.http2!.availableStreams <= 0) break
      this.waiting.delete(call)
      call.start()
    }
    // The streams of a link outlast its unary calls.
    if (this.isRetired && this.openCalls === 0 && (this.http2?.openStreams ?? 0) === 0)
      this.close('the connection is no longer used')
  }

  private endingIn(list: HeaderList, { addressee }: CallHeaders): Parameters<StreamListener['onEnd']> {
    const { name, text } = statusIn(list)!
    if (name === 'OK') return ['the peer ended the stream', 'ok']
    const reached = headerOf(list, reachedHeader)
    if (reached !== undefined) addressee?.onWrongNode(reached)
    const reason = reached === undefined ? text || name : `the address leads to ${describeReached(reached)}`
    if (reached !== undefined) return [reason, this.unreachable(reason)]
    return [reason, remoteErrorIn(list) ?? (name === 'UNIMPLEMENTED' ? this.unreachable(reason) : null)]
  }

  private blockOf(path: string, { proof, addressee, clusterId = '' }: CallHeaders): Buffer {
    const { address, credentials } = this.destination
    const more = proof === null ? [] : [peerHeader, proof]
    if (addressee !== undefined) more.push(addresseeHeader, addressee.header)
    if (clusterId !== '') more.push(clusterHeader, clusterId)
    const key = `${path} ${more}`
    if (!this.blocks.has(key))
      this.blocks.set(key, requestBlock(path, address, credentials._isSecure(), more))
    return this.blocks.get(key)!
  }
}
