/**
 * One gRPC connection to one address. Bulk data uses a separate channel, so that a megabyte of snapshot cannot delay a
 * vote.
 *
 * The channel can tell that a failed call never left this node: that is certain if the channel was never connected
 * while the call was open. grpc-js tracks this for each call but does not expose it, and its error texts are not a
 * stable interface.
 */
import {
  type ChannelCredentials,
  Client,
  connectivityState,
  Metadata,
  type ServiceError,
  status,
} from '@grpc/grpc-js'
import { clusterHeader } from '../../base/api/cluster-header.ts'
import { type RemoteError, RoundhouseError } from '../../base/errors.ts'
import { HandshakeLimit } from '../../base/net/grpc/handshake-limit.ts'
import { targetOf } from '../../base/net/grpc/name-resolver.ts'
import { remoteErrorOf } from '../../base/net/grpc/status.ts'
import { encodedBytesMax } from '../../core/commands/machine/call-codec.ts'
import { peerHeader } from '../auth/peer-proof.ts'
import { type Addressee, addresseeHeader, describeReached, reachedHeader } from './addressee.ts'

export const channelOptions = {
  // Do not share connections between channels, or bulk data would end up on the main connection.
  'grpc.use_local_subchannel_pool': 1,
  // Proxy environment variables are meant for external traffic.
  'grpc.enable_http_proxy': 0,
  'grpc.service_config_disable_resolution': 1,
  // Disable implicit retries, except for requests that the server's HTTP/2 layer reports as unprocessed.
  'grpc.enable_retries': 0,
  'grpc.enable_channelz': 0,
  'grpc.initial_reconnect_backoff_ms': 50,
  'grpc.max_reconnect_backoff_ms': 1000,
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5_000,
  'grpc.keepalive_permit_without_calls': 1,
  'grpc.max_receive_message_length': encodedBytesMax,
  // The default window of 64 KiB would limit throughput to 3 MB/s at a round-trip time of 20 ms.
  'grpc-node.flow_control_window': 2 * 1024 * 1024,
} as const

const identity = (bytes: Buffer) => bytes

/**
 * If requests are pending and nothing arrives for this long, a cable or firewall may have dropped the connection
 * silently. TCP would keep retransmitting for minutes with growing backoff.
 */
const silentMsMax = 1_000
/** TCP also backs off when the packets of a dial are dropped, so a dial is abandoned after this long. */
const dialMsMax = 3_000

export class Channel {
  readonly address: string
  readonly client: Client
  /** Number of open calls and streams. */
  private open = 0
  private idleSinceMs: number
  private readonly now: () => number
  private isClosed = false
  private isConnected = false
  /** Number of times the channel has connected. */
  private connections = 0
  private readonly createdAtMs: number
  /** Start of the current period with open calls and no response, or null if no call is open. */
  private waitingSinceMs: number | null = null
  private isSilent = false
  /** Whether a call has failed on an open connection without a node's error. The address may have passed to another program. */
  private isStrange = false

  constructor(address: string, credentials: ChannelCredentials, now: () => number) {
    this.address = address
    this.now = now
    this.idleSinceMs = now()
    this.createdAtMs = now()
    this.client = new Client(targetOf(address), new HandshakeLimit(credentials), channelOptions)
    this.watch()
  }

  /** Time since the last call ended, or 0 while a call is open. */
  get idleMs(): number {
    return this.open > 0 ? 0 : this.now() - this.idleSinceMs
  }

  /** True if a call found the connection unresponsive or strange, or the dial stalled. The next call then uses a new channel. */
  get isLost(): boolean {
    if (this.isStrange) return true
    return this.isSilent && (this.isConnected || this.now() - this.createdAtMs >= dialMsMax)
  }

  /** Whether a caller that has just reached the address another way should replace this channel. */
  get isDoubtful(): boolean {
    if (this.isClosed) return false
    const state = this.state()
    if (state === connectivityState.CONNECTING) return this.now() - this.createdAtMs >= silentMsMax
    return state === connectivityState.TRANSIENT_FAILURE || this.isSilent || this.silenceMs >= silentMsMax
  }

  private get silenceMs(): number {
    return this.waitingSinceMs === null ? 0 : this.now() - this.waitingSinceMs
  }

  /** Records a response. */
  recordResponse(): void {
    this.isSilent = false
    this.waitingSinceMs = this.now()
  }

  /** Records a timeout. */
  recordTimeout(): void {
    if (this.silenceMs >= silentMsMax) this.isSilent = true
  }

