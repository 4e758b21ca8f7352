/**
 * Calls that are forwarded to one node, on one long-lived call of Peer.Calls: all of a turn of the event loop are one message,
 * and so are their answers. A call of gRPC for each cost the forwarder ten times what the leader's work costs.
 *
 * It is a short cut, and taken only while it is known to work. At any other time (it dials, the peer is of an older release,
 * stops or is silent) a call goes as a RunCommand of its own, which finds out what is wrong and says so.
 *
 *   dialling ──admitted──▶ open ──GOAWAY, silence, no use──▶ ending ──nobody waits──▶ closed
 *
 * What was sent is never sent again from here: without an answer its outcome is unknown.
 */
import type { Socket } from 'node:net'
import type { ChannelCredentials } from '@grpc/grpc-js'
import { peerHeader } from '../auth/peer-proof.ts'
import { isError, RoundhouseError } from '../errors.ts'
import { PeerService } from '../gen/roundhouse/v1/peer.ts'
import { BusyMap } from '../lib/busy-map.ts'
import type { Clock } from '../lib/clock.ts'
import { Fifo } from '../lib/fifo.ts'
import { dial } from '../net/dial.ts'
import { writeMessage } from '../net/grpc/frame.ts'
import { GrpcReader } from '../net/grpc/reader.ts'
import { ClientConnection } from '../net/http2/client-connection.ts'
import { errorCodes } from '../net/http2/frame.ts'
import { requestBlock, statusIn } from '../net/http2/grpc-call.ts'
import type { Stream } from '../net/http2/stream.ts'
import type { Call, CallResult } from '../node/ports.ts'
import { malformedFrame } from './byte-source.ts'
import { decodeAnswers, PackedWriter, unansweredMax } from './call-messages.ts'
import { channelOptions } from './channel.ts'

export const callStreamLimits = {
  /** Calls wait and nothing comes for so long: the connection may be gone without a word. */
  silentMsMax: 1_000,
  /** It ends before a firewall would forget it. */
  idleMsMax: 10_000,
  dialMsMax: 2_000,
  /** From one dial of a node to the next. */
  redialMs: 1_000,
  /** Between two looks at all these, and at deadlines. */
  reviewMs: 50,
} as const

export interface CallStreamOptions {
  readonly address: string
  readonly credentials: ChannelCredentials
  readonly proof: string | null
  readonly clock: Clock
  /** The other way, for a call that has not been sent. */
  readonly sendAlone: (call: Call) => Promise<CallResult>
  readonly onClosed: () => void
}

interface PendingCall {
  readonly call: Call
  readonly deadline: number
  readonly resolve: (result: CallResult | Promise<CallResult>) => void
  readonly reject: (error: Error) => void
}

export class CallStream {
  private readonly options: CallStreamOptions
  private state: 'dialling' | 'open' | 'ending' | 'closed' = 'dialling'
  private connection: ClientConnection | null = null
  private stream: Stream | null = null
  private readonly reader = new GrpcReader(channelOptions['grpc.max_receive_message_length'], () =>
    malformedFrame('an answer that is not compressed, nor too long'),
  )
  private readonly unsent = new Fifo<PendingCall>()
  /** By id. null: its caller's time is over, and it still counts at the peer. */
  private readonly sent = new BusyMap<number, PendingCall | null>()
  private lastId = 0
  private isFlushDue = false
  private readonly dialledAtMs: number
  /** When something came last, or a call was sent while none waited. */
  private heardAtMs: number
  private readonly giveUpDial: () => void
  private cancelReview: () => void = () => {}

  constructor(options: CallStreamOptions) {
    this.options = options
    this.dialledAtMs = this.heardAtMs = options.clock.now()
    this.giveUpDial = dial(options.address, options.credentials, (error, socket) =>
      socket === null ? this.close(error!.message) : this.connected(socket),
    )
    this.review()
  }

  /** It takes no more calls, and it is time for another one. */
  get isSpent(): boolean {
    if (this.state === 'dialling' || this.state === 'open') return false
    return this.options.clock.now() - this.dialledAtMs >= callStreamLimits.redialMs
  }

  /** Rejects as `sendAlone` does. */
  execute(call: Call): Promise<CallResult> {
    if (this.state !== 'open') return this.options.sendAlone(call)
    return new Promise((resolve, reject) => {
      this.unsent.push({ call, deadline: this.options.clock.now() + call.timeoutMs, resolve, reject })
      this.flushSoon()
    })
  }

  close(why: string): void {
    if (this.state === 'closed') return
    this.state = 'closed'
    this.cancelReview()
    this.connection?.destroy(errorCodes.none)
    this.giveUpDial()
    this.divertUnsent()
    const unknown = new RoundhouseError('OUTCOME_UNKNOWN', {
      why: `a call at ${this.options.address}: ${why}`,
    })
    for (const pending of this.sent.values()) pending?.reject(unknown)
    this.sent.clear()
    this.options.onClosed()
  }

