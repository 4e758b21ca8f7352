/**
 * The server side of roundhouse.v1.Peer. It receives frames from other nodes, after a handshake that identifies the
 * sender, and serves their requests. A malformed frame closes its stream with an error and has no other effect.
 */

import { overloaded, RoundhouseError } from '../../base/errors.ts'
import { AskRequest, AskResponse, PeerService as Contract } from '../../base/gen/roundhouse/v1/peer.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { encodeMessage } from '../../base/net/grpc/proto-io.ts'
import type { Respond, ServerCall, ServerMethod } from '../../base/net/grpc/server-call.ts'
import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import { encodedBytesMax } from '../../core/commands/machine/call-codec.ts'
import { requireIdentity } from '../auth/caller.ts'
import type { Principal } from '../auth/principal.ts'
import { decodeOrReject, malformedFrame } from './byte-source.ts'
import { identityOf, readHandshake } from './frames.ts'
import { FrameDecoder } from './repeated-frames.ts'
import { decodeRound, isRoundFrame } from './round-codec.ts'

/** Leaves messages undecoded, so that the handler can report what is wrong with a malformed one. */
function rawMethod({
  path,
  requestStream,
}: Omit<ServerMethod<unknown>, 'requestDeserialize'>): ServerMethod<Buffer> {
  return { path, requestStream, requestDeserialize: bytes => bytes }
}

export const peerMethods = {
  frames: rawMethod(Contract.frames),
  ask: rawMethod(Contract.ask),
  calls: { ...rawMethod(Contract.calls), messageBytesMax: encodedBytesMax },
}

/**
 * Without TLS, any caller can open a frame stream or send requests in a node's name, so both are limited. A node needs
 * one stream per traffic class; the extra capacity is for streams on broken connections that have not been detected yet.
 */
export const peerLimits = {
  /** Limit on all incoming frame streams. */
  streamsMax: 2_048,
  /**
   * Limit on the streams from one node. Past it the oldest is closed, because the node writes to its newest streams.
   */
  streamsOfNodeMax: 8,
  /** Time allowed between the start of a stream and its handshake. */
  handshakeMsMax: 10_000,
  /** Limit on requests in flight. It exceeds the limit on requests that wait for records, which are the slow ones. */
  requestsMax: 12_000,
  /** A request is a small JSON object, and it is parsed before its sender is known to be a member. */
  requestBytesMax: 1024 * 1024,
} as const

/** Accounts for the memory that a call holds on this node. */
export interface CallWeight {
  /** Stops counting the requests received so far, which have been released or are counted elsewhere. */
  handOver(): void
  responded(bytes: number): void
}

export interface PeerHandlersOptions {
  /** Converts any error to a status, and reports it if it is unexpected. */
  readonly statusOf: (error: unknown) => GrpcStatus
  readonly clock: Clock
}

export interface PeerCall extends ServerCall<Buffer> {
  readonly principal: Pick<Principal, 'caller' | 'peerService'>
  readonly memory: CallWeight
}

type End = (error: RoundhouseError) => void

export class PeerHandlers {
  private readonly options: PeerHandlersOptions
  /** The open streams, oldest first, each with its node. That is null until the handshake. */
  private readonly streams = new Map<End, string | null>()
  private requestsInFlight = 0

  constructor(options: PeerHandlersOptions) {
    this.options = options
  }

  handlers(): Readonly<Record<'frames' | 'ask', (call: PeerCall, respond: Respond) => void>> {
    return {
      frames: (stream, callback) => this.frames(stream, callback),
      ask: (call, callback) =>
        this.respond(call).then(
          bytes => callback(null, bytes),
          error => callback(this.options.statusOf(error)),
        ),
    }
  }

  endStreams(): void {
    for (const end of [...this.streams.keys()]) end(new RoundhouseError('SHUTTING_DOWN', {}))
  }

  private frames(stream: PeerCall, callback: Respond): void {
    const { statusOf, clock } = this.options
    const { caller, peerService: service } = stream.principal
    const { streamsMax, streamsOfNodeMax, handshakeMsMax } = peerLimits
    if (this.streams.size >= streamsMax) {
      const error = overloaded('frame streams', streamsMax)
      // A new stream evicts the oldest one without a handshake.
      const [longest] = this.streamsOf(null)
      if (longest === undefined) {
        callback(statusOf(error))
        return
      }
      longest(error)
    }
    const memory = stream.memory
    const decoder = new FrameDecoder()
    let from: string | null = null
    let isOver = false
    const close = () => {
      isOver = true
      cancelDeadline()
      this.streams.delete(end)
    }
    const end = (error: unknown) => {
      if (isOver) return
      close()
      if (error === null) callback(null, Buffer.alloc(0))
      else callback(statusOf(error))
    }
    const cancelDeadline = clock.after(handshakeMsMax, () => {
      if (from === null) end(malformedFrame(`a handshake within ${handshakeMsMax} ms`))
    })
    this.streams.set(end, null)
    stream.on('data', (bytes: Buffer) => {
      memory.handOver()
      if (isOver) return
      try {
        if (from === null) {
          const { identity } = readHandshake(bytes)
          requireIdentity(caller, identity.nodeId)
          service.admit(identity)
          from = identity.nodeId
          cancelDeadline()
          // The order of a node's streams is that of their handshakes.
          this.streams.delete(end)
          this.streams.set(end, from)
          const own = this.streamsOf(from)
          if (own.length > streamsOfNodeMax) own[0]!(overloaded(`streams of ${from}`, streamsOfNodeMax))
          // Early response headers tell the sender that it was admitted.
          stream.sendHeaders()
        } else if (isRoundFrame(bytes)) service.receiveRound(from, decodeRound(bytes))
        else service.receive(from, decoder.decode(bytes))
      } catch (error) {
        end(error)
      }
    })
    stream.once('end', () => end(null))
    stream.once('cancelled', close)
  }

  private streamsOf(node: string | null): End[] {
    return [...this.streams.keys()].filter(end => this.streams.get(end) === node)
  }

  private async respond({ principal, request, memory }: PeerCall): Promise<Buffer> {
    const { requestsMax, requestBytesMax } = peerLimits
    if (this.requestsInFlight >= requestsMax) throw overloaded('requests from other nodes', requestsMax)
    const { from, method, body } = decodeOrReject(AskRequest, request, requestBytesMax, 'a request')
    if (from === undefined || method === '') throw malformedFrame('a request with a sender and a method')
    requireIdentity(principal.caller, from.nodeId)
    this.requestsInFlight++
    try {
      const response = await principal.peerService.handleRequest(identityOf(from), method, body)
      const bytes = encodeMessage(AskResponse, { body: response })
      memory.responded(bytes.length)
      return bytes
    } finally {
      this.requestsInFlight--
    }
  }
}
