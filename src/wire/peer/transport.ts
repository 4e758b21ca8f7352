/**
 * The transport to other nodes. Raft frames go over links, addressed by node ID. Requests, gossip, forwarded calls and
 * snapshot chunks are sent by address, and only the member that has the address accepts them (addressee.ts). Connections
 * are opened on first use and closed when no longer needed.
 */

import { type ChannelCredentials, credentials as grpcCredentials } from '@grpc/grpc-js'
import { hasCode, isError, outcomeUnknown, RemoteError, RoundhouseError } from '../../base/errors.ts'
import { HeartbeatRequest, HeartbeatResponse } from '../../base/gen/clusterpb/cluster.ts'
import { AskRequest, AskResponse, PeerService } from '../../base/gen/roundhouse/v1/peer.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { extended } from '../../base/lib/extended.ts'
import type { Random } from '../../base/lib/prng.ts'
import { decodeMessage, encodeMessage, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import type {
  Heartbeat,
  Identity,
  OutgoingCall,
  Peers,
  Transfer,
  WrongNode,
} from '../../cluster/node/ports.ts'
import type { PeerMessage, RoundFrame } from '../../cluster/shard/ports.ts'
import {
  type Addressee,
  addresseeText,
  anyMember,
  describeReached,
  heartbeatPath,
  reachedInstead,
  unaddressedMethods,
} from './addressee.ts'
import type { Verdict } from './admission.ts'
import { BulkStream } from './bulk.ts'
import { CallStream } from './call-stream.ts'
import { type Destination, PeerConnection } from './connection.ts'
import type { TrafficClass } from './frames.ts'
import { Link, type LinkCounters } from './link.ts'
import { readMembers, writeMember } from './member-codec.ts'
import type { OldReleases } from './old-releases.ts'

export interface GrpcPeersOptions {
  /** Returns this node's identity. It is called on every dial, because a joining node learns its cluster ID late. */
  readonly identity: () => Identity
  /** Returns a node's peer address as host:port, or null if it is not a member. */
  readonly addressOf: (node: string) => string | null
  /** The reverse of `addressOf`. Returns null unless exactly one member has the address. */
  readonly nodeAt?: (address: string) => string | null
  readonly clock: Clock
  readonly random: Random
  /** Defaults to insecure credentials. */
  readonly credentials?: ChannelCredentials
  /** What authenticates this node to its peers (auth/peer-proof.ts), the preferred proof first. */
  readonly proofs?: () => readonly string[]
  /** The bytes that may be queued for one node. */
  readonly queuedBytesMax?: number
  /** Called after each heartbeat with whether the other node accepts this one as a peer. */
  readonly onVerdict?: (address: string, verdict: Verdict, error: unknown) => void
  /** Explains why an address is unreachable, or returns null if there is nothing to add to the dial's error. */
  readonly explain?: (address: string) => Promise<string | null>
  /** Whether the TLS handshake with an address fails because of its certificate. */
  readonly isUntrusted?: (address: string) => Promise<boolean>
  readonly oldReleases?: OldReleases
  /** Called once per reason when a link breaks or fails to connect. The link keeps redialing. */
  readonly onLost?: (node: string, address: string, reason: string) => void
}

/** Connections for requests and bulk streams that are idle for this long are closed. */
export const idleMs = 120_000
const sweepMs = 30_000
/** See `PeerConnectionOptions.aliveMs`. A request may wait long for its response. */
const aliveMs = 5_000
const shuttingDown = 'this node is shutting down'
/** The errors of a peer that does not accept this node's credentials. */
const rejectionCodes = ['UNAUTHENTICATED', 'DENIED', 'NOT_A_PEER', 'WRONG_IDENTITY']

export class GrpcPeers implements Peers {
  private readonly options: GrpcPeersOptions
  private readonly credentials: ChannelCredentials
  /** The newest connection for requests to each address. */
  private readonly channels = new Map<string, PeerConnection>()
  private readonly links = new Map<string, Link>()
  private readonly bulk = new Map<string, BulkStream>()
  /** The newest stream for each address. An older one may still be waiting for responses. */
  private readonly callStreams = new Map<string, CallStream>()
  private readonly unclosed = new Set<CallStream | PeerConnection>()
  /** The proof of each peer that has rejected the preferred one. A reload returns to the preferred one. */
  private readonly fallbacks = new WeakMap<readonly string[], Map<string, string>>()
  private readonly refusedListeners: ((node: string) => void)[] = []
  private readonly wrongNodeListeners: ((wrong: WrongNode) => void)[] = []
  private readonly counters: LinkCounters = { messagesDropped: 0, connects: 0 }
  private cancelSweep: () => void = () => {}
  private isClosed = false

  constructor(options: GrpcPeersOptions) {
    this.options = options
    this.credentials = options.credentials ?? grpcCredentials.createInsecure()
    this.scheduleSweep()
  }

  send(node: string, trafficClass: TrafficClass, frame: readonly PeerMessage[]): void {
    if (frame.length === 0 || this.isClosed) return
    const link = this.linkTo(node)
    if (link === null) this.counters.messagesDropped += frame.length
    else link.send(trafficClass, frame)
  }

  sendRound(node: string, frame: RoundFrame): void {
    if (this.isClosed) return
    const link = this.linkTo(node)
    if (link === null) this.counters.messagesDropped++
    else link.sendRound(frame)
  }

  async request(address: string, method: string, body: string, timeoutMs: number): Promise<string> {
    const unusable = this.errorAt(address)
    if (unusable !== null) throw unusable
    const request = encodeMessage(AskRequest, {
      from: extended(this.options.identity(), { lane: '' }),
      method,
      body,
    })
    try {
      const addressee = unaddressedMethods.includes(method) ? undefined : this.addresseeAt(address)
      const response = await this.callAsNode(address, PeerService.ask.path, request, timeoutMs, addressee)
      return decodeResponse(address, () => decodeMessage(AskResponse, response).body)
    } catch (error) {
      const why = isError(error, 'UNREACHABLE') ? await this.options.explain?.(address) : null
      throw typeof why === 'string' ? new RoundhouseError('UNREACHABLE', { address, why }) : error
    }
  }

  async heartbeat(
    address: string,
    heartbeat: Heartbeat,
    timeoutMs: number,
    node?: string,
  ): Promise<Heartbeat> {
    if (this.isClosed) throw this.errorAt(address)
    const [self, ...peers] = heartbeat.view.map(writeMember)
    const { clusterId } = heartbeat
    const clocks = { wallMs: BigInt(heartbeat.wallMs), clusterMs: BigInt(heartbeat.clusterMs) }
    const request = encodeMessage(HeartbeatRequest, { self, peers, clusterId, ...clocks })
    // A link saves a connection. A channel also reaches a node that has no link, or that accepts only another proof.
    const link = node === undefined ? undefined : this.links.get(node)
    const addressee = this.addressee(node ?? anyMember, address)
    let bytes: Buffer
    try {
      const overLink = link?.address === address ? link.call(heartbeatPath, request, timeoutMs) : null
      bytes =
        (await overLink?.catch(error =>
          hasCode(error, 'NOT_A_PEER', 'DENIED') ? null : Promise.reject(error),
        )) ?? (await this.callAsNode(address, heartbeatPath, request, timeoutMs, addressee))
    } catch (error) {
      void this.verdictOf(address, error).then(verdict => this.options.onVerdict?.(address, verdict, error))
      throw error
    }
    this.options.onVerdict?.(address, 'accepted', null)
    const received = decodeResponse(address, () => {
      const response = decodeMessage(HeartbeatResponse, bytes)
      return {
        clusterId: response.clusterId,
        view: readMembers(undefined, response.peers),
        wallMs: toSafeInteger(response.wallMs, 'wall_ms'),
        clusterMs: toSafeInteger(response.clusterMs, 'cluster_ms'),
      }
    })
    checkSender(node === undefined ? this.addresseeAt(address) : addressee, received)
    const [sender] = received.view
    if (sender !== undefined) this.options.oldReleases?.note(address, sender)
    const outdated = this.options.oldReleases?.errorAt(address)
    if (outdated) throw outdated
    return received
  }

  private addresseeAt(address: string): Addressee | undefined {
    const node = this.options.nodeAt?.(address) ?? null
    return node === null ? undefined : this.addressee(node, address)
  }

  private addressee(node: string, address: string): Addressee {
    return {
      header: addresseeText({ clusterId: this.options.identity().clusterId, nodeId: node }),
      onWrongNode: reached => {
        if (node === anyMember) this.dropChannel(address)
        // A certificate can identify the right node and still lack its host name.
        else if (reached !== node) this.disconnect({ node, address, reached: describeReached(reached) })
      },
    }
  }

  /** Closes the connections that may lead to the wrong node. Each new one resolves the name again. */
  private disconnect(wrong: WrongNode): void {
    const { node, address, reached } = wrong
    const reason = `the address leads to ${reached}`
    const link = this.links.get(node)
    if (link?.address === address) link.disconnect(reason)
    // A node that has taken over the address itself is still reached on these.
    if (this.options.addressOf(reached) !== address) {
      this.dropChannel(address)
      this.callStreams.get(address)?.end()
      this.callStreams.delete(address)
      this.bulk.get(address)?.close(reason)
    }
    for (const listener of this.wrongNodeListeners) listener(wrong)
  }

  private async verdictOf(address: string, error: unknown): Promise<Verdict> {
    if (error instanceof RemoteError) return rejectionCodes.includes(error.code) ? 'rejected' : 'unknown'
    // A node whose CA was not replaced fails in the handshake, before the peer can reject it.
    const mayBeTls = isError(error, 'UNREACHABLE') && !this.isClosed
    return mayBeTls && (await this.options.isUntrusted?.(address)) === true ? 'rejected' : 'unknown'
  }

  private proofFor(address: string): string | null {
    const proofs = this.options.proofs?.() ?? []
    return this.fallbacks.get(proofs)?.get(address) ?? proofs[0] ?? null
  }

  /**
   * Makes a call that only nodes may make. If the peer rejects the proof, the call has not run, and the other proofs are
   * tried. All connections to the peer then use the one that it accepts.
   */
  private async callAsNode(
    address: string,
    path: string,
    request: Buffer,
    timeoutMs: number,
    addressee?: Addressee,
  ): Promise<Buffer> {
    const proofs = this.options.proofs?.() ?? []
    const first = this.proofFor(address)
    const others = proofs.filter(each => each !== first)
    for (let proof = first; ; proof = others.shift()!) {
      try {
        const response = await this.channelTo(address).call(path, { proof, addressee }, request, timeoutMs)
        if (proof !== first)
          this.fallbacks.set(proofs, new Map(this.fallbacks.get(proofs)).set(address, proof!))
        return response
      } catch (error) {
        if (others.length > 0 && hasCode(error, 'NOT_A_PEER', 'DENIED')) continue
        // Nothing tells who has rejected the call, and the name may lead to a better node by the next attempt. A node that is
        // still opening its files checks no addressee.
        if (
          (addressee === undefined || path === heartbeatPath) &&
          hasCode(error, 'NOT_READY', 'NOT_A_PEER', 'DENIED', 'UNAUTHENTICATED')
        )
          this.dropChannel(address)
        throw error
      }
    }
  }

  private channelTo(address: string): PeerConnection {
    const known = this.channels.get(address)
    if (known !== undefined && !known.isSpent) return known
    known?.retire()
    const onClosed = () => this.unclosed.delete(channel)
    const channel: PeerConnection = new PeerConnection(this.destination(address), { aliveMs, onClosed })
    this.channels.set(address, channel)
    this.unclosed.add(channel)
    return channel
  }

  /** Makes the next request resolve the name again and use a new connection. Requests in flight continue. */
  private dropChannel(address: string): void {
    this.channels.get(address)?.retire()
    this.channels.delete(address)
  }

  private destination(address: string): Destination {
    return { address, credentials: this.credentials, clock: this.options.clock }
  }

  /** The reason why nothing but a heartbeat may be sent to the address, or null. */
  private errorAt(address: string): RoundhouseError | null {
    if (this.isClosed) return new RoundhouseError('UNREACHABLE', { address, why: shuttingDown })
    return this.options.oldReleases?.errorAt(address) ?? null
  }

  submit(address: string, outgoing: OutgoingCall): void {
    outgoing.deadline = this.options.clock.now() + outgoing.call.timeoutMs
    this.forward(address, outgoing)
  }

  private forward(address: string, outgoing: OutgoingCall): void {
    const unusable = this.errorAt(address)
    const known = this.callStreams.get(address)
    if (unusable !== null) outgoing.receive(unusable)
    else if (known?.isSpent === false) known.add(outgoing)
    else this.dialCalls(address).add(outgoing)
  }

  private dialCalls(address: string): CallStream {
    const stream: CallStream = new CallStream({
      ...this.destination(address),
      addressee: this.addresseeAt(address),
      proof: this.proofFor(address),
      clusterId: this.options.identity().clusterId,
      passOn: outgoing => this.forward(address, outgoing),
      onClosed: () => this.unclosed.delete(stream),
    })
    this.callStreams.set(address, stream)
    this.unclosed.add(stream)
    return stream
  }

  fetchChunk(address: string, transfer: Transfer, timeoutMs: number): Promise<Bytes> {
    const unusable = this.errorAt(address)
    if (unusable !== null) return Promise.reject(unusable)
    const stream =
      this.bulk.get(address) ??
      new BulkStream({
        ...this.destination(address),
        addressee: this.addresseeAt(address),
        proof: this.proofFor(address),
        onEnd: () => this.bulk.delete(address),
      })
    this.bulk.set(address, stream)
    return stream.fetch(transfer, timeoutMs)
  }

  onRefused(listener: (node: string) => void): void {
    this.refusedListeners.push(listener)
  }

  onWrongNode(listener: (wrong: WrongNode) => void): void {
    this.wrongNodeListeners.push(listener)
  }

  redial(node: string): void {
    this.links.get(node)?.redial()
  }

  /** The counters are cumulative since startup. `queuedBytes`, `links` and `channels` are current values. */
  stats(): Readonly<Record<string, number>> {
    let queuedBytes = 0
    for (const link of this.links.values()) queuedBytes += link.queued
    return {
      ...this.counters,
      queuedBytes,
      links: this.links.size,
      channels: this.channels.size + this.bulk.size,
    }
  }

  close(): Promise<void> {
    this.isClosed = true
    this.cancelSweep()
    for (const link of this.links.values()) link.close()
    for (const stream of [...this.bulk.values()]) stream.close()
    for (const each of this.unclosed) each.close(shuttingDown)
    this.links.clear()
    this.channels.clear()
    return Promise.resolve()
  }

  private linkTo(node: string): Link | null {
    const given = this.options.addressOf(node)
    const address = given !== null && this.options.oldReleases?.has(given) === true ? null : given
    const known = this.links.get(node)
    if (known !== undefined && known.address === address) return known
    // The node has changed its address, is no longer a member, or runs an old release.
    known?.close()
    this.links.delete(node)
    if (address === null) return null
    const link = new Link({
      ...this.destination(address),
      addressee: () => this.addressee(node, address),
      queuedBytesMax: this.options.queuedBytesMax,
      proof: () => this.proofFor(address),
      // The address can be reached, so a channel that gets no response is probably dead.
      onConnected: () => {
        if (this.channels.get(address)?.isSilent === true) this.dropChannel(address)
      },
      identity: this.options.identity,
      random: this.options.random,
      counters: this.counters,
      onRefused: () => {
        for (const listener of this.refusedListeners) listener(node)
      },
      onLost: reason => this.options.onLost?.(node, address, reason),
    })
    this.links.set(node, link)
    return link
  }

  private scheduleSweep(): void {
    this.cancelSweep = this.options.clock.after(sweepMs, () => {
      for (const [node, link] of this.links) {
        if (this.options.addressOf(node) === link.address) continue
        link.close()
        this.links.delete(node)
      }
      for (const stream of [...this.bulk.values()]) if (stream.idleMs >= idleMs) stream.close()
      for (const [address, stream] of this.callStreams) if (stream.isSpent) this.callStreams.delete(address)
      for (const [address, channel] of this.channels) if (channel.idleMs >= idleMs) this.dropChannel(address)
      this.scheduleSweep()
    })
  }
}

/** A response to a heartbeat identifies its sender, whatever its release. */
function checkSender(addressee: Addressee | undefined, { clusterId, view: [sender] }: Heartbeat): void {
  if (addressee === undefined || sender === undefined) return
  const reached = reachedInstead(addressee.header, { clusterId, nodeId: sender.nodeId })
  // A process that has just started withholds its cluster's ID.
  if (reached !== null) addressee.onWrongNode(clusterId === '' ? sender.nodeId : reached)
}

/** Decodes a response. If it is malformed, there is no way to tell whether the request was executed. */
function decodeResponse<T>(address: string, read: () => T): T {
  try {
    return read()
  } catch {
    throw outcomeUnknown(`${address} sent a malformed response`)
  }
}
