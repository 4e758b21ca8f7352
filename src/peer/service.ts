/**
 * roundhouse.v1.Peer, the server side: frames of other nodes in, after a handshake that says who sends them; questions
 * answered. A frame that can't be read ends its stream with a reason and nothing else.
 */
import { requireIdentity } from '../auth/caller.ts'
import type { Principal } from '../auth/principal.ts'
import { RoundhouseError } from '../errors.ts'
import { AskRequest, AskResponse, PeerService as Contract } from '../gen/roundhouse/v1/peer.ts'
import type { Clock } from '../lib/clock.ts'
import { decodeMessage, encodeMessage } from '../net/grpc/proto-io.ts'
import type { Respond, ServerCall, ServerMethod } from '../net/grpc/server-call.ts'
import type { GrpcStatus } from '../net/grpc/status.ts'
import { malformedFrame } from './byte-source.ts'
import { decodeFrame, identityOf, readHandshake } from './frames.ts'

/** Messages stay bytes, so that the handler can say what is wrong with a malformed one. */
function rawMethod({
  path,
  requestStream,
}: Omit<ServerMethod<unknown>, 'requestDeserialize'>): ServerMethod<Buffer> {
  return { path, requestStream, requestDeserialize: bytes => bytes }
}

export const peerMethods = {
  frames: rawMethod(Contract.frames),
  ask: rawMethod(Contract.ask),
  calls: rawMethod(Contract.calls),
}

/**
 * Without TLS, any caller may open a stream of frames or send requests in the name of a node. A node has one stream of each
 * lane; the rest is for those of connections that broke and were not heard to.
 */
export const peerLimits = {
  /** Streams of frames at this node. */
  streamsMax: 2_048,
  /** Of one node. Beyond it its oldest ends: what is newest is the one that it writes to. */
  streamsOfNodeMax: 8,
  /** From the beginning of a stream to its handshake. */
  handshakeMsMax: 10_000,
  /** Asked and not answered. More than may wait for records, which is what takes long. */
  questionsMax: 12_000,
  /** A question is a small JSON object, and parsed before its sender is known to be a member. */
  questionBytesMax: 1024 * 1024,
} as const

/** Counts what a call makes this node hold. */
export interface CallWeight {
  /** The requests that came until now are counted elsewhere, or gone. */
  handOver(): void
  answered(bytes: number): void
}

export interface PeerHandlersOptions {
  /** Reports what is unexpected and makes the status of any error. */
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
  private readonly ends = new Set<End>()
  /** Of those that have not said who they are, and make room for who may be a node; the oldest first. */
  private readonly strangers = new Set<End>()
  /** Of the others, by node; the oldest first. */
  private readonly endsOf = new Map<string, Set<End>>()
  private questions = 0

  constructor(options: PeerHandlersOptions) {
    this.options = options
  }

  handlers(): Readonly<Record<'frames' | 'ask', (call: PeerCall, respond: Respond) => void>> {
    return {
      frames: (stream, callback) => this.frames(stream, callback),
      ask: (call, callback) => this.ask(call, callback),
    }
  }

  endStreams(): void {
    for (const end of [...this.ends]) end(new RoundhouseError('SHUTTING_DOWN', {}))
  }

  private frames(stream: PeerCall, callback: Respond): void {
    const { statusOf, clock } = this.options
    const { caller, peerService: service } = stream.principal
    const { streamsMax, handshakeMsMax } = peerLimits
    if (this.ends.size >= streamsMax) {
      const overloaded = new RoundhouseError('OVERLOADED', { what: 'streams of frames', max: streamsMax })
      const [longest] = this.strangers
      if (longest === undefined) {
        callback(statusOf(overloaded))
        return
      }
      longest(overloaded)
    }
    const memory = stream.memory
    let from: string | null = null
    let isOver = false
    const close = () => {
      isOver = true
      cancelDeadline()
      this.ends.delete(end)
      this.strangers.delete(end)
      if (from !== null) this.forget(from, end)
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
    this.ends.add(end)
    this.strangers.add(end)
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
          this.strangers.delete(end)
          this.remember(from, end)
          // Headers before the end of a stream that has none: they tell the sender that it was admitted.
          stream.sendHeaders()
        } else service.receive(from, decodeFrame(bytes))
      } catch (error) {
        end(error)
      }
    })
    stream.once('end', () => end(null))
    stream.once('cancelled', close)
  }

  private remember(node: string, end: End): void {
    const ends = this.endsOf.get(node) ?? new Set()
    this.endsOf.set(node, ends.add(end))
    const max = peerLimits.streamsOfNodeMax
    const [oldest] = ends
    if (ends.size > max) oldest!(new RoundhouseError('OVERLOADED', { what: `streams of ${node}`, max }))
  }

  private forget(node: string, end: End): void {
    const ends = this.endsOf.get(node)
    ends?.delete(end)
    if (ends?.size === 0) this.endsOf.delete(node)
  }

  private ask(call: PeerCall, callback: Respond): void {
    const { statusOf } = this.options
    const { caller, peerService: service } = call.principal
    const memory = call.memory
    const refuse = (error: unknown) => callback(statusOf(error))
    const max = peerLimits.questionsMax
    if (this.questions >= max) {
      refuse(new RoundhouseError('OVERLOADED', { what: 'questions of other nodes', max }))
      return
    }
    try {
      const { from, method, body } = readChangesRequest(call.request)
      requireIdentity(caller, from.nodeId)
      this.questions++
      service
        .ask(identityOf(from), method, body)
        .finally(() => {
          this.questions--
        })
        .then(answer => {
          const bytes = encodeMessage(AskResponse, { body: answer })
          memory.answered(bytes.length)
          callback(null, bytes)
        }, refuse)
    } catch (error) {
      refuse(error)
    }
  }
}

function readChangesRequest(bytes: Buffer): AskRequest & { from: NonNullable<AskRequest['from']> } {
  if (bytes.length > peerLimits.questionBytesMax)
    throw malformedFrame(`a question of at most ${peerLimits.questionBytesMax} bytes`)
  let question: AskRequest
  try {
    question = decodeMessage(AskRequest, bytes)
  } catch {
    throw malformedFrame('a protobuf roundhouse.v1.AskRequest')
  }
  const { from, method, body } = question
  if (from === undefined || method === '') throw malformedFrame('a question with its sender and method')
  return { from, method, body }
}