  private connected(socket: Socket): void {
    const { address, credentials, proof } = this.options
    this.connection = new ClientConnection(socket, {
      receiveWindowBytes: channelOptions['grpc-node.flow_control_window'],
      onSettings: () => {},
      onClosed: why => this.close(why ?? 'the connection broke'),
    })
    const more = proof === null ? [] : [peerHeader, proof]
    const ended = () => this.close('the peer ended the stream')
    this.stream = this.connection.request(
      requestBlock(PeerService.calls.path, address, credentials._isSecure(), more),
      {
        headers: list => {
          const status = statusIn(list)
          if (status !== null) this.close(status.text || status.name)
          else if (this.state === 'dialling') this.state = 'open'
        },
        data: bytes => this.received(bytes),
        complete: ended,
        closed: ended,
      },
    )
  }

  /** After all sockets have been read that have something now. */
  private flushSoon(): void {
    if (this.isFlushDue) return
    this.isFlushDue = true
    setImmediate(() => {
      this.isFlushDue = false
      if (this.connection!.room === 0) this.end()
      while (this.maySend) this.sendSome()
    })
  }

  private get maySend(): boolean {
    return this.unsent.length > 0 && this.sent.size < unansweredMax
  }

  private sendSome(): void {
    const nowMs = this.options.clock.now()
    if (this.sent.size === 0) this.heardAtMs = nowMs
    const message = new PackedWriter()
    while (this.maySend && !message.isFull) {
      const pending = this.unsent.shift()!
      if (this.refuseLate(pending, nowMs)) continue
      this.sent.set(++this.lastId, pending)
      message.call(this.lastId, pending.deadline - nowMs, pending.call)
    }
    writeMessage(this.stream!, message.finish())
  }

  private received(bytes: Buffer): void {
    this.heardAtMs = this.options.clock.now()
    this.reader.push(bytes)
    try {
      for (let message = this.reader.next(); message !== null; message = this.reader.next())
        for (const { id, outcome } of decodeAnswers(message)) {
          const pending = this.sent.get(id)
          this.sent.delete(id)
          if (outcome instanceof Error) pending?.reject(outcome)
          else pending?.resolve(outcome)
        }
    } catch (error) {
      if (!isError(error)) throw error
      this.close("an answer can't be read")
    }
    if (this.maySend) this.flushSoon()
  }

  private review(): void {
    const { clock, address } = this.options
    const { dialMsMax, silentMsMax, idleMsMax, reviewMs } = callStreamLimits
    this.cancelReview = clock.after(reviewMs, () => this.review())
    const nowMs = clock.now()
    if (this.state === 'dialling') {
      if (nowMs - this.dialledAtMs >= dialMsMax) this.close('no connection')
      return
    }
    const isQuiet = nowMs - this.heardAtMs >= (this.sent.size > 0 ? silentMsMax : idleMsMax)
    if (isQuiet || this.connection!.room === 0) this.end()
    while (this.unsent.length > 0 && this.refuseLate(this.unsent.first!, nowMs)) this.unsent.shift()
    let isAwaited = false
    for (const [id, pending] of this.sent.entries()) {
      if (pending === null) continue
      if (pending.deadline > nowMs) isAwaited = true
      else {
        this.sent.set(id, null)
        const afterMs = Math.round(pending.call.timeoutMs)
        pending.reject(new RoundhouseError('DEADLINE', { afterMs, what: `a call at ${address}` }))
      }
    }
    if (this.state === 'ending' && !isAwaited) this.close('it has ended')
  }

  /** What was sent is still answered. A node that stops waits for that, as for the calls of any client. */
  private end(): void {
    if (this.state !== 'open') return
    this.state = 'ending'
    this.stream!.finish(null)
    this.divertUnsent()
  }

  private divertUnsent(): void {
    const { clock, sendAlone } = this.options
    const nowMs = clock.now()
    for (let pending = this.unsent.shift(); pending !== undefined; pending = this.unsent.shift())
      if (!this.refuseLate(pending, nowMs))
        pending.resolve(sendAlone({ ...pending.call, timeoutMs: pending.deadline - nowMs }))
  }

  /** Of one that was not sent, so it certainly was not applied. False: it has time left. */
  private refuseLate({ deadline, reject }: PendingCall, nowMs: number): boolean {
    if (deadline > nowMs) return false
    const why = `the call could not be sent to ${this.options.address} in time`
    reject(new RoundhouseError('NOT_READY', { why }))
    return true
  }
}