  /** Registers the start of a call. Use the returned `neverSent` if the call fails, and call `end` when it finishes. */
  startCall(): { readonly neverSent: () => boolean; readonly end: () => void } {
    const wasConnected = this.isConnected
    const connections = this.connections
    this.open++
    this.waitingSinceMs ??= this.now()
    return {
      neverSent: () => !wasConnected && this.connections === connections,
      end: () => {
        this.open--
        if (this.open === 0) this.waitingSinceMs = null
        this.idleSinceMs = this.now()
      },
    }
  }

  /**
   * Makes a unary call. Rejects with RemoteError, UNREACHABLE (definitely not executed), DEADLINE or OUTCOME_UNKNOWN.
   */
  unary(
    path: string,
    request: Buffer,
    timeoutMs: number,
    proof: string | null,
    addressee?: Addressee,
    clusterId = '',
  ): Promise<Buffer> {
    return new Promise((resolve, reject) => {
      const { neverSent, end } = this.startCall()
      const deadline = Date.now() + timeoutMs
      const headers = new Metadata()
      if (proof !== null) headers.set(peerHeader, proof)
      if (addressee !== undefined) headers.set(addresseeHeader, addressee.header)
      if (clusterId !== '') headers.set(clusterHeader, clusterId)
      this.client.makeUnaryRequest(
        path,
        identity,
        identity,
        request,
        headers,
        { deadline },
        (error, response) => {
          const [reached] = error?.metadata.get(reachedHeader).map(String) ?? []
          if (error === null || reached !== undefined || remoteErrorOf(error) !== null) this.recordResponse()
          else if (error.code === status.DEADLINE_EXCEEDED) this.recordTimeout()
          else this.isStrange ||= this.isConnected
          end()
          if (error === null) return resolve(response!)
          if (reached === undefined) return reject(this.failure(error, neverSent(), path, timeoutMs))
          addressee?.onWrongNode(reached)
          const why = `the address leads to ${describeReached(reached)}`
          reject(new RoundhouseError('UNREACHABLE', { address: this.address, why }))
        },
      )
    })
  }

  /** Maps a gRPC failure to a typed error. */
  failure(
    error: ServiceError,
    neverSent: boolean,
    description: string,
    timeoutMs: number,
  ): RemoteError | RoundhouseError {
    const remote = remoteErrorOf(error)
    if (remote !== null) return remote
    if (neverSent || error.code === status.UNIMPLEMENTED) {
      return new RoundhouseError('UNREACHABLE', { address: this.address, why: error.details })
    }
    if (error.code === status.DEADLINE_EXCEEDED) {
      return new RoundhouseError('DEADLINE', {
        afterMs: timeoutMs,
        what: `${description} at ${this.address}`,
      })
    }
    return new RoundhouseError('OUTCOME_UNKNOWN', {
      why: `${description} at ${this.address}: ${error.details}`,
    })
  }

  close(): void {
    this.isClosed = true
    this.client.close()
  }

  private state(): connectivityState {
    return this.client.getChannel().getConnectivityState(false)
  }

  private watch(): void {
    if (this.isClosed) return
    const state = this.state()
    if (state === connectivityState.SHUTDOWN) return
    this.isConnected = state === connectivityState.READY
    if (this.isConnected) this.connections++
    this.client.getChannel().watchConnectivityState(state, Number.POSITIVE_INFINITY, () => this.watch())
  }
}

/** A pool of channels, created on demand and closed when idle. */
export class Channels {
  private readonly credentials: ChannelCredentials
  private readonly now: () => number
  private readonly byAddress = new Map<string, Channel>()

  constructor(credentials: ChannelCredentials, now: () => number) {
    this.credentials = credentials
    this.now = now
  }

  get size(): number {
    return this.byAddress.size
  }

  to(address: string): Channel {
    let channel = this.byAddress.get(address)
    if (channel?.isLost) channel = this.drop(channel)
    if (channel === undefined) {
      channel = new Channel(address, this.credentials, this.now)
      this.byAddress.set(address, channel)
    }
    return channel
  }

  /** Replaces a failed channel, skipping its backoff. Call it when the address is known to be reachable again. */
  renew(address: string): void {
    const channel = this.byAddress.get(address)
    if (channel?.isDoubtful) this.drop(channel)
  }

  /** Makes the next call resolve the name again and use a new connection. */
  disconnect(address: string): void {
    const channel = this.byAddress.get(address)
    if (channel !== undefined) this.drop(channel)
  }

  closeUnused(idleMs: number): void {
    for (const channel of this.byAddress.values()) if (channel.idleMs >= idleMs) this.drop(channel)
  }

  /** Calls in flight on the channel continue. */
  private drop(channel: Channel): undefined {
    this.byAddress.delete(channel.address)
    channel.close()
  }

  close(): void {
    for (const channel of this.byAddress.values()) channel.close()
    this.byAddress.clear()
  }
}
