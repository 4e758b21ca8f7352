/**
 * Forwards calls to one node over a long-lived Peer.Calls stream. The calls of one event loop turn share a message, and
 * so do their responses. A separate gRPC call for each costs the forwarder ten times as much as the leader's work.
 *
 * The stream is a fast path, used only while it is known to work. If dialing takes long, or if the peer is shutting down
 * or unresponsive, each call is sent as its own RunCommand, which reports the specific error.
 *
 *   dialing ──admitted──▶ open ──GOAWAY, silence or idle──▶ ending ──no pending calls──▶ closed
 *
 * This class never resends a call: without a response, the call's outcome is unknown.
 */

import type { Socket } from 'node:net'
import { clusterHeader } from '../../base/api/cluster-header.ts'
import { isError, RoundhouseError } from '../../base/errors.ts'
import { PeerService } from '../../base/gen/roundhouse/v1/peer.ts'
import { ChurnMap } from '../../base/lib/churn-map.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { dial } from '../../base/net/dial.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { GrpcReader } from '../../base/net/grpc/reader.ts'
import { ClientConnection } from '../../base/net/http2/client-connection.ts'
import { errorCodes } from '../../base/net/http2/frame.ts'
import { requestBlock, statusIn } from '../../base/net/http2/grpc-call.ts'
import { headerOf } from '../../base/net/http2/hpack.ts'
import type { Stream } from '../../base/net/http2/stream.ts'
import type { Call, CallResult } from '../../cluster/node/ports.ts'
import { peerHeader } from '../auth/peer-proof.ts'
import { addresseeHeader, reachedHeader } from './addressee.ts'
import type { BulkStreamOptions } from './bulk.ts'
import { malformedFrame } from './byte-source.ts'
import { decodeResponses, inFlightCallsMax, PackedWriter } from './call-messages.ts'
import { channelOptions } from './channel.ts'

export const callStreamLimits = {
  /** If calls are pending and nothing arrives for this long, the connection may have been dropped silently. */
  silentMsMax: 1_000,
  /** An idle stream is closed before a firewall would drop it. */
  idleMsMax: 10_000,
  /** Calls wait this long for a new stream, because only its responses carry the leader's account for the slow log. */
  dialWaitMs: 100,
  dialMsMax: 2_000,
  /** Minimum interval between dials to a node. */
  redialMs: 1_000,
  /** Interval between checks of these limits and of call deadlines. */
  reviewMs: 50,
} as const

export interface CallStreamOptions extends Omit<BulkStreamOptions, 'onEnd'> {
  /** A node of another cluster, which may have taken over the address, rejects the stream. Empty until this node has joined. */
  readonly clusterId: string
  /** The fallback for a call that has not been sent: a separate RunCommand. */
  readonly sendAlone: (call: Call, graceMs: number) => Promise<CallResult>
  readonly onClosed: () => void
}

interface PendingCall {
  readonly call: Call
  readonly deadline: number
  /** See `Peers.execute`. */
  readonly graceMs: number
  readonly resolve: (result: CallResult | Promise<CallResult>) => void
  readonly reject: (error: Error) => void
}

export class CallStream {
  private readonly options: CallStreamOptions
  private state: 'dialing' | 'open' | 'ending' | 'closed' = 'dialing'
  private connection: ClientConnection | null = null
  private stream: Stream | null = null
  private readonly reader = new GrpcReader(channelOptions['grpc.max_receive_message_length'], () =>
    malformedFrame('an uncompressed response within the size limit'),
  )
  private readonly unsent = new Fifo<PendingCall>()
  /** In-flight calls by ID. A null entry has timed out here but still counts toward the peer's limit. */
  private readonly sent = new ChurnMap<number, PendingCall | null>()
  private lastId = 0
  private isFlushDue = false
  private isDialLate = false
  private readonly dialedAtMs: number
  /** The last time data arrived, or a call was sent while none was in flight. */
  private activeAtMs: number
  private readonly abortDial: () => void
  private cancelReview: () => void = () => {}

  constructor(options: CallStreamOptions) {
    this.options = options
    this.dialedAtMs = this.activeAtMs = options.clock.now()
    this.abortDial = dial(options.address, options.credentials, (error, socket) =>
      socket === null ? this.close(error!.message) : this.connected(socket),
    )
    this.review()
  }

  /** True if the stream accepts no more calls and the redial interval has passed. */
  get isSpent(): boolean {
    if (this.state === 'dialing' || this.state === 'open') return false
    return this.options.clock.now() - this.dialedAtMs >= callStreamLimits.redialMs
  }

  /** Rejects with the same errors as `sendAlone`. */
  execute(call: Call, graceMs = 0): Promise<CallResult> {
    const isOpen = this.state === 'open'
    if (!isOpen && (this.state !== 'dialing' || this.isDialLate)) return this.options.sendAlone(call, graceMs)
    return new Promise((resolve, reject) => {
      this.unsent.push({
        call,
        deadline: this.options.clock.now() + call.timeoutMs,
        graceMs,
        resolve,
        reject,
      })
      if (isOpen) this.flushSoon()
    })
  }

