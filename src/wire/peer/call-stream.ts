/**
 * Forwards calls to one node over a long-lived Peer.Calls stream. The calls of one event loop turn share a message, and
 * so do their responses. A separate gRPC call for each costs the forwarder ten times as much as the leader's work.
 *
 * Calls are sent only once the peer has accepted the stream, so those that wait for a stream that fails were not executed.
 *
 *   dialing ──admitted──▶ open ──GOAWAY, silence or idle──▶ ending ──no pending calls──▶ closed
 *
 * This class never resends a call: without a response, the call's outcome is unknown.
 */

import { isError, notReady, outcomeUnknown, RoundhouseError } from '../../base/errors.ts'
import { PeerService } from '../../base/gen/roundhouse/v1/peer.ts'
import { ChurnMap } from '../../base/lib/churn-map.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { GrpcReader } from '../../base/net/grpc/reader.ts'
import type { Stream } from '../../base/net/http2/stream.ts'
import type { OutgoingCall } from '../../cluster/node/ports.ts'
import { encodedBytesMax } from '../../core/commands/machine/call-codec.ts'
import { malformedFrame } from './byte-source.ts'
import { decodeResponses, inFlightCallsMax, PackedWriter } from './call-messages.ts'
import { type CallHeaders, connectionLimits, type Destination, PeerConnection } from './connection.ts'

export const callStreamLimits = {
  /** An idle stream is closed before a firewall would drop it. */
  idleMsMax: 10_000,
  /** Interval between checks of these limits and of call deadlines. */
  reviewMs: 50,
} as const

export interface CallStreamOptions extends Destination, CallHeaders {
  /** Takes over a call that this stream has not sent, and will not. */
  readonly passOn: (outgoing: OutgoingCall) => void
  readonly onClosed: () => void
}

export class CallStream {
  private readonly options: CallStreamOptions
  private state: 'dialing' | 'open' | 'ending' | 'closed' = 'dialing'
  private readonly connection: PeerConnection
  private stream: Stream | null = null
  private readonly reader = new GrpcReader(encodedBytesMax, () =>
    malformedFrame('an uncompressed response within the size limit'),
  )
  private readonly unsent = new Fifo<OutgoingCall>()
  /** In-flight calls by ID. A null entry has timed out here but still counts toward the peer's limit. */
  private readonly sent = new ChurnMap<number, OutgoingCall | null>()
  private lastId = 0
  private isFlushDue = false
  private closeReason = ''
  /** The last time data arrived, or a call was sent while none was in flight. */
  private activeAtMs: number
  private cancelReview: () => void = () => {}

  constructor(options: CallStreamOptions) {
    this.options = options
    this.activeAtMs = options.clock.now()
    this.connection = new PeerConnection(options, {
      onConnected: () => this.connected(),
      onClosed: reason => this.closed(reason),
    })
    this.review()
  }

  /** Whether the next call needs a new stream. */
  get isSpent(): boolean {
    return this.state === 'ending' || this.connection.isSpent
  }

  /** Must not be called if the stream is spent. See `Peers.submit`. */
  add(outgoing: OutgoingCall): void {
    if (this.state === 'closed') outgoing.receive(this.connection.unreachable(this.closeReason))
    else this.unsent.push(outgoing)
    if (this.state === 'open') this.flushSoon()
  }

  close(reason: string): void {
    this.connection.close(reason)
  }

  private closed(reason: string): void {
    const wasAccepted = this.state !== 'dialing'
    this.state = 'closed'
    this.closeReason = reason
    this.cancelReview()
    this.options.onClosed()
    // A successor is worth a try only if this stream has worked.
    if (wasAccepted) {
      this.connection.retire()
      this.passOnUnsent()
    } else while (this.unsent.length > 0) this.add(this.unsent.shift()!)
    const unknown = outcomeUnknown(`a call at ${this.options.address}: ${reason}`)
    for (const outgoing of this.sent.values()) outgoing?.receive(unknown)
    this.sent.clear()
  }

