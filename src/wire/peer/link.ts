/**
 * Carries Raft messages to one peer. A link has its own connection with two long-lived Peer.Frames calls, so a vote
 * does not wait behind a megabyte of entries. It is lossy and never blocks: if the queue is full or the peer is
 * unreachable, messages are dropped and counted, and Raft retransmits what it needs.
 *
 *   dialing ──TCP, TLS──▶ open ──a call or the connection fails──▶ waiting (backoff, jitter) ──▶ dialing
 *       │ ECONNREFUSED: the process is definitely not running         ▲
 *       └─────────────────────────────────────────────────────────────┘
 *
 * Messages sent while dialing are queued until the peer has admitted the link, because a late vote is better than another
 * election. Until then, the connection may lead to the wrong node (addressee.ts).
 */

import type { Random } from '../../base/lib/prng.ts'
import { writeMessage, writeParts } from '../../base/net/grpc/frame.ts'
import type { Stream } from '../../base/net/http2/stream.ts'
import { nodeOfWrongHost } from '../../base/net/tls/node-uri.ts'
import type { Identity } from '../../cluster/node/ports.ts'
import type { PeerMessage, RoundFrame } from '../../cluster/shard/ports.ts'
import { type Addressee, framesPath } from './addressee.ts'
import { type Destination, PeerConnection } from './connection.ts'
import { type EncodedFrame, encodeHandshake, type TrafficClass, trafficClasses } from './frames.ts'
import { FrameEncoder } from './repeated-frames.ts'
import { encodeRound } from './round-codec.ts'

export const linkLimits = {
  /** Limit on encoded bytes that the connection has not yet written, across both traffic classes. */
  queuedBytesMax: 64 * 1024 * 1024,
  /** The part of that limit reserved for heartbeats, votes and acks. */
  controlReserveBytes: 4 * 1024 * 1024,
  /** With more bytes queued than this, a call would be delayed, so it needs another connection. */
  callBehindBytesMax: 64 * 1024,
  /** It is short, because only the next dial can tell that the peer's process has died. */
  backoffMinMs: 4,
  backoffMaxMs: 1000,
  /** Covers the TCP connect and the TLS handshake, if any. */
  dialTimeoutMs: 2000,
  /**
   * A peer that is silent for this long is pinged. After a second silent interval, the link is closed and redialed.
   * Because of its retransmission backoff, TCP would be much slower both to detect a partition and to recover from one.
   */
  aliveMs: 1_500,
  /** The window is small because the peer sends only the responses to calls. */
  receiveWindowBytes: 65_535,
} as const

export interface LinkCounters {
  messagesDropped: number
  connects: number
}

export interface LinkOptions extends Destination {
  readonly addressee: () => Addressee
  readonly proof: () => string | null
  /** Overrides `linkLimits.queuedBytesMax`. */
  readonly queuedBytesMax?: number | undefined
  readonly onConnected: () => void
  readonly identity: () => Identity
  readonly random: Random
  readonly counters: LinkCounters
  /** Called when a dial fails with ECONNREFUSED. */
  readonly onRefused: () => void
  /**
   * Called when the link breaks or fails to connect. It is called again only if the reason changes or the link was up
   * in between.
   */
  readonly onLost: (reason: string) => void
}

/** A frame queued while dialing. The frames of a traffic class stay in order. */
interface Early {
  readonly trafficClass: TrafficClass
  readonly frame: EncodedFrame
}

interface Open {
  readonly streams: Readonly<Record<TrafficClass, Stream>>
  /** Whether the peer has accepted this node's handshake. */
  isAdmitted: boolean
  /** The proof that the streams were opened with. */
  readonly proof: string | null
}

export class Link {
  readonly address: string
  private readonly options: LinkOptions
  private readonly encoder = new FrameEncoder()
  /** Null while the link waits to dial. */
  private connection: PeerConnection | null = null
  private open: Open | null = null
  /** Frames that wait until the peer has admitted the link, or null if the link is admitted or waits to dial. */
  private early: Early[] | null = null
  private queuedBytes = 0
  private failures = 0
  private isClosed = false
  private reportedReason: string | null = null
  private cancelBackoff: () => void = () => {}

  constructor(options: LinkOptions) {
    this.options = options
    this.address = options.address
    this.dial()
  }

  get queued(): number {
    return this.queuedBytes
  }

  send(trafficClass: TrafficClass, messages: readonly PeerMessage[]): void {
    const { counters } = this.options
    if (this.connection === null) {
      counters.messagesDropped += messages.length
      return
    }
    const { frames, tooLarge } = this.encoder.encode(messages)
    counters.messagesDropped += tooLarge
    for (const frame of frames) this.offer(trafficClass, frame)
  }