  close(reason: string): void {
    if (this.state === 'closed') return
    this.state = 'closed'
    this.cancelReview()
    this.connection?.destroy(errorCodes.none)
    this.abortDial()
    this.divertUnsent()
    const unknown = new RoundhouseError('OUTCOME_UNKNOWN', {
      why: `a call at ${this.options.address}: ${reason}`,
    })
    for (const pending of this.sent.values()) pending?.reject(unknown)
    this.sent.clear()
    this.options.onClosed()
  }

  private connected(socket: Socket): void {
    const { address, addressee, credentials, proof, clusterId } = this.options
    this.connection = new ClientConnection(socket, {
      receiveWindowBytes: channelOptions['grpc-node.flow_control_window'],
      onSettings: () => {},
      onClosed: reason => this.close(reason ?? 'the connection broke'),
    })
    const more = proof === null ? [] : [peerHeader, proof]
    if (addressee !== undefined) more.push(addresseeHeader, addressee.header)
    if (clusterId !== '') more.push(clusterHeader, clusterId)
    const ended = () => this.close('the peer ended the stream')
    this.stream = this.connection.request(
      requestBlock(PeerService.calls.path, address, credentials._isSecure(), more),
      {
        headers: list => {
          const status = statusIn(list)
          const reached = headerOf(list, reachedHeader)
          if (reached !== undefined) addressee?.onWrongNode(reached)
          if (status !== null) this.close(status.text || status.name)
          else if (this.state === 'dialing') {
            this.state = 'open'
            this.flushSoon()
          }
        },
        data: bytes => this.received(bytes),
        complete: ended,
        closed: ended,
      },
    )
  }

  /** Flushes after all readable sockets have been read, so that their calls share a message. */
  private flushSoon(): void {
    if (this.isFlushDue) return
    this.isFlushDue = true
    setImmediate(() => {
      this.isFlushDue = false
      if (this.connection!.availableStreams === 0) this.end()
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
      const pending = this.unsent.shift()!
      if (this.rejectIfExpired(pending, nowMs)) continue
      this.sent.set(++this.lastId, pending)
      message.call(this.lastId, pending.deadline - nowMs, pending.call)
    }
    writeMessage(this.stream!, message.finish())
  }

  private received(bytes: Buffer): void {
    this.activeAtMs = this.options.clock.now()
    this.reader.push(bytes)
    try {
      for (let message = this.reader.next(); message !== null; message = this.reader.next())
        for (const { id, outcome } of decodeResponses(message)) {
          const pending = this.sent.get(id)
          this.sent.delete(id)
          if (outcome instanceof Error) pending?.reject(outcome)
          else pending?.resolve(outcome)
        }
    } catch (error) {
      if (!isError(error)) throw error
      this.close('malformed response')
    }
    if (this.maySend) this.flushSoon()
  }

  private review(): void {
    const { clock, address } = this.options
    const { dialWaitMs, dialMsMax, silentMsMax, idleMsMax, reviewMs } = callStreamLimits
    this.cancelReview = clock.after(reviewMs, () => this.review())
    const nowMs = clock.now()
    if (this.state === 'dialing') {
      this.isDialLate = nowMs - this.dialedAtMs >= dialWaitMs
      if (this.isDialLate) this.divertUnsent()
      if (nowMs - this.dialedAtMs >= dialMsMax) this.close('no connection')
      return
    }
    const isQuiet = nowMs - this.activeAtMs >= (this.sent.size > 0 ? silentMsMax : idleMsMax)
    if (isQuiet || this.connection!.availableStreams === 0) this.end()
    while (this.unsent.length > 0 && this.rejectIfExpired(this.unsent.first!, nowMs)) this.unsent.shift()
    let isAwaited = false
    for (const [id, pending] of this.sent.entries()) {
      if (pending === null) continue
      if (pending.deadline + pending.graceMs > nowMs) isAwaited = true
      else {
        this.sent.set(id, null)
        const afterMs = Math.round(pending.call.timeoutMs)
        pending.reject(new RoundhouseError('DEADLINE', { afterMs, what: `a call at ${address}` }))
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
    this.divertUnsent()
  }

  private divertUnsent(): void {
    const { clock, sendAlone } = this.options
    const nowMs = clock.now()
    for (let pending = this.unsent.shift(); pending !== undefined; pending = this.unsent.shift())
      if (!this.rejectIfExpired(pending, nowMs))
        pending.resolve(sendAlone({ ...pending.call, timeoutMs: pending.deadline - nowMs }, pending.graceMs))
  }

  /**
   * Rejects an unsent call if its deadline has passed, and returns whether it did. The call was definitely not applied.
   */
  private rejectIfExpired({ deadline, reject }: PendingCall, nowMs: number): boolean {
    if (deadline > nowMs) return false
    const why = `the call could not be sent to ${this.options.address} in time`
    reject(new RoundhouseError('NOT_READY', { why }))
    return true
  }
}