  private connected(): void {
    this.stream = this.connection.open(PeerService.calls.path, this.options, {
      onAccepted: () => {
        this.state = 'open'
        this.activeAtMs = this.options.clock.now()
        this.flushSoon()
      },
      onData: bytes => this.received(bytes),
      onEnd: reason => this.close(reason),
    })
  }

  /** Flushes after all readable sockets have been read, so that their calls share a message. */
  private flushSoon(): void {
    if (this.isFlushDue) return
    this.isFlushDue = true
    setImmediate(() => {
      this.isFlushDue = false
      if (this.connection.isDraining) this.end()
      while (this.maySend) this.sendSome()
    })
  }

  private get maySend(): boolean {
    return this.unsent.length > 0 && this.sent.size < inFlightCallsMax
  }

  private sendSome(): void {
    const nowMs = this.options.clock.now()
    if (this.sent.size === 0) this.activeAtMs = nowMs
    const message = new PackedWriter()
    while (this.maySend && !message.isFull) {
      const outgoing = this.unsent.shift()!
      if (this.rejectIfExpired(outgoing, nowMs)) continue
      this.sent.set(++this.lastId, outgoing)
      message.call(this.lastId, outgoing.deadline - nowMs, outgoing.call)
    }
    writeMessage(this.stream!, message.finish())
  }

  private received(bytes: Buffer): void {
    this.activeAtMs = this.options.clock.now()
    this.reader.push(bytes)
    try {
      for (let message = this.reader.next(); message !== null; message = this.reader.next())
        for (const { id, outcome } of decodeResponses(message)) {
          this.sent.get(id)?.receive(outcome)
          this.sent.delete(id)
        }
    } catch (error) {
      if (!isError(error)) throw error
      this.close('malformed response')
    }
    if (this.maySend) this.flushSoon()
  }

  private review(): void {
    const { clock, address } = this.options
    const { idleMsMax, reviewMs } = callStreamLimits
    this.cancelReview = clock.after(reviewMs, () => this.review())
    const nowMs = clock.now()
    const isQuiet = nowMs - this.activeAtMs >= (this.sent.size > 0 ? connectionLimits.silentMsMax : idleMsMax)
    if (isQuiet && this.state === 'dialing') this.close(`no response within ${idleMsMax} ms`)
    else if (isQuiet || this.connection.isDraining) this.end()
    while (this.unsent.length > 0 && this.rejectIfExpired(this.unsent.first!, nowMs)) this.unsent.shift()
    let isAwaited = false
    for (const [id, outgoing] of this.sent.entries()) {
      if (outgoing === null) continue
      if (outgoing.deadline + outgoing.graceMs > nowMs) isAwaited = true
      else {
        this.sent.set(id, null)
        const afterMs = Math.round(outgoing.call.timeoutMs)
        outgoing.receive(new RoundhouseError('DEADLINE', { afterMs, what: `a call at ${address}` }))
      }
    }
    if (this.state === 'ending' && !isAwaited) this.close('the stream has ended')
  }

  /**
   * Stops sending. Calls in flight still get responses: a node that is shutting down waits for them as it does for any
   * client's calls.
   */
  end(): void {
    if (this.state !== 'open') return
    this.state = 'ending'
    this.stream!.finish(null)
    this.passOnUnsent()
  }

  private passOnUnsent(): void {
    while (this.unsent.length > 0) this.options.passOn(this.unsent.shift()!)
  }

  /**
   * Rejects an unsent call if its deadline has passed, and returns whether it did. The call was definitely not applied.
   */
  private rejectIfExpired(outgoing: OutgoingCall, nowMs: number): boolean {
    if (outgoing.deadline > nowMs) return false
    const why = `the call could not be sent to ${this.options.address} in time`
    outgoing.receive(this.state === 'dialing' ? this.connection.unreachable(why) : notReady(why))
    return true
  }
}