  sendRound(round: RoundFrame): void {
    const bytes = encodeRound(round)
    if (this.connection === null) this.options.counters.messagesDropped++
    else this.offer('control', { parts: [bytes], bytes: bytes.length, messages: 1 })
  }

  /** Makes a unary call on the link's connection. Returns null if the link is down or has a backlog. */
  call(path: string, request: Buffer, timeoutMs: number): Promise<Buffer> | null {
    const { open, options } = this
    if (open?.isAdmitted !== true || this.queuedBytes > linkLimits.callBehindBytesMax) return null
    if (open.proof !== options.proof() || this.connection!.isDraining) return null
    const headers = { proof: open.proof, addressee: options.addressee() }
    return this.connection!.call(path, headers, request, timeoutMs)
  }

  /** Writes the frame, or drops it if the queue is full. */
  private offer(trafficClass: TrafficClass, frame: EncodedFrame): void {
    const { counters, queuedBytesMax = linkLimits.queuedBytesMax } = this.options
    const reserve = trafficClass === 'control' ? 0 : linkLimits.controlReserveBytes
    if (this.queuedBytes + frame.bytes > queuedBytesMax - reserve) {
      counters.messagesDropped += frame.messages
      return
    }
    this.queuedBytes += frame.bytes
    if (this.early !== null) this.early.push({ trafficClass, frame })
    else this.writeTo(this.open!, trafficClass, frame)
  }

  /** Dials now if the link is waiting to. */
  redial(): void {
    if (this.isClosed || this.connection !== null) return
    this.cancelBackoff()
    this.dial()
  }

  /** Closes the connection, if there is one. The next dial resolves the name again. */
  disconnect(reason: string): void {
    if (this.open !== null) this.lose(reason)
  }

  close(): void {
    this.isClosed = true
    this.drop()
  }

  private writeTo(open: Open, trafficClass: TrafficClass, { parts, bytes }: EncodedFrame): void {
    const taken = () => {
      // The bytes of an abandoned connection are no longer counted.
      if (this.open === open) this.queuedBytes -= bytes
    }
    const stream = trafficClass === 'control' ? open.streams.control : open.streams.appends
    if (parts.length === 1) writeMessage(stream, parts[0]!, taken)
    else writeParts(stream, parts, taken)
  }

  private dial(): void {
    const { proof, addressee, onRefused, counters } = this.options
    counters.connects++
    this.early = []
    const connection: PeerConnection = new PeerConnection(this.options, {
      dialMsMax: linkLimits.dialTimeoutMs,
      receiveWindowBytes: linkLimits.receiveWindowBytes,
      aliveMs: linkLimits.aliveMs,
      onConnected: () => this.opened(connection),
      onInterval: () => {
        // A peer that knows only a secret that was removed here must not keep receiving entries.
        if (this.open!.proof !== proof()) this.lose('the peer secret has changed')
      },
      onClosed: (reason, dialError) => {
        if (this.connection === connection) this.lose(reason)
        if (dialError?.code === 'ECONNREFUSED') onRefused()
        const reached = dialError === undefined ? null : nodeOfWrongHost(dialError)
        if (reached !== null) addressee().onWrongNode(reached)
      },
    })
    this.connection = connection
  }

  private opened(connection: PeerConnection): void {
    const { identity, addressee, onConnected } = this.options
    onConnected()
    const proof = this.options.proof()
    const openStream = () =>
      connection.open(
        framesPath,
        { proof, addressee: addressee() },
        {
          onAccepted: () => this.admitted(open),
          onData: () => {},
          onEnd: reason => connection.close(reason),
        },
      )!
    const open: Open = { streams: { appends: openStream(), control: openStream() }, isAdmitted: false, proof }
    this.open = open
    for (const trafficClass of trafficClasses)
      writeMessage(open.streams[trafficClass], encodeHandshake(identity(), trafficClass))
  }

  private admitted(open: Open): void {
    const early = this.early ?? []
    this.early = null
    open.isAdmitted = true
    this.failures = 0
    this.reportedReason = null
    for (const { trafficClass, frame } of early) this.writeTo(open, trafficClass, frame)
  }

  private lose(reason: string): void {
    this.drop()
    if (this.isClosed) return
    if (reason !== this.reportedReason) this.options.onLost(reason)
    this.reportedReason = reason
    this.wait()
  }

  private drop(): void {
    this.cancelBackoff()
    const { connection } = this
    this.connection = null
    this.open = null
    this.early = null
    this.queuedBytes = 0
    connection?.close('the link was closed')
  }

  private wait(): void {
    const { clock, random } = this.options
    const full = Math.min(linkLimits.backoffMaxMs, linkLimits.backoffMinMs * 2 ** Math.min(this.failures, 10))
    this.failures++
    this.cancelBackoff = clock.after(full * (0.5 + random.next() / 2), () => this.dial())
  }
}
